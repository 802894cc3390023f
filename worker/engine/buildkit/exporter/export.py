"""The outputs of a build (`--output`): a name in the image store, a push, or files for the client."""

import base64
import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import aclosing
from typing import Final

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument, NotSupported, ShoalError
from api.rules.access.grants import Need
from api.types.auth import AuthConfig
from api.types.build import Built
from base.supervise import to_its_end
from worker.engine.builder.scope import BuildScope
from worker.engine.buildkit.contents import Contents
from worker.engine.buildkit.exporter.fileattestations import write_statements
from worker.engine.buildkit.filesync.send import Sender
from worker.engine.buildkit.filesync.transfer import send_directory
from worker.engine.buildkit.messages import BytesMessage, CacheEntry, CacheOptions, Exporter
from worker.engine.buildkit.progress import Progress, ProgressStep
from worker.engine.buildkit.session import Session
from worker.engine.buildkit.session_messages import Packet
from worker.engine.buildkit.sessionclient import ClientDirectories, login
from worker.engine.files.descriptors import directory_fd
from worker.engine.files.tarwriter import Tree, archive_trees
from worker.engine.images import reference as image_reference
from worker.engine.images.attestationstore import TagTarget
from worker.engine.images.manifest import Descriptor
from worker.engine.images.model import platform_of
from worker.engine.images.platforms import Platform
from worker.engine.images.progress import Message, Report, ignore_progress
from worker.engine.images.reference import Reference
from worker.engine.images.service import ImageService
from worker.engine.images.store import is_deployment
from worker.engine.registry.registries import Registries
from worker.engine.remotecache.exporter import CacheExporter
from worker.engine.remotecache.gha import service_of
from worker.engine.remotecache.manifest import MadeStep, with_steps

SEND: Final = "/moby.filesync.v1.FileSend/DiffCopy"
_STORE = ("moby", "image")
_ARCHIVES = ("docker", "oci")
_FILES = ("tar", "local")
INLINE: Final = "inline"
"""A cache within the image itself."""
_REGISTRY, _LOCAL, _SERVICE = "registry", "local", "gha"
_LAYOUT: Final = "export"
"""The client's name for the directory of an output with `tar=false`."""
_PIECE_BYTES_MAX = 3 << 20


def check_exporters(exporters: Sequence[Exporter], cache: CacheOptions | None) -> None:
    """Before anything is built. Raises InvalidArgument, NotSupported."""
    for exporter in exporters:
        attributes = exporter.attributes
        if exporter.type not in (*_STORE, *_ARCHIVES, *_FILES):
            raise NotSupported(f"output type={exporter.type} is not offered")
        if exporter.type in _STORE and _parse_bool(attributes, "push") and not attributes.get("name"):
            raise InvalidArgument("tag is needed when pushing to registry")
        for reference in _parse_references(attributes):
            if _is_pushed_by_digest(attributes) and reference.tag:
                raise InvalidArgument(f"can't push tagged ref {reference} by digest")
    if cache is not None:
        for entry in cache.exports:
            if entry.type not in (INLINE, _REGISTRY, _LOCAL, _SERVICE):
                raise NotSupported(f"cache export type={entry.type} is not offered")
            if entry.type == _REGISTRY:
                image_reference.parse(entry.attributes.get("ref", "")).tagged()
            if entry.type == _SERVICE:
                service_of(entry.attributes)
            if entry.type == _LOCAL and not entry.attributes.get("dest"):
                raise InvalidArgument("cache export type=local needs dest=DIRECTORY")
            if entry.attributes.get("mode", "min") not in ("min", "max"):
                raise InvalidArgument(f"invalid cache export mode {entry.attributes['mode'][:40]!r}: it is min or max")


