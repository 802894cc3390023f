"""Pushing an image: the registry's missing layers, the configuration, and last the manifest.

The manifest goes only after all its parts, so an interrupted push never publishes half an image.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from api.errors import NotFound, ShoalError, Unauthorized, Upstream
from api.types.auth import AuthConfig
from base.ids import short_id
from worker.engine.files import limits
from worker.engine.files.compression import compress, format_of
from worker.engine.images import manifest
from worker.engine.images import reference as references
from worker.engine.images.attestations import Attached
from worker.engine.images.attestationstore import TagTarget
from worker.engine.images.ingestion import Ingestion
from worker.engine.images.manifest import Descriptor
from worker.engine.images.model import Index, LayerRecord, ReferenceRecord, no_such_image_error
from worker.engine.images.originalindex import OriginalManifest, rebuild_attestations, rebuild_entry, rebuild_index
from worker.engine.images.platformmatch import image_for
from worker.engine.images.platforms import choose_for_host, parse_platform
from worker.engine.images.progress import Message, Report, make_throttled_reporter, state_message
from worker.engine.images.reference import Reference, digest_of
from worker.engine.images.store import ImageStore
from worker.engine.registry.client import Repository
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.endpoints import list_endpoints
from worker.engine.registry.interfaces import BlobStore, ContentStore
from worker.engine.registry.responses import RegistryError

_OCI_LAYERS = {
    "gzip": "application/vnd.oci.image.layer.v1.tar+gzip",
    "zstd": "application/vnd.oci.image.layer.v1.tar+zstd",
}


def refers_to(reference: Reference) -> Message:
    """The first words of a push."""
    return {"status": f"The push refers to repository [{reference.repository}]"}


class _Blob(msgspec.Struct, frozen=True):
    """The upload of a layer."""

    digest: str
    size: int
    path: Path
    format: str
    """`gzip` or `zstd`."""


class Pusher:
    """Pushes images of a store."""

    def __init__(self, store: ImageStore, config: RegistryConfig, artifact: str = "") -> None:
        """`artifact`: the media type of the configurations; "" is an image's."""
        self._store = store
        self._config = config
        self._artifact = artifact

    async def push(
        self,
        reference: Reference,
        auth: AuthConfig | None,
        report: Report,
        *,
        announced: bool = False,
        platform: str = "",
    ) -> str:
        """Push a tag; returns the digest of its manifest. `announced`: the client has heard the repository's name.
        `platform`: push only this one.

        Raises: NotFound (no such tag here, or no access there), Upstream. Nothing new stays on this host.
        """
        image = self._store.index.references.get(str(reference))
        if image is None:
            absent = f"An image does not exist locally with the tag: {reference.familiar_name}"
            others = any(
                references.parse(key).repository == reference.repository for key in self._store.index.references
            )
            raise NotFound(f"tag does not exist: {reference.familiar()}" if others else absent, legacy_message=absent)

        record = self._store.index.get_reference(str(reference))
        behind = await self._store.statements.load_tag_target(record)
        if platform:
            image = image_for(self._store.index, reference.familiar(), platform)
            record, behind = ReferenceRecord(image=image), TagTarget({platform: image}, origin=behind.origin)
        whole = behind.is_index and not platform
        return (await self._push(reference, record, behind, auth, report, announced=announced, whole=whole)).digest

    async def push_index(self, reference: Reference, auth: AuthConfig | None, report: Report) -> Descriptor:
        """Push a tag as an index of its platforms, with their attestations; returns the index. Raises the errors of
        `push`."""
        record = self._store.index.get_reference(str(reference))
        behind = await self._store.statements.load_tag_target(record)
        return await self._push(reference, record, behind, auth, report, announced=False, whole=True)

    async def push_by_digest(
        self, repository: Reference, behind: TagTarget, auth: AuthConfig | None, report: Report
    ) -> Descriptor:
        """Push images without a tag; returns their index or manifest, whose digest is their name here from then on.
        Raises the errors of `push`."""
        pushed = await self._push(repository, None, behind, auth, report, announced=False, whole=behind.is_index)
        image, platforms = choose_for_host(behind.images), behind.images if len(behind.images) > 1 else {}
        await self._store.name(repository.with_digest(pushed.digest), image, platforms, behind.attestations)
        self._store.publish_transfer("push", repository, image)
        return pushed

    async def _push(
        self,
        reference: Reference,
        record: ReferenceRecord | None,
        behind: TagTarget,
        auth: AuthConfig | None,
        report: Report,
        *,
        announced: bool,
        whole: bool,
    ) -> Descriptor:
        """Push what is behind a name: as an index (`whole`), or the manifest of its only image. `record`: the name's;
        None for a push without a tag."""

        async def send(repository: Repository, pins: Ingestion) -> Descriptor:
            await repository.check()
            if whole:
                written, media_type = await self._push_index(
                    repository, pins, behind, [reference], reference, report, announced=announced
                )
            else:
                (image,) = behind.images.values()
                written, media_type = await self._push_parts(
                    repository, pins, image, behind.original_manifest_of(image), reference, report, announced=announced
                )
            if record is not None:
                digest = await self._put_tagged_manifest(repository, reference, record, written, media_type, report)
            else:
                digest = digest_of(written)
                await repository.put_manifest(digest, written, media_type)
            return Descriptor(mediaType=media_type, digest=digest, size=len(written))

        return await self.to_registry(reference, auth, send)

    async def write_images(
        self, content_store: ContentStore, behind: TagTarget, references: Sequence[Reference], report: Report
    ) -> Descriptor:
        """Write images outside of registries, as an OCI layout has them; returns their index or manifest."""
        async with self._store.ingest() as pins:
            if behind.is_index:
                raw, kind = await self._push_index(
                    content_store, pins, behind, references, None, report, announced=True
                )
            else:
                (image,) = behind.images.values()
                raw, kind = await self._push_parts(
                    content_store, pins, image, None, None, report, announced=True, oci=True
                )
            return Descriptor(mediaType=kind, digest=await content_store.put_manifest("", raw, kind), size=len(raw))

    async def _push_index(
        self,
        repository: ContentStore,
        pins: Ingestion,
        behind: TagTarget,
        references: Sequence[Reference],
        reference: Reference | None,
        report: Report,
        *,
        announced: bool,
    ) -> tuple[bytes, str]:
        """Push all that an index names; returns the index, which is yet to be sent, and its media type. `references`:
        names of the images. `reference`: the index's, in a registry."""
        manifests: list[Mapping[str, Any]] = []
        attached: list[Mapping[str, Any]] = []
        for number, (name, image) in enumerate(behind.images.items()):
            heard, came, platform = announced or number > 0, behind.original_manifest_of(image), parse_platform(name)
            raw, kind = await self._push_parts(
                repository, pins, image, came, reference, report, announced=heard, oci=True
            )
            digest = await repository.put_manifest(digest_of(raw), raw, kind)
            manifests.append(rebuild_entry(came, digest, len(raw), platform))
            for more in rebuild_attestations(came, digest, references, platform, behind.attestations.get(image, ())):
                attached.append(await self._push_attestations(repository, more))
        return rebuild_index(behind.origin, [*manifests, *attached])

    async def _push_attestations(self, repository: ContentStore, more: Attached) -> Mapping[str, Any]:
        """Push the manifest of an image's statements; returns its entry in the index."""
        for digest, raw in more.blobs.items():
            if not await repository.has_blob(digest):
                await repository.upload(digest, len(raw), partial(single_chunk, raw))
        await repository.put_manifest(more.entry["digest"], more.manifest, manifest.OCI_MANIFEST)
        return more.entry

    async def write_layers(
        self,
        blobs: BlobStore,
        pins: Ingestion,
        images: Sequence[str],
        report: Report,
        reference: Reference | None = None,
    ) -> tuple[dict[str, Descriptor], list[tuple[bytes, Sequence[str]]]]:
        """Write the layers of images; returns these by chain id, and the images' configurations with their chains."""
        index = self._store.index
        for image in images:
            if image not in index.images:
                raise no_such_image_error(image)
        chains = {chain: index.layers[chain] for image in images for chain in index.images[image].chains}
        for key in (*images, *chains, *(layer.blob for layer in chains.values())):
            pins.pin(key)
        written = await self._push_layers(blobs, pins, list(chains.values()), reference, report)
        layers = {
            chain: Descriptor(
                mediaType=_OCI_LAYERS[blob.format],
                digest=blob.digest,
                size=blob.size,
                annotations={manifest.DIFF_ID: chains[chain].diff_id},
            )
            for chain, blob in zip(chains, written, strict=True)
        }
        return layers, [(await self._store.config_bytes(image), index.images[image].chains) for image in images]

    async def to_registry[T](
        self, reference: Reference, auth: AuthConfig | None, send: Callable[[Repository, Ingestion], Awaitable[T]]
    ) -> T:
        """Call `send` with a session that may push, at the first endpoint that can be reached."""
        refused: ShoalError | None = None
        for endpoint in await list_endpoints(reference, self._config):
            if endpoint.mirror:
                continue
            repository = Repository(endpoint, reference.path, auth, self._config, "pull,push")
            try:
                async with repository, self._store.ingest() as pins:
                    return await send(repository, pins)
            except RegistryError as error:
                raise _to_push_error(error, reference) from error
            except Unauthorized as error:
                raise _denied_error(error.message) from error
            except Upstream as error:
                refused = error
        assert refused is not None, "there is always an endpoint that is no mirror"
        raise refused

    async def _push_parts(
        self,
        repository: ContentStore,
        pins: Ingestion,
        image: str,
        came: OriginalManifest | None,
        reference: Reference | None,
        report: Report,
        *,
        announced: bool,
        oci: bool = False,
    ) -> tuple[bytes, str]:
        """Push all that an image consists of; returns its manifest, which is yet to be sent, and the media type.
        `came`: the manifest that the image came with. `reference`: in a registry."""
        index = self._store.index
        raw = await self._store.config_bytes(image)
        layers = index.layers_of(image)
        for key in (image, *(layer.chain for layer in layers), *(layer.blob for layer in layers)):
            pins.pin(key)
        if not announced and reference is not None:
            report(refers_to(reference))
        blobs = await self._push_layers(repository, pins, layers, reference, report)
        if not await repository.has_blob(image):
            await repository.upload(image, len(raw), lambda: single_chunk(raw))
        if came is not None and came.names([(blob.digest, blob.size) for blob in blobs]):
            return came.raw, came.kind
        return _build_manifest(image, len(raw), blobs, self._artifact, oci=oci)

    async def _push_layers(
        self,
        content_store: BlobStore,
        pins: Ingestion,
        layers: Sequence[LayerRecord],
        reference: Reference | None,
        report: Report,
    ) -> list[_Blob]:
        """Push layers, several at a time."""
        index = self._store.index
        for layer in layers:
            report(state_message("Preparing", short_id(layer.diff_id)))
        slots = asyncio.Semaphore(self._config.uploads)
        try:
            async with asyncio.TaskGroup() as group:
                started = [
                    group.create_task(
                        self._push_layer(
                            slots,
                            content_store,
                            pins,
                            layer,
                            _find_mount_source(index, layer, reference) if reference is not None else "",
                            report,
                        ),
                        name=f"push {layer.diff_id}",
                    )
                    for layer in layers
                ]
        except BaseExceptionGroup as errors:
            raise errors.exceptions[0] from None
        return [task.result() for task in started]

    async def _put_tagged_manifest(
        self,
        repository: Repository,
        reference: Reference,
        behind: ReferenceRecord,
        written: bytes,
        media_type: str,
        report: Report,
    ) -> str:
        """Put a manifest or an index under the tag; returns its digest, which is another name here from then on."""
        digest = await repository.put_manifest(reference.tag, written, media_type)
        await self._store.add_reference(reference.with_digest(digest), behind)
        report({"status": f"{reference.tag}: digest: {digest} size: {len(written)}"})
        report({"progressDetail": {}, "aux": {"Tag": reference.tag, "Digest": digest, "Size": len(written)}})
        self._store.publish_transfer("push", reference, behind.image)
        return digest

    async def _push_layer(
        self,
        slots: asyncio.Semaphore,
        content_store: BlobStore,
        pins: Ingestion,
        layer: LayerRecord,
        elsewhere: str,
        report: Report,
    ) -> _Blob:
        key = short_id(layer.diff_id)
        if slots.locked():
            report(state_message("Waiting", key))
        async with slots:
            blob = await self._ensure_compressed(pins, layer)
            if await content_store.has_blob(blob.digest):
                report(state_message("Layer already exists", key))
                return blob
            content = partial(self._read, blob, key, report)
            if await content_store.upload(blob.digest, blob.size, content, elsewhere):
                report(state_message("Pushed", key))
            else:
                report(state_message(f"Mounted from {elsewhere}", key))
            return blob

    async def _ensure_compressed(self, pins: Ingestion, layer: LayerRecord) -> _Blob:
        """The layer in compressed form, as registries expect; an uncompressed layer is compressed for the push."""
        store = self._store
        path = store.blobs.path(layer.blob)
        kind = await store.disk.run(format_of, path)
        if kind in _OCI_LAYERS:
            return _Blob(layer.blob, layer.blob_size, path, kind)
        writer = store.blobs.writer()
        try:
            await store.disk.run(compress, path, writer)
            digest, size = writer.digest(), writer.size
            pins.pin(digest)
            await store.disk.run(writer.commit)
        finally:
            await store.disk.clean_up(writer.close)
        return _Blob(digest, size, store.blobs.path(digest), "gzip")

    async def _read(self, blob: _Blob, key: str, report: Report) -> AsyncIterator[bytes]:
        at, progress = 0, make_throttled_reporter(report, "Pushing", blob.size, key)
        with open(blob.path, "rb") as file:
            while data := await self._store.disk.run(file.read, limits.CHUNK):
                yield data
                at += len(data)
                progress(at)


