"""The image store: content-addressed blobs, unpacked layers, names, and holders of images.

Invariants: an image is written down in a single transaction, after its layers are on disk. Layers and blobs without an
image and without a running ingestion are garbage, derived from the records, and removed at once and again at start. The
store satisfies `worker.engine.interfaces.Images`.
"""

import asyncio
import contextlib
import logging
import os
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec

from api.errors import InvalidArgument, NotFound
from api.types.build import Attestation
from api.types.image import ImageRemoved
from api.types.swarm import BUILD_REPOSITORY
from base import faultpoint
from base.clock import Clock
from base.offload import Pool
from worker.engine.database.records import Delete, Put, Records
from worker.engine.files.descriptors import directory_fd
from worker.engine.files.openat2 import sync_filesystem
from worker.engine.files.tree import remove_tree
from worker.engine.images import reference as references
from worker.engine.images.attestationstore import StatementStore
from worker.engine.images.blobs import BlobStore
from worker.engine.images.ingestion import Ingestion, Origin
from worker.engine.images.layers import LayerStore
from worker.engine.images.model import (
    HOLDS,
    IMAGES,
    LAYERS,
    REFERENCES,
    HoldRecord,
    ImageConfig,
    ImageRecord,
    Index,
    ReferenceRecord,
    labels_of,
    no_such_image_error,
    platform_of,
)
from worker.engine.images.platforms import Platform, choose_best, choose_for_host
from worker.engine.images.reference import Reference
from worker.engine.images.removal import plan_platform_removal, plan_removal
from worker.engine.images.restore import IndexLoader
from worker.engine.images.unpacking import Unpacker
from worker.engine.images.writeback import Writeback
from worker.engine.interfaces import Events, ImageView

log = logging.getLogger(__name__)


