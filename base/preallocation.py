"""Disk space beyond the end of a file, into which only that file can grow.

A separate file that is deleted when the disk is full would give its space to whichever program fills the disk.
"""

import ctypes
import os
from pathlib import Path
from typing import Final

from base.libc import libc

DISK_SHARE: Final = 1 / 32
"""The most that one file reserves, so that a tiny disk remains usable."""
_KEEP_SIZE: Final = 1
_STAT_BLOCK: Final = 512
_PART_BYTES_MIN: Final = 256 << 10
_FULL_BYTES: Final = 1 << 20


def spare_bytes(file: Path | int) -> int:
    """The size of a file's reserve. 0 if the file is missing."""
    try:
        status = os.stat(file)
    except FileNotFoundError:
        return 0
    return max(status.st_blocks * _STAT_BLOCK - status.st_size, 0)


def release_on_full_disk(path: Path) -> int:
    """Frees the file's reserve if the disk has no room for a new file, and returns its size. The caller must take the
    space again at once. Drops the process's POSIX locks on the file, and nobody may write to it meanwhile."""
    disk, spare = os.statvfs(path), spare_bytes(path)
    if disk.f_bavail * disk.f_frsize >= _FULL_BYTES or spare < _FULL_BYTES:
        return 0
    os.truncate(path, path.stat().st_size)
    return spare


class Preallocation:
    """Blocks. Where the file system cannot preallocate, the file simply has no reserve."""

    def __init__(self, path: Path, reserve_bytes: int) -> None:
        self._descriptor = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
        disk = os.fstatvfs(self._descriptor)
        self._reserve_bytes = min(reserve_bytes, int(DISK_SHARE * disk.f_blocks * disk.f_frsize))

    def refill(self, at_most: int | None = None) -> None:
        """Call after the file has grown. A truncation also frees the reserve, even if the size stays."""
        wanted = self._reserve_bytes if at_most is None else min(self._reserve_bytes, at_most)
        spare = spare_bytes(self._descriptor)
        if spare >= 0.9 * wanted:
            return
        offset = ctypes.c_int64(os.fstat(self._descriptor).st_size)
        # A nearly full disk refuses the whole reserve, but may have a part of it.
        while wanted > max(spare, _PART_BYTES_MIN):
            if libc.fallocate64(self._descriptor, _KEEP_SIZE, offset, ctypes.c_int64(wanted)) == 0:
                return
            wanted //= 2

    def fill_holes(self) -> None:
        """For a file that is mapped into memory, where a write to a hole on a full disk is a SIGBUS."""
        length = os.fstat(self._descriptor).st_size + self._reserve_bytes
        libc.fallocate64(self._descriptor, _KEEP_SIZE, ctypes.c_int64(0), ctypes.c_int64(length))

    def close(self) -> None:
        """This drops the POSIX locks that the process has on the file."""
        os.close(self._descriptor)
