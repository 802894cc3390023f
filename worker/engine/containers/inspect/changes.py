"""GET /containers/{id}/changes: the writable layer compared with the image's layers."""

from __future__ import annotations

import os
import stat
from collections.abc import Sequence
from pathlib import Path

from api.types.container import Change
from worker.engine.containers.deps import Deps
from worker.engine.containers.rootfs.inroot import make_working_directory
from worker.engine.containers.rootfs.rootfs import Rootfs
from worker.engine.files import overlayxattrs

MODIFIED, ADDED, DELETED = 0, 1, 2


class Changes:
    def __init__(self, deps: Deps, rootfs: Rootfs) -> None:
        self._deps = deps
        self._rootfs = rootfs

    async def changes(self, ref: str) -> list[Change]:
        """Changes sorted by path. A directory counts as modified if an entry in it changed."""
        upper = await self.written(ref)
        image = await self._deps.images.resolve(self._deps.store.get(ref).record.image_id)
        return await self._deps.disk.run(compare, upper, [*image.layers, self._deps.layout.init])

    async def written(self, ref: str) -> Path:
        """The container's writable layer, with the working directory: dockerd makes this directory with the container,
        and here the first start does."""
        record = self._deps.store.get(ref).record
        if record.started_ns == 0 and record.config.working_dir not in ("", "/"):
            image, remap = await self._deps.images.resolve(record.image_id), self._deps.remap_of(record)
            async with self._rootfs.mounted(record.id, image.layers, remap) as root:
                await self._deps.disk.run(make_working_directory, record, root, remap)
        return self._deps.layout.upper(record.id)


def compare(upper: Path, layers: Sequence[Path]) -> list[Change]:
    """`layers` lowest first. `upper` is overlayfs's directory: copied or new entries, whiteouts, opaque directories."""
    found: list[Change] = []
    pending = [""]
    while pending:
        directory = pending.pop()
        with os.scandir(upper / directory.lstrip("/")) as entries:
            for entry in entries:
                path = f"{directory}/{entry.name}"
                info = entry.stat(follow_symlinks=False)
                below = _below(path, layers)
                if stat.S_ISCHR(info.st_mode) and info.st_rdev == 0:
                    if below is not None:
                        found.append(Change(path=path, kind=DELETED))
                    continue
                found.append(Change(path=path, kind=ADDED if below is None else MODIFIED))
                if stat.S_ISDIR(info.st_mode):
                    pending.append(path)
                    if below is not None and _opaque(entry.path):
                        found += _hidden(path, upper, layers)
    return sorted(found, key=lambda change: change.path)


def _below(path: str, layers: Sequence[Path]) -> os.stat_result | None:
    """The image's entry at `path`, None for no entry. Walks down each layer, since upper layers have whiteouts and
    opaque directories."""
    parts = path.strip("/").split("/")
    for layer in reversed(layers):
        position = layer
        for index, part in enumerate(parts):
            position = position / part
            try:
                info = os.lstat(position)
            except (FileNotFoundError, NotADirectoryError):
                break
            if stat.S_ISCHR(info.st_mode) and info.st_rdev == 0:
                return None
            if index == len(parts) - 1:
                return info
            if not stat.S_ISDIR(info.st_mode):
                return None
        parent = layer.joinpath(*parts[:-1])
        if any(_opaque(str(directory)) for directory in (parent, *parent.parents) if directory.is_relative_to(layer)):
            return None
    return None


def _opaque(path: str) -> bool:
    try:
        return os.getxattr(path, overlayxattrs.OPAQUE, follow_symlinks=False) == b"y"
    except OSError:
        return False


def _hidden(path: str, upper: Path, layers: Sequence[Path]) -> list[Change]:
    """Entries of the image, hidden by an opaque directory and absent from it."""
    names: set[str] = set()
    for layer in layers:
        try:
            names.update(os.listdir(layer / path.lstrip("/")))
        except (FileNotFoundError, NotADirectoryError):
            continue
    own = set(os.listdir(upper / path.lstrip("/")))
    return [
        Change(path=f"{path}/{name}", kind=DELETED)
        for name in names - own
        if _below(f"{path}/{name}", layers) is not None
    ]
