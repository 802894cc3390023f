"""`ImageService`: the API's operations on the images of this host. Failed and cancelled operations leave nothing."""

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence

from msgspec.structs import replace

from api.types.build import Attestation
from api.types.image import (
    AttestationStatement,
    ImageHistoryItem,
    ImageInspect,
    ImagePruneReport,
    ImageRemoved,
    ImageSummary,
)
from worker.engine.images import views
from worker.engine.images.attestations import list_statements
from worker.engine.images.attestationstore import TagTarget
from worker.engine.images.ingestion import Ingestion
from worker.engine.images.layout import MultiManifest, described_manifest, write_layout
from worker.engine.images.loading import Loader
from worker.engine.images.manifestsummary import Manifests
from worker.engine.images.model import Index, platform_of
from worker.engine.images.originalindex import rebuild_attestations
from worker.engine.images.platformmatch import image_for, name_with_platforms
from worker.engine.images.platforms import wanted_platform
from worker.engine.images.progress import Message, Report, run_with_progress
from worker.engine.images.prune import Pruner
from worker.engine.images.reference import Reference
from worker.engine.images.save import SavedImage, parent_in_archive, write_archive
from worker.engine.images.select import choose_images
from worker.engine.images.store import ImageStore

Body = AsyncIterator[bytes]


