"""The high-water mark of a log: its number of transactions, in a small file beside it. It reveals a log that was rolled
back.

Such a member has forgotten acknowledged votes and entries, and must not count as the same member again. The mark is
written after each transaction and is not synced, so it costs a system call. After a power loss the mark may lag behind
the log, never lead: a smaller step back is not noticed, nor is a mark that went back with its log. The leader
reveals that (raft/core/follower.py).
"""

import os
import struct
from contextlib import closing, suppress
from hashlib import blake2b
from pathlib import Path
from typing import NamedTuple

SUFFIX = "-mark"
_FIELDS = struct.Struct("<QQQQ")
_SUM_BYTES = 8


class HighWaterMark(NamedTuple):
    """The mark of a member's log."""

    raft_id: int
    writes: int
    """The number of transactions that were written to the log."""
    term: int
    commit: int


class HighWaterFile:
    """`raft.db-mark`."""

    def __init__(self, log: Path) -> None:
        self._path = log.with_name(log.name + SUFFIX)
        self._file: int | None = None

    def read(self) -> HighWaterMark | None:
        """None for a missing mark, or half a mark after a power loss."""
        try:
            content = self._path.read_bytes()
        except FileNotFoundError:
            return None
        fields, checksum = content[: _FIELDS.size], content[_FIELDS.size :]
        if len(fields) != _FIELDS.size or checksum != _checksum(fields):
            return None
        return HighWaterMark(*_FIELDS.unpack(fields))

    def write(self, mark: HighWaterMark) -> None:
        """Ignores errors, so that the log's transaction still succeeds. The mark then lags behind, and a rollback of
        the log to a point after the mark is not detected."""
        fields = _FIELDS.pack(*mark)
        with suppress(OSError):
            if self._file is None:
                self._file = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
            os.pwrite(self._file, fields + _checksum(fields), 0)

    def close(self) -> None:
        if self._file is not None:
            os.close(self._file)
            self._file = None


def mark_as_rolled_back(log: Path) -> None:
    """Make the log count as older than it was, also after a restart: the mark names no member."""
    with closing(HighWaterFile(log)) as file:
        file.write(HighWaterMark(raft_id=0, writes=0, term=0, commit=0))


def _checksum(fields: bytes) -> bytes:
    return blake2b(fields, digest_size=_SUM_BYTES).digest()
