"""The names of a Raft log's files. Imports nothing heavy, so that `shoal doctor` can use it."""

from pathlib import Path

from raft.storage.highwater import SUFFIX as MARK

LOG_FILE = "raft.db"
CERTIFICATES = "certificates"
"""The directory beside the log that has its keys."""
PARTS = ("", "-wal", "-shm", MARK)
"""The log's files: their names after `raft.db`."""
KEYS, LOCK = ".keys", ".lock"
"""Further files of a log that was set aside (manager/cluster/logarchive.py)."""
ASIDE_PATTERN = f"{LOG_FILE}.unused-*"


def logs_set_aside(directory: Path) -> list[Path]:
    """The logs that were set aside in a directory, oldest first."""
    others = (*PARTS[1:], KEYS, LOCK)
    return sorted(path for path in directory.glob(ASIDE_PATTERN) if not path.name.endswith(others))
