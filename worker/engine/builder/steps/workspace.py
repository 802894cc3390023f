"""Working directories of builds: contexts, and temporary roots. Blocking, except where noted.

Invariant: everything is below one directory, which is emptied at start. Mounts that a crash has left are unmounted
before.
"""

import contextlib
import secrets
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

import msgspec

from api.errors import Internal
from base.offload import Pool
from worker.engine.builder.steps.staging import Staging
from worker.engine.files.tree import remove_tree
from worker.engine.remap import NOT_REMAPPED, Remap
from worker.engine.syscalls import mounts


class MountedRoot(msgspec.Struct, frozen=True):
    """A writable root made of layers, with its upper directory."""

    merged: Path
    upper: Path
    aside: Staging
    """For new entries."""


class Workspace:
    """The working directories of all builds."""

    def __init__(self, root: Path, disk: Pool) -> None:
        self._root = root
        self._disk = disk
        self.borrowing: set[str] = set()
        """Chain ids of layers with hard links to files of a client's directory. Such directories are removed when the
        daemon ends, so this set need not be stored."""

    async def start_up(self) -> None:
        await self._disk.run(self._prepare_directory)

    def _prepare_directory(self) -> None:
        if self._root.exists():
            for directory in self._root.iterdir():
                self._remove(directory)
        self._root.mkdir(mode=0o700, parents=True, exist_ok=True)

    def _remove(self, directory: Path) -> None:
        mounts.umount(directory / "merged")
        remove_tree(directory)

    @contextlib.asynccontextmanager
    async def directory(self) -> AsyncIterator[Path]:
        """An empty directory for the length of a block."""
        directory = self._root / secrets.token_hex(8)
        await self._disk.run(directory.mkdir, 0o700)
        try:
            yield directory
        finally:
            await self._disk.clean_up(self._remove, directory)

    @contextlib.asynccontextmanager
    async def memory(self) -> AsyncIterator[Path]:
        """Provide an empty directory in memory for the time of a `with` block. Programs in it can run: a heredoc may be
        a script."""
        async with self.directory() as directory:
            path = directory / "merged"
            await self._disk.run(path.mkdir, 0o700)
            await self._disk.run(mounts.mount_tmpfs, path, "mode=0700", mounts.MS_NOSUID | mounts.MS_NODEV)
            yield path

    async def unmount(self, root: MountedRoot) -> bool:
        """Unmount a root early, so that `root.upper` is a plain directory with all changes. Returns False if the mount
        is still in use."""
        return await self._disk.run(_unmount_root, root)

    @contextlib.asynccontextmanager
    async def writable_root(self, layers: Sequence[Path], remap: Remap = NOT_REMAPPED) -> AsyncIterator[MountedRoot]:
        """Provide a writable root over `layers` (lowest first) for the time of a `with` block. `remap`: for a root that
        a container uses."""
        async with self.directory() as directory:
            yield await self._disk.run(_mount_root, directory, list(layers), remap)


def _mount_root(directory: Path, layers: list[Path], remap: Remap) -> MountedRoot:
    root = MountedRoot(directory / "merged", directory / "upper", Staging(directory / "aside"))
    empty, work = directory / "empty", directory / "work"
    for path in (root.merged, root.upper, root.aside.directory, work, empty):
        path.mkdir()
    for path in (root.upper, empty):
        path.chmod(0o755)
    try:
        remap.mount_overlay(layers or [empty], root.upper, work, root.merged)
    except OSError as error:
        raise Internal(f"error creating overlay mount to {root.merged}: {error}") from error
    return root


def _unmount_root(root: MountedRoot) -> bool:
    try:
        ended = mounts.umount(root.merged, lazy=False)
    except OSError:
        ended = False
    if root.aside.used:
        if not ended:
            # a program that is just starting may still hold the mount, but does not use its files
            mounts.umount(root.merged)
        root.aside.move_in(root.upper)
    return ended