class ImageStore:
    """All images of this host."""

    def __init__(
        self,
        records: Records,
        data_root: Path,
        events: Events,
        clock: Clock,
        *,
        container_running: Callable[[str], bool] | None = None,
    ) -> None:
        """`container_running` returns whether a holder is running; without it every holder counts as running."""
        self._records = records
        self._events = events
        self._clock = clock
        self.container_running: Callable[[str], bool] = container_running or (lambda _holder: True)
        self.needed_by_services: Callable[[], Awaitable[Collection[str]]] | None = None
        """Returns the images that a prune must keep, because services are pinned to them."""
        self.named_by_containers: Callable[[], Collection[tuple[str, str]]] = tuple
        """Returns the image of each container: as its user has named it, and its ID."""
        self.blobs = BlobStore(data_root / "blobs")
        self.layers = LayerStore(data_root / "layers")
        self.index = Index()
        self.pins: Counter[str] = Counter()
        self.disk = Pool("image-disk", 4)
        self.unpacker = Unpacker(self.blobs, self.layers, self.index)
        self.statements = StatementStore(
            self.blobs, self.index, self.disk, self.pins.__getitem__, self.unpacker.discard
        )
        self._change = asyncio.Lock()
        self._writeback = Writeback(records, lambda: self.disk.run(self._sync_to_disk))

    # --- life ---

    async def start_up(self) -> None:
        """Read the records and drop incomplete images. If no record was lost, also remove files without an owner."""
        await self.disk.run(self.blobs.prepare)
        await self.disk.run(self.layers.prepare)
        await IndexLoader(self._records, self.blobs, self.layers, self.index, self.pins, self.disk).read()
        if self._records.whole:
            await self.collect()
            await self.disk.run(self._remove_unowned)
        else:
            log.warning("images and layers that nothing names are left alone, for records may be missing")
            self.pins.update(self.index.idle)

    def _remove_unowned(self) -> None:
        """Remove files without a record: a crash between unpacking and registering leaves them."""
        for chain in self.layers.all():
            if chain not in self.index.layers and not self.pins[chain]:
                aside = self.layers.set_aside(chain)
                if aside is not None:
                    remove_tree(aside)
        for digest in self.blobs.all():
            if not self.index.needs_blob(digest) and not self.pins[digest]:
                self.blobs.discard(digest)

    async def close(self) -> None:
        """Stop running ingestions and wait for their threads."""
        await self.unpacker.close()
        await asyncio.to_thread(self.disk.close)

    # --- for containers (worker.engine.interfaces.Images) ---

    async def resolve(self, reference: str) -> ImageView:
        """The image behind a reference. A full id also finds a held image after a removal by force."""
        image = self.index.find(reference)
        if image is None and references.is_full_id(reference):
            image = "sha256:" + reference.removeprefix("sha256:")
        if image not in self.index.images:
            raise no_such_image_error(reference)
        record = self.index.images[image]
        layers = [self.layers.path(chain) for chain in record.chains]
        config = self.index.configs[image]
        platforms = self._resolve_source(reference, image).platforms
        return ImageView(image, config.config or {}, layers, config.os or "linux", config.architecture, platforms)

    async def resolve_for(self, reference: str, platform: Platform | None) -> ImageView:
        """As `resolve`, but of several platforms the image that suits this one best, if there is such an image."""
        view = await self.resolve(reference)
        best = choose_best(view.platforms, platform) if platform is not None else None
        return await self.resolve(best) if best is not None else view

    def stands_on(self, image_id: str, among: Collection[str]) -> bool:
        """See `interfaces.Images.stands_on`."""
        return image_id in self.index.images and bool(self.index.nearest_ancestor(image_id, among))

    async def hold(self, image_id: str, holder: str, *, transient: bool = False) -> None:
        async with self._change:
            if image_id not in self.index.images:
                raise no_such_image_error(image_id)
            if not transient:
                await self._writeback.flush_records([image_id])
            record = HoldRecord(image=image_id, holder=holder)
            # The container's own record follows, and takes this record to the disk.
            await self._records.write(Put(HOLDS, record.key, record), transient=True)
            self.index.holds.setdefault(image_id, set()).add(holder)

    async def release(self, image_id: str, holder: str) -> None:
        async with self._change:
            # A power failure may bring the record back; `reconcile` finds it.
            await self._records.write(Delete(HOLDS, HoldRecord(image=image_id, holder=holder).key), transient=True)
            holders = self.index.holds.get(image_id, set())
            holders.discard(holder)
            image = self.index.images.get(image_id)
            if holders or image is None or not image.removed:
                return
            await self._writeback.write(Delete(IMAGES, image_id))
            self.index.drop_image(image_id)
            self._discard_config(image_id)
        await self.collect()

    async def reconcile(self, holders: Mapping[str, str], unknown: Collection[str] = ()) -> None:
        """See `interfaces.Images.reconcile`."""
        for holder, image in holders.items():
            if image in self.index.images and holder not in self.index.holds.get(image, ()):
                await self.hold(image, holder)
        if not self._records.whole:
            return
        stale = [
            (image, holder)
            for image, some in self.index.holds.items()
            for holder in some
            if holder not in holders and holder not in unknown
        ]
        for image, holder in stale:
            log.info("released an unused image reference image=%s holder=%s", image, holder[:12])
            await self.release(image, holder)

    # --- ingestion ---

    @asynccontextmanager
    async def ingest(self) -> AsyncIterator[Ingestion]:
        """Build up an image. On exit, all files outside of an image are removed."""
        ingestion = Ingestion(self)
        try:
            yield ingestion
        finally:
            for key in ingestion.pin_keys:
                self.pins[key] -= 1
                if not self.pins[key]:
                    del self.pins[key]
            await self.collect()
            unused = {key for key in ingestion.pin_keys if not self.pins[key] and not self.index.needs_blob(key)}
            for aside in [self.blobs.set_aside(key) for key in sorted(unused)]:
                if aside is not None:
                    self.unpacker.discard(aside)

    async def register(
        self,
        ingestion: Ingestion,
        raw: bytes,
        config: ImageConfig,
        references: Iterable[Reference],
        origin: Origin,
    ) -> str:
        """Write an image and its names; see `Ingestion.register`."""
        image = await ingestion.put(raw)
        if not origin.later:
            await self.disk.run(self._sync_to_disk)
            faultpoint.reach("image.synced")
        async with self._change:
            old = self.index.images.get(image) or ImageRecord(id=image, cache_only=True, for_tasks=True)
            parent = origin.parent
            if self.index.is_cycle(image, parent):  # a reproducible build can give the image that it was built on
                parent = ""
            now = self._clock.now_ns()
            names = list(references)
            named = [str(name) for name in names]
            record = msgspec.structs.replace(
                old,
                chains=tuple(layer.chain for layer in ingestion.layers),
                parent=parent or old.parent,
                tagged_ns=now if named and not origin.received else old.tagged_ns,
                removed=False,
                built=origin.built or old.built,
                classic=origin.classic or old.classic,
                cache_only=origin.built and not named and old.cache_only,
                brought_ns=now if origin.received and not origin.for_tasks else old.brought_ns,
                for_tasks=origin.for_tasks and old.for_tasks,
                unused_since_ns=0,
                for_deployment=old.for_deployment or is_deployment(names),
            )
            is_pull = any(name.digest for name in names)
            if not (origin.for_tasks or is_pull or is_deployment(names)):
                record = _named_by_hand(record, names, now)
            reference_record = self._add_platform(named, image, origin.platform, origin.documents)
            targets = dict.fromkeys(named, reference_record)
            if origin.for_tasks:
                for reference in names:
                    displaced = self.index.displaced_by_task(reference, image)
                    targets[str(reference)] = msgspec.structs.replace(reference_record, displaced=displaced)
            others = [
                *(Put(LAYERS, layer.chain, layer) for layer in ingestion.layers),
                *(Put(REFERENCES, name, target) for name, target in targets.items()),
            ]
            if origin.later:
                self._writeback.defer(record, *others)
            else:
                await self._writeback.write(Put(IMAGES, image, record), *others)
            self.index.put_image(record, config)
            gone = {blob for name in named for blob in self.index.blobs_of(name)}
            for name, target in targets.items():
                self.index.set_reference(name, target)
            self.statements.drop(gone)
        return image

    async def join(self, named: Sequence[Reference], image: str, platform: str) -> None:
        """Put an image of an index behind the names that stand for this index already, the last one by its digest."""
        async with self._change:
            keys = [str(name) for name in named]
            here = [self.index.images_of(key) for key in keys]
            if image in self.index.images and here[-1] and here[0] == here[-1] and image not in here[0]:
                reference_record = self._add_platform(keys, image, platform)
                for name in named:
                    await self._set_reference(name, reference_record)

    def _add_platform(
        self, named: Sequence[str], image: str, platform: str, documents: Sequence[str] = ()
    ) -> ReferenceRecord:
        """What names stand for once an index gives them an image for one more platform. Images of the same index that
        are here already stay behind the names; one of the names has the digest of the index."""
        same = [name for name in named if "@" in name and name in self.index.references]
        if not platform or not same:
            return ReferenceRecord(image=image, documents=tuple(documents))
        before = self.index.get_reference(same[0])
        if before.documents[:1] == tuple(documents[:1]):
            documents = tuple(dict.fromkeys([*before.documents, *documents]))
        before = msgspec.structs.replace(before, documents=tuple(documents) or before.documents)
        known = before.platforms or {str(platform_of(self.index.configs[before.image]).usual): before.image}
        if image in known.values():
            return before
        images = {**known, platform: image}
        return ReferenceRecord(
            image=choose_for_host(images), platforms=images if len(images) > 1 else {}, documents=before.documents
        )

    async def write_down(self) -> None:
        """Put all build steps so far on disk. Raises Internal, OSError."""
        steps = self._writeback.waiting
        if steps:
            await self.disk.run(self._sync_to_disk)  # other callers may change images meanwhile
            async with self._change:
                await self._writeback.flush_records(steps, synced=True)

    def _sync_to_disk(self) -> None:
        """Put all files of images on disk."""
        with directory_fd(self.layers.root) as layers:
            sync_filesystem(layers)
        if os.stat(self.blobs.directory).st_dev != os.stat(self.layers.root).st_dev:
            with directory_fd(self.blobs.directory) as blobs:
                sync_filesystem(blobs)

    async def collect(self) -> list[str]:
        """Remove unneeded layers and blobs. Returns the chain ids of the removed layers."""
        index = self.index
        due = {chain for chain in index.idle if not self.pins[chain]}
        dead = [layer for chain, layer in index.layers.items() if chain in due] if due else []
        for layer in dead:
            index.drop_layer(layer.chain)
        aside = [self.layers.set_aside(layer.chain) for layer in dead]
        blobs = {layer.blob for layer in dead if not self.pins[layer.blob] and not index.needs_blob(layer.blob)}
        aside += [self.blobs.set_aside(blob) for blob in sorted(blobs)]
        # Up to here nothing was awaited, and the records' writer keeps the order of calls: an ingestion with the same
        # layer is written after this removal.
        if dead:
            await self._records.write(*(Delete(LAYERS, layer.chain) for layer in dead))
        for path in aside:
            if path is not None:
                self.unpacker.discard(path)
        return [layer.chain for layer in dead]

    # --- names ---

    async def tag(self, source: str, repository: str, tag: str, *, by_hand: bool = True) -> None:
        """Give an image another name. `by_hand`: not in a build of `shoal deploy`. Raises NotFound, InvalidArgument."""
        target = references.combine(repository, tag)
        if target.digest:
            raise InvalidArgument("refusing to create a tag with a digest reference")
        _check_name(target)
        async with self._change:
            image = self.index.get(source)
            await self._set_reference(target, self._resolve_source(source, image), by_hand=by_hand)
        self.publish("tag", image, target.familiar())

    async def name(
        self,
        target: Reference,
        image: str,
        platforms: Mapping[str, str],
        attestations: Mapping[str, Sequence[Attestation]] | None = None,
        *,
        by_hand: bool = True,
    ) -> None:
        """Give a new image its name. `platforms`, `attestations`: see `ReferenceRecord`. Raises NotFound,
        InvalidArgument."""
        _check_name(target)
        async with self.ingest() as pins:
            statements = await self.statements.write(pins, attestations or {})
            if statements:
                await self.disk.run(self._sync_to_disk)
            reference_record = ReferenceRecord(image=image, platforms=dict(platforms), statements=statements)
            await self.add_reference(target, reference_record, by_hand=by_hand)
        self.publish("tag", image, target.familiar())

    def _resolve_source(self, source: str, image: str) -> ReferenceRecord:
        """What `source` stands for: an id for a single image, a name for those of all its platforms."""
        if not self.index.platforms and not self.index.statements and not self.index.documents:
            return ReferenceRecord(image=image)
        with contextlib.suppress(InvalidArgument):
            name = str(references.parse(source).tagged())
            if self.index.references.get(name) == image:
                return self.index.get_reference(name)
        return ReferenceRecord(image=image)

    async def add_reference(
        self, reference: Reference, reference_record: ReferenceRecord, *, by_hand: bool = False
    ) -> None:
        """Point a name at existing images. Raises NotFound."""
        async with self._change:
            for image in (reference_record.image, *reference_record.platforms.values()):
                if image not in self.index.images:
                    raise no_such_image_error(image)
            await self._set_reference(reference, reference_record, by_hand=by_hand)

    async def _set_reference(
        self, target: Reference, reference_record: ReferenceRecord, *, for_tasks: bool = False, by_hand: bool = False
    ) -> None:
        images = {reference_record.image, *reference_record.platforms.values()}
        now = self._clock.now_ns()
        records = [
            msgspec.structs.replace(record, tagged_ns=now, cache_only=False, for_tasks=record.for_tasks and for_tasks)
            for record in map(self.index.images.__getitem__, sorted(images))
        ]
        if is_deployment([target]):
            # The build that has just counted itself (`count_result`) was a deployment's.
            records = [
                msgspec.structs.replace(record, for_deployment=True, own_builds=max(record.own_builds - 1, 0))
                for record in records
            ]
        elif by_hand:
            records = [_named_by_hand(record, [target], now) for record in records]
        changes = [Put(IMAGES, record.id, record) for record in records]
        await self._writeback.write(Put(REFERENCES, str(target), reference_record), *changes)
        old = self.index.blobs_of(str(target))
        self.index.set_reference(str(target), reference_record)
        self.statements.drop(old)
        for record in records:
            self.index.change_image(record)

    async def name_for_tasks(self, target: Reference, image: str) -> None:
        """Name an image that a task has fetched, unless the name belongs to a user's image."""
        async with self._change:
            holders = [self.index.images[image_id] for image_id in self.index.images_of(str(target))]
            record = self.index.images.get(image)
            if (
                record is not None
                and record.for_tasks
                and all(holder.for_tasks and holder.id != image for holder in holders)
            ):
                displaced = self.index.displaced_by_task(target, image)
                await self._set_reference(target, ReferenceRecord(image=image, displaced=displaced), for_tasks=True)

    async def accept_name(self, name: Reference) -> None:
        """A user has pulled a name, so builds get what it stands for now, also if a task's pull has moved it first."""
        async with self._change:
            if str(name) in self.index.displaced:
                reference_record = self.index.get_reference(str(name))
                await self._writeback.write(Put(REFERENCES, str(name), reference_record))
                self.index.set_reference(str(name), reference_record)

    async def count_result(self, image: str) -> None:
        """The image is the result of a build. Call before it gets that build's names."""
        if (record := self.index.images.get(image)) is None:
            return
        # Earlier releases did not count. There, a result or a name has ended `cache_only`.
        belonged_to_user = not (record.cache_only or record.for_tasks or record.for_deployment)
        await self.update_record(image, cache_only=False, own_builds=max(record.own_builds, int(belonged_to_user)) + 1)

    async def update_record(self, image: str, **fields: Any) -> None:
        """Change fields of an image's record, if the image exists."""
        async with self._change:
            old = self.index.images.get(image)
            if old is not None and (record := msgspec.structs.replace(old, **fields)) != old:
                await self._writeback.write(Put(IMAGES, image, record), deferrable=True)
                self.index.change_image(record)

    async def set_parent(self, image: str, parent: str) -> None:
        """Record an image's parent from an archive, unless this parent is impossible."""
        async with self._change:
            child, other = self.index.images.get(image), self.index.images.get(parent)
            if child is None or other is None or child.parent or other.removed:
                return
            if child.chains[: len(other.chains)] != other.chains or self.index.is_cycle(image, parent):
                return
            record = msgspec.structs.replace(child, parent=parent)
            await self._writeback.write(Put(IMAGES, image, record))
            self.index.change_image(record)

    async def forget_steps(self, images: Collection[str]) -> list[str]:
        """Later builds reuse none of these images for a step. Returns the existing images among them."""
        async with self._change:
            step_records = [self.index.images[image] for image in images if image in self.index.images]
            records = [msgspec.structs.replace(record, built=False) for record in step_records]
            # A prune must work on a full disk, which gets these records later.
            await self._writeback.write(*(Put(IMAGES, record.id, record) for record in records), deferrable=True)
            for record in records:
                self.index.change_image(record)
        return [record.id for record in records]

    def event_attributes(self, image: str, name: str) -> dict[str, str]:
        """An image's attributes in events: its labels and its name."""
        config = self.index.configs.get(image)
        return {**(labels_of(config) if config is not None else {}), "name": name}

    def publish_transfer(self, action: str, reference: Reference, image: str) -> None:
        """The actor of a pull or push is the image's name."""
        self._events.publish(
            "image", action, reference.familiar(), self.event_attributes(image, reference.familiar_name)
        )

    def publish(self, action: str, image: str, name: str) -> None:
        """Publish an event whose actor is the image itself."""
        self._events.publish("image", action, image, self.event_attributes(image, name))

    # --- removal ---

    async def remove(self, text: str, *, force: bool = False, prune: bool = True) -> list[ImageRemoved]:
        """Remove a name or an image (v1.24 "Remove an image").

        Returns first the untagged names, then the deleted images. Raises NotFound, Conflict.
        """
        async with self._change:
            named = None
            if not references.is_full_id(text):
                with contextlib.suppress(InvalidArgument):
                    named = references.parse(text).tagged()
            plan = plan_removal(self.index, text, named, force=force, prune=prune, running=self.container_running)
            attributes = {image: self.event_attributes(image, image) for image in [plan.image, *plan.delete]}
            await self._untag_and_delete(plan.untag, plan.delete)
        layers = await self.collect() if plan.delete else []
        for _reference in plan.untag:
            self._events.publish("image", "untag", plan.image, attributes[plan.image])
        for image in plan.delete:
            self._events.publish("image", "delete", image, attributes[image])
        gone: Sequence[str] = [*plan.delete, *reversed(layers)]
        untagged = [ImageRemoved(untagged=reference.familiar()) for reference in plan.untag]
        return untagged + [ImageRemoved(deleted=digest) for digest in gone]

    async def remove_task_image(self, image: str) -> bool:
        """Remove an image with its names, if it is collectable and still marked as unused. Returns
        whether it was removed."""
        async with self._change:
            if self.pins[image] or not self.index.is_collectable(image) or not self.index.images[image].unused_since_ns:
                return False
            names, attributes = self.index.references_of(image), self.event_attributes(image, image)
            await self._untag_and_delete(names, [image])
        await self.collect()
        for action in [*["untag"] * len(names), "delete"]:
            self._events.publish("image", action, image, attributes)
        return True

    async def remove_platform(self, text: str, image: str, *, force: bool) -> list[ImageRemoved]:
        """Remove an image from those of several platforms behind a name, and the image itself if nobody else needs it.
        Raises Conflict."""
        async with self._change:
            plan = plan_platform_removal(
                self.index, references.parse(text).tagged(), image, force=force, running=self.container_running
            )
            attributes = self.event_attributes(image, image)
            for reference, reference_record in plan.point:
                await self._set_reference(reference, reference_record)
            await self._untag_and_delete([], plan.delete)
        layers = await self.collect() if plan.delete else []
        for gone in plan.delete:
            self._events.publish("image", "delete", gone, attributes)
        return [ImageRemoved(deleted=digest) for digest in (*plan.delete, *reversed(layers))]

    def now_ns(self) -> int:
        """The clock for the creation and removal of images."""
        return self._clock.now_ns()

    def publish_prune(self, freed: int) -> None:
        self._events.publish("image", "prune", "", {"reclaimed": str(freed)})

    async def _untag_and_delete(self, untag: Sequence[Reference], delete: Sequence[str]) -> None:
        changes: list[Put | Delete] = [Delete(REFERENCES, str(reference)) for reference in untag]
        hidden: list[ImageRecord] = []
        for image in delete:
            if self.index.holds.get(image):
                record = msgspec.structs.replace(self.index.images[image], removed=True)
                hidden.append(record)
                changes.append(Put(IMAGES, image, record))
            else:
                changes.append(Delete(IMAGES, image))
        await self._writeback.write(*changes, deferrable=True)  # on a full disk, a removal frees space
        for reference in untag:
            old = self.index.blobs_of(str(reference))
            self.index.forget(str(reference))
            self.statements.drop(old)
        for record in hidden:
            self.index.change_image(record)
        for image in delete:
            if image in self.index.images and not self.index.images[image].removed:
                self.index.drop_image(image)
                self._discard_config(image)

    def _discard_config(self, image: str) -> None:
        if not self.pins[image]:
            self.blobs.discard(image)

    async def config_bytes(self, image: str) -> bytes:
        """The image's configuration, byte for byte."""
        if image not in self.index.images:
            raise NotFound(f"No such image: {image}")
        return await self.disk.run(self.blobs.read, image)


def is_deployment(names: Iterable[Reference]) -> bool:
    """Whether a build with these names is one of `shoal deploy`."""
    return any(name.familiar().startswith(f"{BUILD_REPOSITORY}:") for name in names)


def _named_by_hand(record: ImageRecord, names: Iterable[Reference], now: int) -> ImageRecord:
    times = {str(name): now for name in names if not name.digest}
    return msgspec.structs.replace(record, named_by_hand=record.named_by_hand | times)


def _check_name(target: Reference) -> None:
    if target.familiar_name == "sha256":
        raise InvalidArgument("refusing to create an ambiguous tag using digest algorithm as name")
