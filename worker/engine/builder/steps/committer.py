"""Makes an image from a parent image and an upper directory: a layer, a configuration and a history entry.

Invariant: the new image names its parent, and is registered only after all its layers are on disk.
"""

import contextlib
import threading
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from api.errors import Conflict, Internal
from base.clock import Clock, rfc3339nano
from worker.engine.builder.dockerfile.evaluate import Config
from worker.engine.files.difftar import write_layer
from worker.engine.images.ingestion import Ingestion
from worker.engine.images.model import HistoryEntry, ImageConfig, platform_of
from worker.engine.images.platforms import HOST, Platform
from worker.engine.images.reference import Reference
from worker.engine.images.store import ImageStore
from worker.engine.remotecache.manifest import KnownFiles


class NewImage(msgspec.Struct, frozen=True):
    """The contents of an image to make."""

    parent: str
    """The parent image; "" for none."""
    config: Config
    container_config: Config
    """Configuration of the step's container, even if the step had no container. This is the key of the cache."""
    created_by: str
    upper: Path | None = None
    """Changes to the parent's files, in overlayfs's form; None for no changes."""
    without: Sequence[str] = ()
    """Mount points in `upper`, deepest first. Each is left out if it is an empty file, or a directory with nothing else
    in it."""
    give: bool = False
    """`upper` is no part of a mount, and may be taken away."""
    container: str = ""
    author: str = ""
    comment: str = ""
    references: Sequence[Reference] = ()
    platform: Platform = HOST
    """The platform of an image without a parent. Other images inherit the parent's platform."""
    relabelled: bool = False
    """The image is for `platform`, whatever its parent is for."""
    built: bool = False
    """A step of a build: see `ImageRecord`."""
    classic: bool = False
    step_key: str = ""
    """See `HistoryEntry`."""


class Committer:
    """Makes images in a store."""

    def __init__(self, store: ImageStore, clock: Clock, version: str) -> None:
        self._store = store
        self._clock = clock
        self._version = version

    async def commit(self, new_image: NewImage) -> str:
        """Make the image; returns its id. The image is on disk then, unless it is a step of a build.

        Raises: Conflict if the parent was removed meanwhile, OSError. A failure leaves nothing behind.
        """
        async with self._store.ingest() as ingestion:
            parent = self._take_parent(ingestion, new_image.parent)
            added = await self._add_layer(ingestion, new_image)
            entry = HistoryEntry(
                created=rfc3339nano(self._clock.now_ns()),
                created_by=new_image.created_by,
                author=new_image.author,
                comment=new_image.comment,
                empty_layer=not added,
                step_key=new_image.step_key,
            )
            raw = self._encode_config(new_image, parent, [layer.diff_id for layer in ingestion.layers], entry)
            return await ingestion.register(
                raw, new_image.references, parent=new_image.parent, built=new_image.built, classic=new_image.classic
            )

    async def reuse_layer(self, new_image: NewImage, source: str) -> str:
        """Make the image with the layer of the same step in `source`. If this was the last step of `source`, the result
        is `source` itself. Returns the image's id. Raises the errors of `commit`."""
        store = self._store
        async with store.ingest() as ingestion:
            parent = self._take_parent(ingestion, new_image.parent)
            config = store.index.configs[source]
            history, done = config.history or [], len(parent.history or [])
            if len(history) == done + 1:
                await store.set_parent(source, new_image.parent)
                return source
            entry = history[done]
            if not entry.empty_layer and not ingestion.reuse_layer(config.rootfs.diff_ids[len(ingestion.layers)]):
                raise Internal(f"a layer of image {source} is missing")
            raw = self._encode_config(new_image, parent, [layer.diff_id for layer in ingestion.layers], entry)
            return await ingestion.register(raw, parent=new_image.parent, later=True)

    async def adopt(
        self, new_image: NewImage, files: KnownFiles, bring: Callable[[Ingestion], Awaitable[None]]
    ) -> str | None:
        """Make the image with the files of the same step in a cache. `bring`: gets them into the ingestion.

        Returns the image's id; None if the files don't continue the parent's history: a step makes one layer at most.
        Raises the errors of `bring` and `commit`.
        """
        parent = self._store.index.configs.get(new_image.parent, ImageConfig())
        before, diff_ids = parent.rootfs.diff_ids, [layer.diff_id for layer in files.layers]
        if diff_ids != before and len(diff_ids) != len(before) + 1:
            return None
        async with self._store.ingest() as ingestion:
            await bring(ingestion)
            entry = HistoryEntry(
                created=files.created,
                created_by=new_image.created_by,
                author=new_image.author,
                comment=new_image.comment,
                empty_layer=diff_ids == before,
                step_key=new_image.step_key,
            )
            raw = self._encode_config(new_image, parent, diff_ids, entry)
            return await ingestion.register(raw, parent=new_image.parent, later=True)

    async def backdate(self, image: str, older: int, moment: str) -> str:
        """An image as if it was made at this moment, but for its `older` entries of the history. Returns its id."""
        document = msgspec.json.decode(await self._store.config_bytes(image))
        for entry in document["history"][older:]:
            entry["created"] = moment
        document["created"] = moment
        async with self._store.ingest() as ingestion:
            self._take_parent(ingestion, image)
            return await ingestion.register(msgspec.json.encode(document), parent=image)

    def _take_parent(self, ingestion: Ingestion, parent: str) -> ImageConfig:
        if not parent:
            return ImageConfig()
        config = self._store.index.configs.get(parent)
        if config is None:
            raise Conflict(f"image {parent} was removed while something was built on it")
        for diff_id in config.rootfs.diff_ids:
            if not ingestion.reuse_layer(diff_id):
                raise Internal(f"layer {diff_id} of image {parent} is missing")
        return config

    async def _add_layer(self, ingestion: Ingestion, new_image: NewImage) -> bool:
        """False when nothing was written."""
        upper = new_image.upper
        if upper is None:
            return False
        disk, writer = self._store.disk, self._store.blobs.writer()
        stop = threading.Event()
        try:
            layer = await disk.run(write_layer, upper, writer, stop.is_set, new_image.without)
            if not layer.entries:
                return False
            tar_size = writer.size
            ingestion.pin(writer.digest())
            blob = await disk.run(writer.commit)
        finally:
            stop.set()
            await disk.clean_up(writer.close)
        ready = None
        if new_image.give and layer.whole:
            # on another file system the move fails, and the layer is unpacked from its archive instead
            with contextlib.suppress(OSError):
                ready = self._store.layers.adopt_directory(upper, blob, layer.size, tar_size)
        await ingestion.add_layer(blob, blob, ready=ready)
        return True

    def _encode_config(
        self, new_image: NewImage, parent: ImageConfig, diff_ids: list[str], entry: HistoryEntry
    ) -> bytes:
        platform = new_image.platform
        if parent.architecture and not new_image.relabelled:
            platform = platform_of(parent)
        document: dict[str, Any] = {
            "architecture": platform.architecture,
            "author": new_image.author,
            "comment": new_image.comment,
            "config": new_image.config,
            "container": new_image.container,
            "container_config": new_image.container_config,
            "created": entry.created,
            "docker_version": self._version,
            "history": [*(parent.history or []), entry],
            "os": parent.os or "linux",
            "rootfs": {"type": "layers", "diff_ids": diff_ids},
            "variant": platform.variant,
        }
        history = [{key: value for key, value in msgspec.to_builtins(item).items() if value}
                   for item in document["history"]]  # fmt: skip
        fields = {key: value for key, value in document.items() if value or key in ("config", "rootfs")}
        return msgspec.json.encode({**fields, "history": history})
