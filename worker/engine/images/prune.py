"""POST /images/prune: removes images without a tag, or all unused images; filters spare some."""

import contextlib
from collections.abc import Iterable, Mapping, Sequence

from api.errors import Conflict, InvalidArgument, NotFound
from api.types.image import ImagePruneReport, ImageRemoved
from api.wire.filters import boolean_filter
from api.wire.pruning import Pruning
from worker.engine.images import reference
from worker.engine.images.filters import created_ns
from worker.engine.images.model import Index, labels_of
from worker.engine.images.reference import Reference
from worker.engine.images.store import ImageStore


def find_unused(index: Index, wanted: Pruning, *, tagged: bool) -> list[str]:
    """The images without containers and without images built on them; `tagged`: also images with a tag, and those that
    containers use but that have more names than one. Pure."""
    names, companions = index.references_by_image(), index.other_platform_images()
    unused = []
    for record in index.visible_images():
        references = names.get(record.id, [])
        needed = index.holds.get(record.id) and not (tagged and len(references) > 1)
        if needed or (not tagged and any(one.tag for one in references)):
            continue
        if not references and (record.id in companions or index.children_of(record.id)):
            continue  # a platform of a name, or a step of another image, removed together with these
        config = index.configs[record.id]
        created = created_ns(config)
        if (created or wanted.until_ns is None) and wanted.takes(created, labels_of(config)):
            unused.append(record.id)
    return unused


def find_used_names(index: Index, named: Iterable[tuple[str, str]]) -> set[Reference]:
    """The names by which containers know their images. `named`: as `ImageStore.named_by_containers`. Pure."""
    used = set()
    for text, image in set(named):
        for part in {text, text.partition("@")[0]}:  # NAME:TAG@DIGEST uses both
            with contextlib.suppress(InvalidArgument):  # an ID
                name = reference.parse(part).tagged()
                if image in index.images_of(str(name)):  # a tag may have moved on to another image
                    used.add(name)
    return used


def _is_kept(name: Reference, used: Iterable[Reference]) -> bool:
    """A digest stays with a tag of its repository, because it says where the image is from."""
    return any(name == other or (name.digest and name.repository == other.repository) for other in used)


class Pruner:
    def __init__(self, store: ImageStore) -> None:
        self._store = store
        self._busy = False

    async def prune(self, filters: Mapping[str, Sequence[str]]) -> ImagePruneReport:
        """The removed images, and the bytes won back. Raises InvalidArgument for an impossible filter, Conflict during
        another prune."""
        wanted = Pruning.parse(filters, self._store.now_ns(), more=["dangling"])
        tagged = boolean_filter(filters, "dangling") is False
        if self._busy:
            raise Conflict("a prune operation is already running")
        self._busy = True
        try:
            return await self._prune(wanted, tagged=tagged)
        finally:
            self._busy = False

    async def _prune(self, wanted: Pruning, *, tagged: bool) -> ImagePruneReport:
        index = self._store.index
        needed = await self._store.needed_by_services() if self._store.needed_by_services is not None else ()
        sizes = {chain: layer.size for chain, layer in index.layers.items()}
        gone: list[ImageRemoved] = []
        for image in find_unused(index, wanted, tagged=tagged):
            if image in needed:
                continue
            references = index.references_of(image)
            if self._store.pins[image] or (not tagged and any(one.tag for one in references)):
                continue  # a build stands on the image, or the image has a new tag
            used = find_used_names(index, self._store.named_by_containers()).intersection(references)
            for text in [str(one) for one in references if not _is_kept(one, used)] if references else [image]:
                try:
                    gone += await self._store.remove(text)
                except Conflict, NotFound:
                    continue  # in use by now, or removed with another of its names
        freed = sum(sizes.get(item.deleted, 0) for item in gone if isinstance(item.deleted, str))
        self._store.publish_prune(freed)
        return ImagePruneReport(images_deleted=gone or None, space_reclaimed=freed)
