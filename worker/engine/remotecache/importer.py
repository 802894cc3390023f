"""Reads build caches (`--cache-from`). Images of a cache are downloaded at once, the layers of its steps on demand."""

from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack

from api.errors import NotFound
from api.types.auth import AuthConfig
from worker.engine.files import limits
from worker.engine.images import reference as references
from worker.engine.images.ingestion import Ingestion
from worker.engine.images.manifest import Manifest, parse_manifest
from worker.engine.images.progress import Report, ignore_progress
from worker.engine.registry.client import Repository
from worker.engine.registry.interfaces import BlobStore, ContentStore
from worker.engine.registry.pull import resolved_image
from worker.engine.registry.registries import Registries
from worker.engine.remotecache.gha import service_of
from worker.engine.remotecache.ghaclient import open_cache
from worker.engine.remotecache.manifest import (
    BuildCache,
    CacheConfig,
    KnownFiles,
    KnownSteps,
    config_of,
    images_of,
    manifest_of,
    read_config,
    steps_of,
)


class CacheImporter:
    """Stateless. All methods raise NotFound, InvalidArgument and Upstream, as a pull does."""

    def __init__(self, registries: Registries) -> None:
        self._registries = registries
        self._puller = registries.puller

    async def from_registry(
        self, name: str, auth: AuthConfig | None, report: Report, stack: AsyncExitStack
    ) -> BuildCache | None:
        """None if `name` is no build cache. `stack` keeps the session open for `fetch_layers`."""
        reference = references.parse(name).tagged()

        async def read(opened: Callable[[], Repository]) -> BuildCache | None:
            repository = await stack.enter_async_context(opened())
            return await self.from_backend(repository, reference.digest or reference.tag, report)

        with self._registries.pulls.measure():
            return await self._puller.try_endpoints(reference, auth, read)

    async def from_backend(
        self, content_store: ContentStore, reference: str, report: Report = ignore_progress
    ) -> BuildCache | None:
        """`reference` is the manifest's tag or digest. None if the manifest is no build cache."""
        raw, media_type, digest = await content_store.manifest(reference)
        manifest = parse_manifest(raw, media_type)
        descriptor = config_of(manifest)
        if descriptor is None:
            return None
        config = read_config(await content_store.small_blob(descriptor.digest, limits.CONFIG_MAX))
        return await self._import(content_store, manifest, config, digest, report)

    async def from_github_actions(self, settings: Mapping[str, str], stack: AsyncExitStack) -> list[BuildCache]:
        """The caches of all branches that a workflow run may read. For `settings` see `gha.service_of`, for `stack`
        `from_registry`. Also raises NotSupported."""
        with self._registries.pulls.measure():
            cache = await stack.enter_async_context(open_cache(service_of(settings), self._registries.config))
            configs = (read_config(index) for index in await cache.indexes())
            return [await self._import(cache, manifest_of(config), config, "", ignore_progress) for config in configs]

    async def fetch_layers(self, steps: KnownSteps, files: KnownFiles, ingestion: Ingestion) -> None:
        """Download the layers of a step into an ingestion."""
        if all(ingestion.reuse_layer(layer.diff_id) for layer in files.layers):
            return
        ingestion.layers.clear()
        blobs = [layer.blob for layer in files.layers if layer.blob is not None]
        if steps.blobs is None or len(blobs) < len(files.layers) or not all(layer.diff_id for layer in files.layers):
            raise NotFound("a layer of the build cache is gone")
        diff_ids = [layer.diff_id for layer in files.layers]
        await self._puller.fetcher.fetch(steps.blobs, ingestion, blobs, diff_ids, ignore_progress)

    async def _import(
        self, blobs: BlobStore, manifest: Manifest, config: CacheConfig, digest: str, report: Report
    ) -> BuildCache:
        images = [resolved_image(own, image, digest) for image, own in images_of(manifest, config)]
        for image in images:
            await self._puller.store_unnamed(blobs, image, report)
        return BuildCache([image.image_id for image in images], steps_of(manifest, config, blobs))
