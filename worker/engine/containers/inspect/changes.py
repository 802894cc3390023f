"""GET /containers/{id}/changes: the writable layer compared with the image's layers."""

import os
import stat
from collections.abc import Sequence
from pathlib import Path

from api.types.container import Change
from worker.engine.containers.deps import Deps
from worker.engine.containers.rootfs import layered
from worker.engine.containers.rootfs.inroot import make_working_directory
from worker.engine.containers.rootfs.rootfs import Rootfs
from worker.engine.files import overlayxattrs
from worker.engine.files.root import Root

MODIFIED, ADDED, DELETED = 0, 1, 2


class Changes:
    def __init__(self, deps: Deps, rootfs: Rootfs) -> None:
        self._deps = deps
        self._rootfs = rootfs

    async def changes(self, ref: str) -> list[Change]:
        """Changes sorted by path. A directory counts as modified if an entry in it changed."""
        upper = await self.writable_layer(ref)
        image = await self._deps.images.resolve(self._deps.store.get(ref).record.image_id)
        return await self._deps.disk.run(compare, upper, [*image.layers, self._deps.layout.init])

    async def writable_layer(self, ref: str) -> Root:
        """The container's writable layer, with the working directory: dockerd makes this directory with the container,
        and here the first start does."""
        record = self._deps.store.get(ref).record
        if record.started_ns == 0 and record.config.working_dir not in ("", "/"):
            image, remap = await self._deps.images.resolve(record.image_id), self._deps.remap_of(record)
            async with self._rootfs.hold_mounted(record.id, image.layers, remap) as root:
                await self._deps.disk.run(make_working_directory, record, root, remap)
        return self._deps.layout.upper(record.id)


def compare(upper: Root, layers: Sequence[Path]) -> list[Change]:
    """`layers` lowest first. `upper` is overlayfs's directory: copied or new entries, whiteouts, opaque directories."""
    image = [os.fspath(layer) for layer in layers]
    changes: list[Change] = []
    for directory in upper.walk():
        names: set[str] = set()
        for entry in directory.entries():
            info = directory.stat(entry.name)
            if info is None:
                continue
            names.add(entry.name)
            path = f"/{directory.path_of(entry.name)}"
            is_whiteout = stat.S_ISCHR(info.st_mode) and info.st_rdev == 0
            if _is_in_image(path, image):
                changes.append(Change(path=path, kind=DELETED if is_whiteout else MODIFIED))
            elif not is_whiteout:
                changes.append(Change(path=path, kind=ADDED))
            if stat.S_ISDIR(info.st_mode):
                directory.descend(entry)
        if directory.depth and overlayxattrs.is_opaque(directory.fd):
            hidden = layered.names_in(image, directory.path) - names
            changes += [Change(path=f"/{directory.path_of(name)}", kind=DELETED) for name in hidden]
    return sorted(changes, key=lambda change: change.path)


def _is_in_image(path: str, layers: Sequence[str]) -> bool:
    entry = layered.find(layers, path)
    return entry is not None and entry.path == path