class ImageService:
    """Operations on images."""

    def __init__(self, store: ImageStore) -> None:
        self.store = store
        self._loader = Loader(store)
        self._pruner = Pruner(store)

    # --- reading ---

    def list(
        self,
        filters: Mapping[str, Sequence[str]],
        *,
        every: bool = False,
        name: str = "",
        shared: bool = False,
        manifests: bool = False,
        identity: bool = False,
    ) -> Sequence[ImageSummary]:
        """ "List Images"; see `views.list_images`."""
        now_ns = self.store.now_ns()
        index = self.store.index
        summaries = views.list_images(index, filters, every=every, name=name, now_ns=now_ns, shared=shared)
        if manifests:
            all_manifests = self._manifests()
            summaries = [replace(image, manifests=all_manifests.of(image.id, identity=identity)) for image in summaries]
        return [replace(image, containers=len(index.holds.get(image.id, ()))) for image in summaries]

    def _manifests(self) -> Manifests:
        return Manifests(self.store.index, lambda image: self.store.blobs.path(image).stat().st_size)

    def inspect(self, name: str, platform: str = "", *, manifests: bool = False) -> ImageInspect:
        """ "Inspect an image". Raises NotFound."""
        details = views.inspect_image(self.store.index, name, self.store.layers.path)
        if manifests:
            details = replace(details, manifests=self._manifests().of(details.id))
        if not platform or (image := image_for(self.store.index, name, platform)) == details.id:
            return details
        other = views.inspect_image(self.store.index, image, self.store.layers.path)
        return replace(other, repo_tags=details.repo_tags, repo_digests=details.repo_digests)

    def history(self, name: str, platform: str = "") -> Sequence[ImageHistoryItem]:
        """ "Get the history of an image". Raises NotFound."""
        index = self.store.index
        return views.image_history(index, image_for(index, name, platform) if platform else name)

    # --- names ---

    async def list_attestations(self, name: str, platform: str = "") -> Sequence[AttestationStatement]:
        """The in-toto statements about an image, as an archive has them. Raises NotFound."""
        index = self.store.index
        image = image_for(index, name, platform) if platform else index.get(name)
        wanted = choose_images(index, [name])
        for reference in next(iter(wanted.values())) or index.references_of(image):
            target = await self.store.statements.load_tag_target(index.get_reference(str(reference)))
            came, where = target.original_manifest_of(image), platform_of(index.configs[image])
            layers = [index.layers[chain] for chain in index.images[image].chains]
            size = len(await self.store.config_bytes(image))
            digest = (came.entry if came is not None else described_manifest(image, size, layers))["digest"]
            if attached := rebuild_attestations(came, digest, [reference], where, target.attestations.get(image, ())):
                return [statement for manifest in attached for statement in list_statements(manifest)]
        return []

    async def tag(self, name: str, repository: str, tag: str) -> None:
        """ "Tag an image into a repository". Raises NotFound, InvalidArgument."""
        await self.store.tag(name, repository, tag)

    async def remove(self, name: str, *, force: bool, prune: bool, platform: str = "") -> Sequence[ImageRemoved]:
        """ "Remove an image", or one of the platforms that a name stands for. Raises NotFound, Conflict."""
        if platform:
            image = image_for(self.store.index, name, platform)
            if name_with_platforms(self.store.index, name) is not None:
                return await self.store.remove_platform(name, image, force=force)
        return await self.store.remove(name, force=force, prune=prune)

    async def prune(self, filters: Mapping[str, Sequence[str]]) -> ImagePruneReport:
        """ "Delete unused images"; see `prune.Pruner`."""
        return await self._pruner.prune(filters)

    async def drive[T](self, work: Callable[[Report], Awaitable[T]], send: Callable[[Message], Awaitable[None]]) -> T:
        """See `progress.run_with_progress`."""
        return await run_with_progress(work, send)

    # --- archives ---

    async def load(self, body: Body, report: Report, *, quiet: bool = False, only: Sequence[str] = ()) -> Sequence[str]:
        """ "Load a tarball": register every image of an archive; returns their ids. `only`: of these platforms."""
        platforms = [platform for text in only if (platform := wanted_platform(text)) is not None]
        return await self._loader.load(body, report, quiet=quiet, platforms=platforms)

    async def save(
        self,
        wanted: Sequence[str],
        *,
        layout: bool = False,
        named: Sequence[Reference] = (),
        platforms: Mapping[str, str] | None = None,
        only: Sequence[str] = (),
        attestations: Mapping[str, Sequence[Attestation]] | None = None,
    ) -> AsyncIterator[bytes]:
        """ "Get a tarball": the archive of images by name or id, in pieces; with `layout` in the OCI layout, which has
        all platforms that a name stands for.

        `wanted`: see `select.choose_images`. `named`: more tags for every image in the archive. `platforms`: the images
        of several platforms to which the single image in `wanted` belongs. `only`: these platforms of each name.
        `attestations`: statements about these images, for a layout. Raises NotFound before the first piece.
        """
        index = self.store.index
        images = choose_images(index, wanted)
        selected = {image for platform in only for image in _select_platform(index, images, platform)}
        if only:
            images = _select_platform(index, images, only[0])
        records = {tag: index.get_reference(str(tag)) for tags in images.values() for tag in tags}
        images = {image: [*tags, *named] for image, tags in images.items()}
        behind: dict[Reference | None, TagTarget] = {}
        if platforms:
            behind = dict.fromkeys(named or (None,), TagTarget(platforms, attestations or {}))
        elif layout:
            behind = {tag: await self.store.statements.load_tag_target(record) for tag, record in records.items()}
        async with self.store.ingest() as pins:
            saved = {
                image: await self._pin_for_saving(
                    pins,
                    image,
                    references,
                    parent_in_archive(index, image, images),
                    [tag_target for tag in references or (None,) if (tag_target := behind.get(tag)) is not None],
                )
                for image, references in images.items()
            }
            if layout:
                several = {tag: target for tag, target in behind.items() if target.is_index and len(only) != 1}
                if only:
                    several = {tag: target.with_only(selected) for tag, target in several.items()}
                known = dict(saved)
                for target in several.values():
                    for image in target.images.values():
                        if image not in known:
                            known[image] = await self._pin_for_saving(pins, image, [], "", [target])
                groups = {
                    tag: MultiManifest(
                        {name: known[image] for name, image in target.images.items()},
                        target.attestations,
                        target.origin,
                    )
                    for tag, target in several.items()
                }
                pieces = write_layout(list(saved.values()), groups)
            else:
                pieces = write_archive(list(saved.values()))
            try:
                while (piece := await self.store.disk.run(next, pieces, None)) is not None:
                    yield piece
            finally:
                # After a cancellation a thread may still be inside; then the generator ends with its last reference.
                with contextlib.suppress(ValueError):
                    pieces.close()  # type: ignore[attr-defined]
        for image in images:
            self.store.publish("save", image, image)

    async def _pin_for_saving(
        self, pins: Ingestion, image: str, references: Sequence[Reference], parent: str, behind: Sequence[TagTarget]
    ) -> SavedImage:
        """The parts of an image, which stay until the ingestion ends. `behind`: what its names stand for."""
        record, config = self.store.index.images[image], self.store.index.configs[image]
        layers = [self.store.index.layers[chain] for chain in record.chains]
        for layer in layers:
            pins.pin(layer.chain)
            pins.pin(layer.blob)
        raw = await self.store.config_bytes(image)
        blobs = [(layer, self.store.blobs.path(layer.blob)) for layer in layers]
        came = [manifest for target in behind if (manifest := target.original_manifest_of(image)) is not None]
        same = next(
            (original for original in came if original.names([(layer.blob, layer.blob_size) for layer in layers])), None
        )
        return SavedImage(image, raw, config, blobs, references, parent, same)


def _select_platform(
    index: Index, images: Mapping[str, Sequence[Reference]], platform: str
) -> dict[str, list[Reference]]:
    """The images for one platform behind the same tags."""
    selected: dict[str, list[Reference]] = {}
    for image, tags in images.items():
        if not tags:
            selected.setdefault(image_for(index, image, platform), [])
        for tag in tags:
            selected.setdefault(image_for(index, tag.familiar(), platform), []).append(tag)
    return selected
