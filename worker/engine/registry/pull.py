"""Pulling an image: manifest, configuration and layers, each verified before use.

Only a complete image is registered; the files of a failed or cancelled pull are removed. Messages are Docker's.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument, NotFound, ShoalError, Upstream
from api.types.auth import LIMIT_REACHED, AuthConfig
from worker.engine.files import limits
from worker.engine.images.attestations import subject_of
from worker.engine.images.ingestion import Ingestion
from worker.engine.images.manifest import (
    DOCKER_CONFIG,
    OCI_CONFIG,
    Manifest,
    check_artifact,
    choose_platform,
    parse_manifest,
)
from worker.engine.images.model import ImageConfig, parse_config, platform_of
from worker.engine.images.platforms import HOST, Platform, describe_mismatch
from worker.engine.images.progress import Report
from worker.engine.images.reference import Reference
from worker.engine.images.store import ImageStore
from worker.engine.registry.client import Repository
from worker.engine.registry.config import Endpoint, RegistryConfig
from worker.engine.registry.documentcache import DocumentCache
from worker.engine.registry.documents import Indexed, keep_documents
from worker.engine.registry.download import LayerFetcher
from worker.engine.registry.endpoints import list_endpoints
from worker.engine.registry.interfaces import BlobStore, ContentStore
from worker.engine.registry.responses import explain

KEPT_MANIFEST_MAX = 64 << 10
"""A manifest of this size describes some 300 layers."""


class ResolvedImage(msgspec.Struct, frozen=True):
    """The registry's response about an image."""

    manifest: Manifest
    config: bytes
    image: ImageConfig
    image_id: str
    digest: str
    """The digest behind the reference: the index's, if there is an index."""
    platform: str = ""
    """The platform of the image in the index; "" without an index."""
    index: Indexed | None = None
    raw_manifest: bytes = b""


Prefetch = Callable[[ResolvedImage], AbstractAsyncContextManager[object]]
"""Gets layers of an image from elsewhere, and keeps them in the store during the block."""


