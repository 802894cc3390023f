"""Secrets and configs of a swarm, put into a container without touching a disk.

The files are laid out in a ramfs, which the kernel never swaps out, while the runtime makes the container. From then on
the container's own mounts hold the files: they outlive the daemon, and go with the container's last process. The
container's root has empty files at their paths, so a commit, an export or a copy takes no secret along.
"""

import contextlib
import errno
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from api.errors import Conflict, InvalidArgument
from base import faultpoint
from base.offload import Pool
from base.supervise import to_its_end
from worker.engine.containers.deps import Layout
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.rootfs import archives
from worker.engine.containers.subpaths import remove_mount_point, take_away_all
from worker.engine.idmap import IdMap
from worker.engine.remap import Remap
from worker.engine.runtime.spec import Mount
from worker.engine.syscalls import mounts

DIRECTORY_MODE = 0o700
BUSY_S = 5.0


@dataclass(frozen=True)
class SecretFile:
    target: str
    """Path in the container."""
    data: bytes = field(repr=False)
    uid: int = 0
    gid: int = 0
    mode: int = 0o444
    is_archive: bool = False
    """The data is unpacked, and has its own owners and modes."""


Source = Callable[[str], Awaitable[Sequence[SecretFile]]]
"""The files of a container, by its id. Raises an error kind if the files are unavailable."""


async def no_secret_files(container_id: str) -> Sequence[SecretFile]:
    """The source of an engine without a swarm."""
    raise Conflict(
        f"container {container_id} can't start: its secrets and configs belong to a swarm that this node has left"
    )


class SecretMounts:
    """One per engine."""

    def __init__(self, layout: Layout, disk: Pool, remap_of: Callable[[ContainerRecord], Remap]) -> None:
        self._layout = layout
        self._disk = disk
        self._remap_of = remap_of
        self.source: Source = no_secret_files

    @contextlib.asynccontextmanager
    async def provide_mounts(self, record: ContainerRecord, programs: Mapping[str, Path]) -> AsyncIterator[list[Mount]]:
        """The files of a container as mounts, for the length of a block.

        `programs`: of the host, by their targets. The container gets copies, which no remount can make writable.
        """
        files = []
        for target, program in programs.items():
            files.append(SecretFile(target, await self._disk.run(program.read_bytes), mode=0o755))
        if record.secret_paths:
            files += await self.source(record.id)
        if not files:
            yield []
            return
        path = self._layout.secrets / record.id
        try:
            yield await to_its_end(self._disk.run(_lay_out, path, files, self._remap_of(record).ids))
        finally:
            await to_its_end(self._disk.run(remove_mount_point, path))

    async def sweep(self) -> None:
        """Take away the leftovers of a crash."""
        await self._disk.run(take_away_all, self._layout.secrets)


def _lay_out(directory: Path, files: Sequence[SecretFile], ids: IdMap) -> list[Mount]:
    remove_mount_point(directory)
    directory.mkdir(mode=DIRECTORY_MODE, parents=True)
    mounts.mount("ramfs", directory, "ramfs", mounts.MS_NOSUID | mounts.MS_NODEV, f"mode={DIRECTORY_MODE:o}")
    laid_out = []
    for number, file in enumerate(files):
        path = (_unpack_secret_archive if file.is_archive else _write_secret_file)(directory / str(number), file, ids)
        laid_out.append(Mount(file.target, str(path), "bind", ("bind", "ro", "rprivate")))
    _make_read_only(directory)
    faultpoint.reach("files.handed")
    return laid_out


def _make_read_only(directory: Path) -> None:
    """A child that another thread has just forked keeps our files open for writing, until it runs its program."""
    flags = mounts.MS_REMOUNT | mounts.MS_RDONLY | mounts.MS_NOSUID | mounts.MS_NODEV
    deadline = time.monotonic() + BUSY_S
    while True:
        try:
            mounts.mount("ramfs", directory, None, flags)
            return
        except OSError as error:
            if error.errno != errno.EBUSY or time.monotonic() > deadline:
                raise
        time.sleep(0.01)


def _write_secret_file(path: Path, file: SecretFile, ids: IdMap) -> Path:
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    with os.fdopen(fd, "wb") as opened:
        opened.write(file.data)
        os.fchown(fd, *ids.to_host_ids(file.uid, file.gid))
        os.fchmod(fd, file.mode)
    return path


def _unpack_secret_archive(path: Path, file: SecretFile, ids: IdMap) -> Path:
    try:
        return archives.unpack(file.data, path, ids)
    except InvalidArgument as error:
        raise InvalidArgument(
            f"cannot mount a secret or config as the directory {file.target}: {error.message}"
        ) from None
