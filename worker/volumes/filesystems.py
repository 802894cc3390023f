"""What copies need to know about a file system."""

import ctypes
import fcntl
import os
import socket
import tempfile
from collections.abc import Iterable
from pathlib import Path

from api.errors import Internal, Unavailable
from base import libc
from base.text import human_size
from worker.engine.files.descriptors import open_descriptor
from worker.engine.files.freespace import reserve
from worker.engine.syscalls import mounts
from worker.volumes import programs
from worker.volumes.checksums.update import FICLONE

IN_MEMORY = (0x01021994, 0x858458F6)
"""tmpfs and ramfs: a write through a mapping may never change the file's ctime."""
TIMES_AT_WRITE = (0xEF53, 0x58465342, 0x9123683E, 0xF2F52010)
"""ext4, XFS, Btrfs and F2FS: the first write to a clean mapped page changes the ctime. Others do that at a flush."""
_SHARED = (0x6969, 0xFF534D42, 0xFE534D42, 0x00C36400, 0x01021997, 0x7461636F, 0x01161970, 0x0BD00BD0)
"""NFS, CIFS, SMB2, Ceph, 9P, OCFS2, GFS2 and Lustre. FUSE may be a local disk, so it counts as one."""
_SHARED_NAMES = ("nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "ocfs2", "gfs2", "lustre")
"""The same, as the mount table names them."""
_REFLINKS_ACROSS_MOUNTS = (5, 18)


def kind_of(path: Path) -> int:
    """`f_type` of statfs(2)."""
    info = (ctypes.c_ulong * 32)()
    libc.check(libc.libc.statfs(os.fsencode(path), info), f"statfs {path}")
    return int(info[0])


def is_shared(path: Path) -> bool:
    """Whether the path is on storage that outlasts this host, and has its own backups. Blocks."""
    return kind_of(path) in _SHARED


def list_shared_mounts() -> list[Path]:
    """The mount points of such storage. It asks no server, so it also answers while one is down."""
    return [Path(entry.point) for entry in mounts.read_mount_table("thread-self") if entry.kind in _SHARED_NAMES]


async def flush(path: Path) -> None:
    """Write the file system of `path` to disk. By a program, which a cancelled caller need not wait for in a thread."""
    code, _, errors = await programs.output(["sync", "--file-system", "--", str(path)])
    if code:
        raise Internal(f"failed to flush the disk of node {socket.gethostname()}: {programs.first_lines(errors)}")


def sync_files(directory: Path, names: Iterable[str]) -> bool:
    """Whether all these files and directories were written to disk. Blocks.

    Not by `sync FILE`: that of the Rust coreutils flushes the whole host, and reports no write error.
    """
    try:
        for name in names:
            with open_descriptor(directory / name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK) as descriptor:
                os.fsync(descriptor)
    except OSError:
        return False
    return True


async def used_bytes(path: Path) -> int:
    """-1 if unknown. By `du`, so that a million files cost the daemon no memory."""
    _, data, _ = await programs.output(["du", "-s", "-B1", "--", str(path)])
    return int(data.split()[0]) if data else -1


def has_reflinks(directory: Path) -> bool:
    """Whether files can share their blocks, also across the bind mounts of a sandbox."""
    release = os.uname().release.replace("-", ".").split(".")
    if (int(release[0]), int(release[1])) < _REFLINKS_ACROSS_MOUNTS:
        return False
    try:
        with tempfile.TemporaryFile(dir=directory) as first, tempfile.TemporaryFile(dir=directory) as second:
            os.write(first.fileno(), b"x")
            fcntl.ioctl(second.fileno(), FICLONE, first.fileno())
    except OSError:
        return False
    return True


def available(directory: Path) -> float:
    """The free bytes beyond the disk's reserve; negative if the reserve is in use."""
    disk = os.statvfs(directory)
    return disk.f_bavail * disk.f_frsize - reserve(disk.f_blocks * disk.f_frsize) if disk.f_blocks else float("inf")


def require_space(directory: Path, needed: int) -> None:
    """Raises Unavailable unless the disk keeps its reserve with `needed` more bytes."""
    if max(needed, 0) > (free := available(directory)):
        raise Unavailable(
            f"not enough disk space on node {socket.gethostname()}: the copy needs {human_size(max(needed, 0))} more, "
            f"and {human_size(int(max(free, 0)))} is available"
        )
