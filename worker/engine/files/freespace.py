"""Free disk space for what comes from outside: layers, archives and build contexts may not take the last of it.

Containers, records and logs need that last part. A small archive can hold files of any size, so the sizes in its
headers are compared with the free space before a byte is written.
"""

import errno
import os
from pathlib import Path

RESERVE_SHARE = 100
"""One part of so many stays free, ..."""
RESERVE_MAX = 1 << 30
"""... and never more than this."""
STEP = 64 << 20
"""The disk is looked at again after so many bytes, because others write to it, too."""
_ENTRY = 4096
"""The least that a file takes."""


class WouldFill(OSError):
    """`base.diskerrors.describe` writes its message."""

    def __init__(self, needed: int) -> None:
        super().__init__(errno.ENOSPC, os.strerror(errno.ENOSPC))
        self.needed = needed


def reserve(size: int) -> int:
    """How much of a disk of this size stays free."""
    return min(size // RESERVE_SHARE, RESERVE_MAX)


class FreeSpace:
    """The free space on the disk of a directory or an open file, for one writer."""

    def __init__(self, path: Path | int) -> None:
        self._target = path
        self._left = 0

    def reserve(self, size: int) -> None:
        """Call before writing a file of this size. Raises WouldFill."""
        self._left -= size + _ENTRY
        if self._left >= 0:
            return
        disk = os.statvfs(self._target)
        free = disk.f_bavail * disk.f_frsize - reserve(disk.f_blocks * disk.f_frsize)
        if disk.f_blocks and size + _ENTRY > free:  # some file systems don't know their size
            raise WouldFill(size)
        self._left = max(0, min(free - size - _ENTRY, STEP))
