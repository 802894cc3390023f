"""The host directories and files that this node has backed up or restored. A checkout at the same path has files too,
so a restore needs this record to tell whether they are the data. Blocking."""

import fcntl
import hashlib
import os
from pathlib import Path
from typing import Final

from worker.engine.files.descriptors import closing_fd

_FS_IOC_GETVERSION: Final = 0x80087601


class KnownDirectories:
    def __init__(self, cache: Path) -> None:
        self._records = cache / "directories"

    def remember(self, path: Path, time: int, now_at: Path | None = None) -> None:
        """The directory has the data of this time. `now_at`: where it is until it is renamed to `path`."""
        self._records.parent.mkdir(mode=0o700, exist_ok=True)
        self._records.mkdir(exist_ok=True)
        # A record that is torn or lost only makes a restore refuse.
        self._record_of(path).write_text(f"{_identify(now_at or path)} {time}")

    def has_data_of(self, path: Path, time: int) -> bool:
        """Whether this very directory has had the data of that time, or newer data."""
        try:
            identity, recorded = self._record_of(path).read_text().split()
            return identity == _identify(path) and int(recorded) >= time
        except OSError, ValueError:
            return False

    def _record_of(self, path: Path) -> Path:
        return self._records / hashlib.sha256(os.fsencode(path.resolve())).hexdigest()


def _identify(path: Path) -> str:
    """With the inode's generation, because a new directory often gets the number of a removed one."""
    with closing_fd(descriptor := os.open(path, os.O_RDONLY | os.O_NONBLOCK)):
        try:
            generation = fcntl.ioctl(descriptor, _FS_IOC_GETVERSION, bytes(8)).hex()
        except OSError:  # tmpfs and NFS report none
            generation = ""
        return f"{os.fstat(descriptor).st_ino}:{generation}"