def _find_mount_source(index: Index, layer: LayerRecord, reference: Reference) -> str:
    """Another repository of the same registry known to have this layer; "" for none."""
    for key, image in sorted(index.references.items()):
        other = references.parse(key)
        elsewhere = other.domain == reference.domain and other.path != reference.path
        if elsewhere and other.digest and layer.chain in index.images[image].chains:
            return other.path
    return ""


async def single_chunk(data: bytes) -> AsyncIterator[bytes]:
    yield data


def _build_manifest(image: str, size: int, blobs: list[_Blob], artifact: str, *, oci: bool) -> tuple[bytes, str]:
    """Docker's schema 2, or OCI's on request and for layers other than gzip: schema 2 has no name for them."""
    docker = not oci and all(blob.format == "gzip" for blob in blobs)
    kind = manifest.DOCKER_MANIFEST if docker else manifest.OCI_MANIFEST
    layers = [
        {
            "mediaType": manifest.DOCKER_LAYER if docker else _OCI_LAYERS[blob.format],
            "size": blob.size,
            "digest": blob.digest,
        }
        for blob in blobs
    ]
    kind_of_config = artifact or (manifest.DOCKER_CONFIG if docker else manifest.OCI_CONFIG)
    config = {"mediaType": kind_of_config, "size": size, "digest": image}
    return msgspec.json.encode({"schemaVersion": 2, "mediaType": kind, "config": config, "layers": layers}), kind


def _denied_error(why: str) -> NotFound:
    return NotFound(f"denied: requested access to the resource is denied: {why}")


def _to_push_error(error: RegistryError, reference: Reference) -> ShoalError:
    if error.status in (401, 403):
        return _denied_error(error.message)
    return Upstream(f"failed to push {reference.familiar()}: {error.message}")
