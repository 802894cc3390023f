"""Loading an archive of images (`docker load`) during its arrival.

Every file of the archive becomes a blob as it passes, and possible layers are unpacked meanwhile. The manifest comes
last and tells the files apart. Invariant: files that belong to no image are removed at the end.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from itertools import groupby

from api.errors import InvalidArgument, NotFound
from base.ids import short_id
from worker.engine.files.compression import LayerReader
from worker.engine.files.threadpipe import open_blocking_stream
from worker.engine.images.archive import Archive, ArchivedImage, ArchiveReader, OmittedLayer, Part, missing_member_error
from worker.engine.images.ingestion import Ingestion, Progress
from worker.engine.images.layers import Unpacked
from worker.engine.images.model import ReferenceRecord, parse_config
from worker.engine.images.platforms import Platform, choose_best, choose_for_host, describe_mismatch, parse_platform
from worker.engine.images.progress import Report, ignore_progress, make_throttled_reporter, progress_message
from worker.engine.images.reference import Reference
from worker.engine.images.store import ImageStore

_Early = dict[str, asyncio.Task[Unpacked | Exception]]


class Loader:
    """Loads archives into a store."""

    def __init__(self, store: ImageStore) -> None:
        self._store = store

    async def load(
        self, body: AsyncIterator[bytes], report: Report, *, quiet: bool, platforms: Sequence[Platform] = ()
    ) -> Sequence[str]:
        """Register every image of an archive; returns their ids. Raises InvalidArgument, and NotFound for an archive
        with an image of none of the `platforms`."""
        progress = ignore_progress if quiet else report
        early: _Early = {}
        try:
            async with self._store.ingest() as pins, asyncio.TaskGroup() as group:
                archive = await self._receive(body, pins, group, early, progress)
                images = await self._store.disk.run(lambda: list(archive.images()))
                indexes = [
                    [image for _, image in same]
                    for _, same in groupby(
                        enumerate(images), lambda index_images: index_images[1].index or index_images[0]
                    )
                ]
                if platforms:
                    indexes = [_select_for_platforms(index_images, platforms) for index_images in indexes]
                loaded = [await self._load_index(index_images, early, progress, report) for index_images in indexes]
                for index_images, identity in zip(indexes, loaded, strict=True):
                    await self._store.set_parent(identity, index_images[0].parent)
                return loaded
        except BaseExceptionGroup as errors:
            raise errors.exceptions[0] from None
        finally:
            for task in early.values():
                if not task.cancelled() and isinstance(unused := task.result(), Unpacked):
                    self._store.unpacker.discard(unused.directory)

    async def _receive(
        self,
        body: AsyncIterator[bytes],
        pins: Ingestion,
        group: asyncio.TaskGroup,
        early: _Early,
        report: Report,
    ) -> Archive:
        """Take the archive apart. Possible new layers begin to be unpacked."""
        store = self._store
        known = {layer.diff_id for layer in store.index.layers.values()}
        parts: dict[str, Part] = {}
        async with open_blocking_stream(body, "image-load") as came:
            reader = await came.thread.run(lambda: ArchiveReader(LayerReader(came.source, hashing=False)))
            while (next_file := await came.thread.run(reader.next_file)) is not None:
                path, member = next_file
                writer = store.blobs.writer()
                try:
                    layer_like = await came.thread.run(reader.copy, writer)
                    part = Part(writer.digest(), member.size)
                    pins.pin(part.digest)
                    await came.thread.run(writer.commit)
                finally:
                    await store.disk.clean_up(writer.close)
                parts[path] = part
                if layer_like and part.digest not in known and part.digest not in early:
                    work = self._unpack_early(part, report)
                    early[part.digest] = group.create_task(work, name=f"unpack {part.digest[:19]}")
        return Archive(parts, reader.links, store.blobs.read)

    async def _unpack_early(self, part: Part, report: Report) -> Unpacked | Exception:
        """An error matters only if an image needs this part."""
        try:
            return await self._store.unpacker.prepare(part.digest, progress=_make_progress_callback(part, report))
        except Exception as error:  # noqa: BLE001 - raised by whoever needs the layer
            return error

    async def _load_index(
        self, images: Sequence[ArchivedImage], early: _Early, progress: Report, report: Report
    ) -> str:
        """Load an image, or all images of an index for several platforms; returns the one that suits this host best."""
        references = images[0].references
        replaced = {reference: self._store.index.references.get(str(reference), "") for reference in references}
        async with self._store.ingest() as pins:
            names = references if len(images) == 1 else ()  # a name for several gets all of them at once
            by_platform = {
                image.platform: await self._load_one(image, names, pins, early, progress) for image in images
            }
            loaded = choose_for_host(by_platform) if len(by_platform) > 1 else by_platform[images[0].platform]
            if len(images) > 1:
                documents = dict.fromkeys(digest for image in images for digest in image.documents)
                behind = ReferenceRecord(
                    image=loaded, platforms=by_platform if len(by_platform) > 1 else {}, documents=tuple(documents)
                )
                for reference in references:
                    await self._store.add_reference(reference, behind)
        for reference, old in replaced.items():
            if old and old != loaded:
                text = f"The image {reference.familiar()} already exists, renaming the old one with ID {old} to empty"
                report({"stream": f"{text} string\n"})
        self._store.publish("load", loaded, loaded)
        for reference in references:
            report({"stream": f"Loaded image: {reference.familiar()}\n"})
        if not references:
            report({"stream": f"Loaded image ID: {loaded}\n"})
        return loaded

    async def _load_one(
        self, image: ArchivedImage, names: Sequence[Reference], pins: Ingestion, early: _Early, progress: Report
    ) -> str:
        config = parse_config(image.config)
        if len(config.rootfs.diff_ids) != len(image.layers):
            raise InvalidArgument("invalid image archive: configuration and manifest name different numbers of layers")
        async with self._store.ingest() as ingestion:
            for layer, diff_id in zip(image.layers, config.rootfs.diff_ids, strict=True):
                if ingestion.reuse_layer(diff_id):
                    continue
                if isinstance(layer, OmittedLayer):
                    raise missing_member_error(layer.name)
                await self._add_layer(ingestion, layer, diff_id, early, progress)
            loaded = await ingestion.register(image.config, names, received=True, documents=image.documents)
            pins.pin(loaded)
        return loaded

    async def _add_layer(self, ingestion: Ingestion, layer: Part, diff_id: str, early: _Early, report: Report) -> None:
        ready: Unpacked | None = None
        if layer.digest in early:
            result = await early.pop(layer.digest)
            if isinstance(result, Exception):
                raise result
            ready = result
            if ready.diff_id != diff_id:
                self._store.unpacker.discard(ready.directory)
                raise InvalidArgument(
                    f"layer has diff id {ready.diff_id}, but the image's configuration says {diff_id}"
                )
        await ingestion.add_layer(layer.digest, diff_id, _make_progress_callback(layer, report), ready)
        report(progress_message("Loading layer", layer.size, layer.size, short_id(layer.digest)))


def _select_for_platforms(images: Sequence[ArchivedImage], wanted: Sequence[Platform]) -> list[ArchivedImage]:
    """Raises NotFound if there is no image for any of them."""
    selected: list[ArchivedImage] = []
    for platform in wanted:
        with contextlib.suppress(NotFound):
            selected += [
                image
                for image in _select_for_platform(images, platform)
                if not any(image is other for other in selected)
            ]
    return selected or _select_for_platform(images, wanted[0])


def _select_for_platform(images: Sequence[ArchivedImage], wanted: Platform) -> list[ArchivedImage]:
    """Of the images of an index, or of a single image, the one for a platform. Raises NotFound."""
    own = {}
    for image in images:
        config = parse_config(image.config)
        own[str(Platform(config.os, config.architecture, config.variant))] = image
    best = choose_best({name: name for name in own}, wanted)
    if best is None:
        name = ", ".join(map(str, images[0].references)) or "of the archive"
        raise NotFound(describe_mismatch(name, wanted, parse_platform(next(iter(own)))))
    return [own[best]]


def _make_progress_callback(layer: Part, report: Report) -> Progress:
    return make_throttled_reporter(report, "Loading layer", layer.size, short_id(layer.digest))