def check_names(limits: BuildScope | None, exporters: Sequence[Exporter], caches: Sequence[CacheEntry]) -> None:
    """Raises Forbidden for an output that a stack's certificate may not write, here or in a registry."""
    if limits is None:
        return
    names = [
        name for exporter in exporters if exporter.type in _STORE for name in _parse_references(exporter.attributes)
    ]
    names += [image_reference.parse(entry.attributes["ref"]).tagged() for entry in caches if entry.type == _REGISTRY]
    needs = [need for name in names for need in limits.naming_needs(name)]
    needs += [Need("build:gha-cache") for entry in caches if entry.type == _SERVICE]
    limits.scope.require("the build", needs)


def check_index(exporters: Sequence[Exporter], what: str) -> None:
    """Before a build whose result is an index, because of `what`. Raises NotSupported."""
    for exporter in exporters:
        attributes = exporter.attributes
        if exporter.type == "docker":
            raise NotSupported(f"output type=docker does not support {what}: use type=oci")
        if attributes.get("oci-mediatypes", "true").lower() not in ("true", "1"):
            raise NotSupported(f"output oci-mediatypes=false is not offered for {what}")


class BuildExporter:
    """The outputs of one build."""

    def __init__(
        self,
        images: ImageService,
        registries: Registries,
        directories: ClientDirectories,
        session: Session,
        progress: Progress,
    ) -> None:
        self._images = images
        self._registries = registries
        self._directories = directories
        self._session = session
        self._progress = progress

    async def export(self, built: Built, exporters: Sequence[Exporter]) -> dict[str, str]:
        """Write all outputs; returns the metadata for the client. Raises error kinds."""
        response = {"containerimage.digest": built.image, "containerimage.config.digest": built.image}
        for number, exporter in enumerate(exporters):
            if exporter.type in _STORE:
                response |= await self._tag_and_push(built, exporter.attributes)
                continue
            with self._progress.begin_step(_TITLES.get(exporter.type, "exporting to client")) as step:
                options = {"buildkit-attachable-exporter-id": [str(number)]}
                if exporter.type == "local":
                    await self._send_files(built, options)
                elif exporter.type in _ARCHIVES and exporter.attributes.get("tar") == "false":
                    response |= await self._fill_layout(built, exporter.attributes)
                else:
                    await self._send_bytes(self._stream_archive(built, exporter), options, step)
        if built.platforms and "containerimage.descriptor" in response:
            # buildx would show the configuration of one platform in place of the index.
            del response["containerimage.config.digest"]
        return response

    async def with_cache(self, built: Built, steps: Sequence[MadeStep]) -> Built:
        """The result with images that name their steps."""
        with_metadata: dict[str, str] = {}
        for image in dict.fromkeys([built.image, *built.platforms.values()]):
            store = self._images.store
            async with store.ingest() as ingestion:
                for diff_id in store.index.configs[image].rootfs.diff_ids:
                    ingestion.reuse_layer(diff_id)
                raw = with_steps(await store.config_bytes(image), store.index.images[image].chains, steps)
                with_metadata[image] = await ingestion.register(raw, parent=image)
        return replace(
            built,
            image=with_metadata[built.image],
            platforms={platform: with_metadata[image] for platform, image in built.platforms.items()},
            attestations={
                with_metadata[image]: reported
                for image, reported in built.attestations.items()
                if image in with_metadata
            },
        )

    async def export_cache(self, built: Built, steps: Sequence[MadeStep], entry: CacheEntry) -> dict[str, str]:
        """Write the steps of a build for `--cache-from`; returns metadata for the client. Raises error kinds."""
        images = list(built.platforms.values()) or [built.image]
        if entry.attributes.get("mode") == "max":
            images += built.stages
        images = list(dict.fromkeys(images))
        try:
            if entry.type == _LOCAL:
                return await self._write_cache(images, steps, entry.attributes["dest"])
            if entry.type == _SERVICE:
                with self._progress.begin_step("exporting to GitHub Actions Cache"):
                    await CacheExporter(self._registries).to_github_actions(
                        entry.attributes, images, ignore_progress, steps
                    )
                return {}
            reference = image_reference.parse(entry.attributes["ref"]).tagged()
            async with self._push_step(reference, "exporting cache to registry") as (auth, reported):
                await CacheExporter(self._registries).to_registry(str(reference), images, auth, reported, steps)
        except ShoalError as error:
            if not _parse_bool(entry.attributes, "ignore-error"):
                raise
            where = entry.attributes.get("ref") or entry.attributes.get("dest") or "GitHub's cache service"
            self._progress.warn(f"no cache was exported to {where}: {error.message}", "", None, 0)
        return {}

    async def _write_cache(self, images: Sequence[str], steps: Sequence[MadeStep], directory: str) -> dict[str, str]:
        """The client adds the manifest to the directory's index."""
        with self._progress.begin_step("exporting cache to client directory"):
            content_store = Contents(self._session, directory)
            descriptor = await CacheExporter(self._registries).to_backend(content_store, images, ignore_progress, steps)
        about = {"mediaType": descriptor.mediaType, "digest": descriptor.digest, "size": descriptor.size}
        return {"cache.manifest": msgspec.json.encode(about).decode()}

    async def _tag_and_push(self, built: Built, attributes: Mapping[str, str]) -> dict[str, str]:
        """Name the image, or the images of all platforms, and push them."""
        references = _parse_references(attributes)
        with self._progress.begin_step("exporting to image") as step:
            for image in dict.fromkeys(built.platforms.values()) or [built.image]:
                step.report_amount(f"writing image {image}", 0, done=True)
            if not _is_pushed_by_digest(attributes):
                for reference in references:
                    await self._images.store.name(
                        reference,
                        built.image,
                        built.platforms,
                        built.attestations,
                        by_hand=not is_deployment(references),
                    )
                    step.report_amount(f"naming to {reference}", 0, done=True)
        response = (
            {"image.name": ",".join(str(image_reference.parse(name.strip())) for name in attributes["name"].split(","))}
            if references
            else {}
        )
        if _parse_bool(attributes, "push"):
            for reference in references:
                if _is_pushed_by_digest(attributes):
                    response |= await self._push_by_digest(reference, built)
                elif built.platforms or built.attestations:
                    response |= await self._push_index(reference)
                else:
                    response["containerimage.digest"] = await self._push(reference)
        return response

    async def _push(self, reference: Reference) -> str:
        """Push the image; returns the digest of its manifest in the registry."""
        async with self._push_step(reference) as (auth, reported):
            return await self._registries.pusher.push(reference, auth, reported)

    async def _push_index(self, reference: Reference) -> dict[str, str]:
        async with self._push_step(reference) as (auth, reported):
            return _describe_push(await self._registries.pusher.push_index(reference, auth, reported))

    async def _push_by_digest(self, repository: Reference, built: Built) -> dict[str, str]:
        images = built.platforms or {str(self._platform_of_image(built.image).usual): built.image}
        async with self._push_step(repository) as (auth, reported):
            behind = TagTarget(images, built.attestations)
            return _describe_push(await self._registries.pusher.push_by_digest(repository, behind, auth, reported))

    def _platform_of_image(self, image: str) -> Platform:
        return platform_of(self._images.store.index.configs[image])

    @contextlib.asynccontextmanager
    async def _push_step(
        self, reference: Reference, title: str = ""
    ) -> AsyncIterator[tuple[AuthConfig | None, Report]]:
        """A step for a push, with the client's login for the registry, and what takes the messages of the push."""
        with self._progress.begin_step(title or f"pushing {reference} with docker") as step:

            def on_progress(message: Message) -> None:
                if message.get("id") and message.get("status"):
                    detail = message.get("progressDetail") or {}
                    done = message["status"] in ("Pushed", "Layer already exists")
                    step.report_amount(
                        f"pushing layer {message['id']}", detail.get("current", 0), detail.get("total", 0), done=done
                    )

            yield await login(self._session, reference.domain), on_progress

    async def _fill_layout(self, built: Built, attributes: Mapping[str, str]) -> dict[str, str]:
        """Write the images to a directory of the client, an OCI layout. The client adds the name to its index."""
        references = _parse_references(attributes)
        behind = TagTarget(
            built.platforms or {str(self._platform_of_image(built.image).usual): built.image}, built.attestations
        )
        content_store = Contents(self._session, _LAYOUT, kind="")
        response = _describe_push(
            await self._registries.pusher.write_images(content_store, behind, references, ignore_progress)
        )
        return response | ({"image.name": ",".join(map(str, references))} if references else {})

    async def _stream_archive(self, built: Built, exporter: Exporter) -> AsyncIterator[bytes]:
        if exporter.type in _ARCHIVES:
            named, platforms, reported = _parse_references(exporter.attributes), built.platforms, built.attestations
            if reported and not platforms:
                platforms = {str(self._platform_of_image(built.image).usual): built.image}
            async for piece in self._images.save(
                [built.image], layout=True, named=named, platforms=platforms, attestations=reported
            ):
                yield piece
            return
        async with self._open_roots(built) as roots:
            pieces = archive_trees([Tree(root, name=name) for name, root in sorted(roots.items())])
            while piece := await to_its_end(self._directories.disk.run(next, pieces, b"")):
                yield piece

    @contextlib.asynccontextmanager
    async def _open_roots(self, built: Built) -> AsyncIterator[dict[str, int]]:
        """The files of the image, as a descriptor with the name ""; with several platforms a descriptor for each, by
        the name of its directory. Attestations are files, too."""
        wanted = {platform.replace("/", "_"): image for platform, image in built.platforms.items()} or {"": built.image}
        async with contextlib.AsyncExitStack() as stack:
            roots: dict[str, int] = {}
            for name, image_id in wanted.items():
                view = await self._images.store.resolve(image_id)
                mounted = await stack.enter_async_context(self._directories.workspace.writable_root(view.layers))
                roots[name] = stack.enter_context(directory_fd(mounted.merged))
                if reported := built.attestations.get(image_id):
                    await self._directories.disk.run(write_statements, roots[name], reported)
            yield roots

    async def _send_bytes(
        self, pieces: AsyncIterator[bytes], options: Mapping[str, Sequence[str]], step: ProgressStep
    ) -> None:
        sent = 0
        async with self._session.call(SEND, BytesMessage, options) as call, aclosing(pieces):  # type: ignore[type-var]
            async for piece in pieces:
                for start in range(0, len(piece), _PIECE_BYTES_MAX):
                    await call.send(BytesMessage(data=piece[start : start + _PIECE_BYTES_MAX]))
                sent += len(piece)
                step.report_amount("sending tarball", sent)
            await call.finish()
        step.report_amount("sending tarball", sent, done=True)

    async def _send_files(self, built: Built, options: Mapping[str, Sequence[str]]) -> None:
        async with self._open_roots(built) as roots, self._session.call(SEND, Packet, options) as call:
            await send_directory(call, Sender(roots), self._directories.disk)
            await call.finish()