class Puller:
    """Pulls images into a store."""

    def __init__(
        self, store: ImageStore, config: RegistryConfig, artifact: str = "", cache: DocumentCache | None = None
    ) -> None:
        """`artifact`: the expected media type of configurations; "" for images. The diff ids of other artifacts are not
        relied upon: dockerd writes the digests of compressed layers there for plugins."""
        self._store = store
        self._config = config
        self._artifact = artifact
        self._cache = cache
        self.fetcher = LayerFetcher(store, config)

    async def pull(
        self,
        reference: Reference,
        auth: AuthConfig | None,
        report: Report,
        platform: Platform | None = None,
        *,
        named: bool = True,
        task: Prefetch | None = None,
    ) -> str:
        """Pull by tag or digest; returns the image id. An image for a single platform is taken whatever `platform`
        says, and stays; the error names its platform.

        `named`: give the image its name. Otherwise a build writes it down (`Ingestion.register`), it becomes a part of
        the name only if the name stands for the same index already, and the caller judges the platform.

        `task`: the pull is a task's (`ImageRecord.for_tasks`), and asks there for layers before the registry.

        Raises: NotFound (unknown, no access, or of another platform), Upstream (registry unreachable or broken),
        InvalidArgument (damaged or wrong content). Nothing of the image is left then.
        """
        refused: ShoalError | None = None
        for endpoint in await list_endpoints(reference, self._config):
            try:
                async with self._open_session(endpoint, reference, auth) as repository:
                    here = await self._find_up_to_date_image(repository, reference, platform or HOST)
                    if here is not None:
                        self._report_pull_start(reference, report)
                        return self._finish_pull(reference, *here, "Image is up to date", report)
                    resolved = await self._resolve_manifest(
                        repository, reference.digest or reference.tag, platform or HOST
                    )
                    self._report_pull_start(reference, report)
                    async with task(resolved) if task is not None else nullcontext():
                        image = await self._fetch_image(
                            repository, reference, resolved, report, named=named, for_tasks=task is not None
                        )
            except Upstream as error:
                # A mirror's clear "there is no such image" says more than a later "no route to host".
                refused = self._choose_error(refused, explain(error, reference))
            except NotFound as error:
                refused = error
            except ShoalError as error:
                refused = explain(error, reference)
                if not endpoint.mirror:
                    break
            else:
                own = platform_of(resolved.image)
                if named and platform is not None and platform.rank(own) is None:
                    raise NotFound(describe_mismatch(reference.familiar(), platform, own))
                return image
        assert refused is not None, "there is always an endpoint"
        raise refused

    async def fetch_config(
        self, reference: Reference, auth: AuthConfig | None, platform: Platform
    ) -> tuple[ImageConfig, str]:
        """The configuration of an image, and its digest, without its layers. Raises as `pull` does."""
        resolved = await self.resolve(reference, auth, platform)
        return resolved.image, resolved.digest

    async def resolve(self, reference: Reference, auth: AuthConfig | None, platform: Platform) -> ResolvedImage:
        async def ask(opened: Callable[[], Repository]) -> ResolvedImage:
            async with opened() as repository:
                return await self._resolve_manifest(repository, reference.digest or reference.tag, platform)

        return await self.try_endpoints(reference, auth, ask)

    async def exists(self, reference: Reference, auth: AuthConfig | None) -> bool:
        """Whether the registry or a mirror says that it has the name. Costs nothing where pulls are counted."""

        async def ask(opened: Callable[[], Repository]) -> bool:
            async with opened() as repository:
                if not await repository.digest_of(reference.digest or reference.tag):
                    raise NotFound(f"manifest for {reference.familiar()} not found")
                return True

        try:
            return await self.try_endpoints(reference, auth, ask)
        except ShoalError:
            return False

    async def try_endpoints[T](
        self, reference: Reference, auth: AuthConfig | None, ask: Callable[[Callable[[], Repository]], Awaitable[T]]
    ) -> T:
        """Call `ask` for one endpoint of the registry after the other, until it succeeds."""
        refused: ShoalError | None = None
        for endpoint in await list_endpoints(reference, self._config):
            try:
                return await ask(partial(self._open_session, endpoint, reference, auth))
            except ShoalError as error:
                refused = self._choose_error(refused, explain(error, reference))
        assert refused is not None, "there is always an endpoint"
        raise refused

    async def read_image(self, content_store: ContentStore, digest: str, platform: Platform, report: Report) -> str:
        """Bring an image here that gets no name; returns its id. `digest`: that of its index or manifest. Raises
        NotFound, InvalidArgument, Upstream."""
        resolved = await self._resolve_manifest(content_store, digest, platform)
        await self.store_unnamed(content_store, resolved, report)
        return resolved.image_id

    async def store_unnamed(self, content_store: BlobStore, resolved: ResolvedImage, report: Report) -> None:
        """Download an image and register it without a name, unless it is here already."""
        if resolved.image_id not in self._store.index.images:
            async with self._store.ingest() as ingestion:
                await self.fetcher.fetch(
                    content_store, ingestion, resolved.manifest.layers, resolved.image.rootfs.diff_ids, report
                )
                await ingestion.register(resolved.config, received=True, later=True)

    @staticmethod
    def _choose_error(before: ShoalError | None, now: ShoalError) -> ShoalError:
        has_answered = isinstance(before, NotFound) or (before is not None and LIMIT_REACHED in before.message)
        return before if before is not None and has_answered and isinstance(now, Upstream) else now

    def _open_session(self, endpoint: Endpoint, reference: Reference, auth: AuthConfig | None) -> Repository:
        return Repository(endpoint, reference.path, auth, self._config, cache=self._cache)

    async def list_tags(self, reference: Reference, auth: AuthConfig | None) -> list[str]:
        """All tags of a repository, for `pull --all-tags`."""

        async def ask(opened: Callable[[], Repository]) -> list[str]:
            async with opened() as repository:
                return await repository.tags()

        return await self.try_endpoints(reference, auth, ask)

    async def _find_up_to_date_image(
        self, repository: Repository, reference: Reference, platform: Platform
    ) -> tuple[str, str] | None:
        """The image for the platform and the digest behind its name, if both are here; else None."""
        index = self._store.index
        if self._artifact or str(reference) not in index.references:
            return None
        images = index.images_of(str(reference))
        image = next((image for image in images if platform_of(index.configs[image]).full == platform.full), None)
        if image is None:
            return None
        digest = await repository.digest_of(reference.digest or reference.tag)
        known = digest and image in index.images_of(str(reference.with_digest(digest)))
        return (image, digest) if known and image in index.images_of(str(reference)) else None

    async def _resolve_manifest(self, content_store: ContentStore, reference: str, platform: Platform) -> ResolvedImage:
        """`reference`: a tag or digest."""
        raw, media_type, digest = await content_store.manifest(reference)
        manifest = parse_manifest(raw, media_type)
        where, index = "", None
        if manifest.is_index:
            chosen = choose_platform(manifest.manifests, platform)
            if chosen.platform is not None:
                where = str(chosen.platform.usual)
            above, entries = raw, manifest.manifests
            raw, media_type, _digest = await content_store.manifest(chosen.digest)
            index = Indexed(above, raw, [entry for entry in entries if subject_of(entry) == chosen.digest])
            manifest = parse_manifest(raw, media_type)
        if manifest.config is None:
            raise InvalidArgument("invalid manifest: an index within an index")
        check_artifact(manifest.config, self._artifact)
        if manifest.config.size > limits.CONFIG_MAX:
            raise InvalidArgument(f"image configuration is larger than {limits.CONFIG_MAX} bytes")
        config = await content_store.small_blob(manifest.config.digest, limits.CONFIG_MAX)
        resolved = resolved_image(manifest, config, digest, where, artifact=bool(self._artifact))
        return replace(resolved, index=index, raw_manifest=raw)

    async def _fetch_image(
        self,
        repository: Repository,
        reference: Reference,
        resolved: ResolvedImage,
        report: Report,
        *,
        named: bool,
        for_tasks: bool,
    ) -> str:
        index = self._store.index
        names = [*([reference] if reference.tag else []), reference.with_digest(resolved.digest)]
        here = [index.images_of(str(name)) for name in names]
        had_tag = resolved.image_id in here[0]
        known = index.images.get(resolved.image_id)
        up_to_date = known is not None and (not named or (had_tag and here[0] == here[-1]))
        if for_tasks and resolved.index is not None:
            # A task needs no attestations, and their manifest would count as a pull.
            resolved = replace(resolved, index=replace(resolved.index, attached=()))
        if not up_to_date:
            async with self._store.ingest() as ingestion:
                documents: Sequence[str] = ()
                if self._artifact:
                    await self.fetcher.fetch_in_turn(repository, ingestion, resolved.manifest.layers, report)
                else:
                    documents = await self._with_documents(
                        repository, ingestion, resolved, report, named=named, announced=known is None
                    )
                new_names = names if named else []
                await ingestion.register(
                    resolved.config,
                    new_names,
                    named=not self._artifact,
                    later=not named,
                    received=True,
                    platform=resolved.platform,
                    documents=documents,
                    for_tasks=for_tasks,
                )
        if for_tasks and resolved.index is None and len(resolved.raw_manifest) <= KEPT_MANIFEST_MAX:
            await self._store.update_record(resolved.image_id, manifest=resolved.raw_manifest)
        if not named and resolved.platform:
            await self._store.join(names, resolved.image_id, resolved.platform)
        outcome = "Image is up to date" if had_tag else "Downloaded newer image"
        return self._finish_pull(reference, resolved.image_id, resolved.digest, outcome, report)

    async def _with_documents(
        self,
        repository: Repository,
        ingestion: Ingestion,
        resolved: ResolvedImage,
        report: Report,
        *,
        named: bool,
        announced: bool,
    ) -> Sequence[str]:
        """Get the layers and, for a name, the documents that go along with it; returns the documents."""
        layers = self.fetcher.fetch(
            repository, ingestion, resolved.manifest.layers, resolved.image.rootfs.diff_ids, report, announced=announced
        )
        if resolved.index is None or not named:
            await layers
            return ()
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(layers, name="pull layers")
                return await keep_documents(repository, ingestion, resolved.index)
        except BaseExceptionGroup as errors:
            raise errors.exceptions[0] from None

    @staticmethod
    def _report_pull_start(reference: Reference, report: Report) -> None:
        report({"status": f"Pulling from {reference.path}", "id": reference.tag or reference.digest})

    def _finish_pull(self, reference: Reference, image: str, digest: str, outcome: str, report: Report) -> str:
        report({"status": f"Digest: {digest}"})
        self._store.publish_transfer("pull", reference, image)
        report({"status": f"Status: {outcome} for {reference.familiar()}"})
        return image


def resolved_image(
    manifest: Manifest, config: bytes, digest: str, where: str = "", *, artifact: bool = False
) -> ResolvedImage:
    """Raises InvalidArgument."""
    assert manifest.config is not None, "an index has no layers"
    try:
        image = parse_config(config)
        if not artifact and len(image.rootfs.diff_ids) != len(manifest.layers):
            raise InvalidArgument("invalid image: manifest and configuration name different numbers of layers")
    except InvalidArgument:
        # Old tools have given images all kinds of media types, so the type counts only if the content is no image's.
        if artifact or manifest.config.mediaType in ("", DOCKER_CONFIG, OCI_CONFIG):
            raise
        raise InvalidArgument(f"unsupported media type {manifest.config.mediaType}: this is not an image") from None
    return ResolvedImage(manifest, config, image, manifest.config.digest, digest, where)
