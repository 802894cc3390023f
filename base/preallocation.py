"""Disk space beyond the end of a file, into which only that file can grow.

A separate file that is deleted when the disk is full would give its space to whichever program fills the disk.
"""

from __future__ import annotations

import ctypes
import os
from pathlib import Path
from typing import Final

from base.libc import libc

DISK_SHARE: Final = 1 / 32
"""The most that one file reserves, so that a tiny disk remains usable."""
_KEEP_SIZE: Final = 1
_STAT_BLOCK: Final = 512


class Preallocation:
    """Blocks. Where the file system cannot preallocate, the file simply has no reserve."""

    def __init__(self, path: Path, reserve_bytes: int) -> None:
        self._descriptor = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
        disk = os.fstatvfs(self._descriptor)
        self._reserve_bytes = min(reserve_bytes, int(DISK_SHARE * disk.f_blocks * disk.f_frsize))

    def refill(self) -> None:
        """Call after the file has grown. A truncation also frees the reserve, even if the size stays."""
        status = os.fstat(self._descriptor)
        spare_bytes = status.st_blocks * _STAT_BLOCK - status.st_size
        if spare_bytes < 0.9 * self._reserve_bytes:
            offset, length = ctypes.c_int64(status.st_size), ctypes.c_int64(self._reserve_bytes)
            libc.fallocate64(self._descriptor, _KEEP_SIZE, offset, length)  # fails on a full disk

    def close(self) -> None:
        """This drops the POSIX locks that the process has on the file."""
        os.close(self._descriptor)
