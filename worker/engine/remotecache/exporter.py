"""Writes build caches (`--cache-to`)."""

from collections.abc import Mapping, Sequence

import msgspec

from api.types.auth import AuthConfig
from worker.engine.images import reference as references
from worker.engine.images.ingestion import Ingestion
from worker.engine.images.manifest import OCI_MANIFEST, Descriptor
from worker.engine.images.progress import Report
from worker.engine.images.reference import Reference, digest_of
from worker.engine.registry.client import Repository
from worker.engine.registry.interfaces import ContentStore
from worker.engine.registry.push import single_chunk
from worker.engine.registry.registries import Registries
from worker.engine.remotecache.gha import service_of
from worker.engine.remotecache.ghaclient import open_cache
from worker.engine.remotecache.manifest import CACHE_CONFIG, MadeStep, build_artifact, build_index


class CacheExporter:
    """Stateless. Each method writes `images` as a cache, and raises the errors of a push. Those of `steps` whose layers
    are in the images can later be found by their own keys."""

    def __init__(self, registries: Registries) -> None:
        self._registries = registries
        self._store = registries.store

    async def to_registry(
        self, name: str, images: Sequence[str], auth: AuthConfig | None, report: Report, steps: Sequence[MadeStep] = ()
    ) -> None:
        """The cache gets no name in the local image store."""
        reference = references.parse(name).tagged()

        async def send(repository: Repository, pins: Ingestion) -> None:
            await repository.check()
            await self._write(repository, pins, images, report, steps, reference)

        await self._registries.pusher.to_registry(reference, auth, send)

    async def to_backend(
        self, content_store: ContentStore, images: Sequence[str], report: Report, steps: Sequence[MadeStep] = ()
    ) -> Descriptor:
        """Returns the cache's manifest."""
        async with self._store.ingest() as pins:
            return await self._write(content_store, pins, images, report, steps)

    async def to_github_actions(
        self, settings: Mapping[str, str], images: Sequence[str], report: Report, steps: Sequence[MadeStep] = ()
    ) -> None:
        """This service has an index in place of a manifest. For `settings` see `gha.service_of`. Also raises
        NotSupported."""
        async with open_cache(service_of(settings), self._registries.config) as cache, self._store.ingest() as pins:
            layers, documents = await self._registries.pusher.write_layers(cache, pins, images, report)
            await cache.put_index(build_index(layers, documents, steps))

    async def _write(
        self,
        content_store: ContentStore,
        pins: Ingestion,
        images: Sequence[str],
        report: Report,
        steps: Sequence[MadeStep],
        reference: Reference | None = None,
    ) -> Descriptor:
        layers, documents = await self._registries.pusher.write_layers(content_store, pins, images, report, reference)
        raw, described = build_artifact(layers, documents, steps)
        digest = digest_of(raw)
        if not await content_store.has_blob(digest):
            await content_store.upload(digest, len(raw), lambda: single_chunk(raw))
        config = {"mediaType": CACHE_CONFIG, "digest": digest, "size": len(raw)}
        document = {"schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": config, "layers": described}
        written = msgspec.json.encode(document)
        digest = await content_store.put_manifest(reference.tag if reference is not None else "", written, OCI_MANIFEST)
        return Descriptor(mediaType=OCI_MANIFEST, digest=digest, size=len(written))
