"""Images and parts of volumes (`VolumeOptions.Subpath`), mounted for the runtime.

The runtime takes paths, and looks them up when it mounts. Other containers write to the volume meanwhile, and could put
a link to the host's files in the place of a directory. So the part is opened beneath the volume's root, and the opened
directory itself is mounted at a path that only the engine can change.
"""

import contextlib
import errno
import os
import posixpath
import stat
from collections.abc import AsyncIterator, Sequence
from functools import partial
from pathlib import Path

from api.errors import InvalidArgument, NotFound
from base.ids import hex_id
from base.offload import Pool
from base.supervise import to_its_end
from worker.engine.files import pathcalls
from worker.engine.files.descriptors import closing_fd
from worker.engine.files.openat2 import open_beneath
from worker.engine.remap import Remap
from worker.engine.syscalls import mounts


class Subpaths:
    def __init__(self, directory: Path, empty: Path, disk: Pool) -> None:
        """
        Args:
            directory: a directory of the engine's own, below its exec root.
            empty: a directory without files, below the data root.
        """
        self._directory = directory
        self._empty = empty
        self._disk = disk

    @contextlib.asynccontextmanager
    async def mount_subpath(self, whole: Path, subpath: str) -> AsyncIterator[Path]:
        """The part of `whole`, for the length of a block; without a subpath, `whole` itself. Containers keep what they
        have mounted. Raises NotFound for a missing part, and InvalidArgument for a path that leads out."""
        if not subpath:
            yield whole
            return
        path = self._directory / hex_id()
        try:
            await pathcalls.run(
                whole, partial(_mount_subpath, whole, subpath, path), undo=lambda _: remove_mount_point(path)
            )
            yield path
        finally:
            await to_its_end(self._disk.run(remove_mount_point, path))

    @contextlib.asynccontextmanager
    async def mount_image(self, layers: Sequence[Path], remap: Remap) -> AsyncIterator[Path]:
        """An image's files, read-only, for the length of a block. Containers keep what they have mounted."""
        path = self._directory / hex_id()
        try:
            await to_its_end(self._disk.run(_mount_image, layers, self._empty, path, remap))
            yield path
        finally:
            await to_its_end(self._disk.run(remove_mount_point, path))

    async def sweep(self) -> None:
        """Take away the leftovers of a crash."""
        await self._disk.run(take_away_all, self._directory)


def create_subpath(whole: Path, subpath: str) -> None:
    """Creates the missing directories, with the owner of the volume's root, which differs under `userns-remap`.

    It follows no link, because containers write to the volume meanwhile. The mount reports what is in the way.
    """
    flags = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
    with contextlib.ExitStack() as stack:
        parent = stack.enter_context(closing_fd(os.open(whole, flags)))
        owner = os.fstat(parent)
        for name in posixpath.normpath(subpath).split("/"):
            try:
                os.mkdir(name, dir_fd=parent)
                is_new = True
            except FileExistsError:
                is_new = False
            try:
                parent = stack.enter_context(closing_fd(os.open(name, flags | os.O_NOFOLLOW, dir_fd=parent)))
            except NotADirectoryError:
                return
            if is_new:
                os.fchown(parent, owner.st_uid, owner.st_gid)
                os.fchmod(parent, 0o755)


def _mount_subpath(whole: Path, subpath: str, mountpoint: Path) -> None:
    mountpoint.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    root = os.open(whole, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        part = open_beneath(root, posixpath.normpath(subpath), os.O_PATH)
    except OSError as error:
        if error.errno == errno.EXDEV:
            raise InvalidArgument(
                f"path concatenation escapes the base directory, base: {whole}, subpath: {subpath}"
            ) from None
        path = whole / posixpath.normpath(subpath)
        raise NotFound(f"cannot access path {path}: lstat {path}: {os.strerror(error.errno or 0).lower()}") from None
    finally:
        os.close(root)
    try:
        if stat.S_ISDIR(os.fstat(part).st_mode):
            mountpoint.mkdir(mode=0o700)
        else:
            mountpoint.touch(mode=0o600)
        mounts.bind(Path(f"/proc/thread-self/fd/{part}"), mountpoint, recursive=False)
    finally:
        os.close(part)


def _mount_image(layers: Sequence[Path], empty: Path, path: Path, remap: Remap) -> None:
    path.mkdir(mode=0o700, parents=True)
    empty.mkdir(mode=0o755, exist_ok=True)
    remap.readonly_overlay([empty, *layers], path)  # the kernel wants two layers or more


def remove_mount_point(path: Path) -> None:
    """Unmount and remove a mount point. Idempotent. Containers keep their bound files."""
    while mounts.umount(path):
        pass
    with contextlib.suppress(FileNotFoundError):
        if path.is_dir():
            path.rmdir()
        else:
            path.unlink()


def take_away_all(directory: Path) -> None:
    with contextlib.suppress(FileNotFoundError):
        for name in os.listdir(directory):
            remove_mount_point(directory / name)