_TITLES = {
    "local": "exporting to client directory",
    "tar": "exporting to client tarball",
    "docker": "exporting to docker image format",
    "oci": "exporting to oci image format",
}


def _describe_push(pushed: Descriptor) -> dict[str, str]:
    """What the client's metadata say of a push."""
    about = {"mediaType": pushed.mediaType, "digest": pushed.digest, "size": pushed.size}
    return {
        "containerimage.digest": pushed.digest,
        "containerimage.descriptor": base64.b64encode(msgspec.json.encode(about)).decode(),
    }


def _is_pushed_by_digest(attributes: Mapping[str, str]) -> bool:
    """Whether images are pushed without a tag. They have no other name here, either."""
    return _parse_bool(attributes, "push") and _parse_bool(attributes, "push-by-digest")


def _parse_references(attributes: Mapping[str, str]) -> list[Reference]:
    references = [image_reference.parse(name.strip()) for name in attributes.get("name", "").split(",") if name.strip()]
    if not _is_pushed_by_digest(attributes):
        references = [reference.tagged() for reference in references]
    for reference in references:
        if reference.digest:
            raise InvalidArgument(f"a digest can't be given to an image: {reference}")
    return references


def _parse_bool(attributes: Mapping[str, str], name: str) -> bool:
    return attributes.get(name, "").lower() in ("true", "1")
