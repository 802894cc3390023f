"""Reads Docker's json-file logs, rotated files included, also while the process writes.

A reader keeps its present file open and knows the file by its inode. After a rotation by the monitor, the reader
finishes this file and goes through the newer files, so no line is missed or repeated. Files are read in bounded pieces
in a thread; a damaged line (after a power loss) is passed over.
"""

import os
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec

from worker.engine.logs.entries import LogLine, Selection, parse_all, parse_entry

CHUNK = 256 * 1024
MAX_LINE = 1024 * 1024
"""Longer than any entry the monitor writes (16 KiB of text, escaped): more is damage."""
MARK_BYTES = 256
END_AFTER_MISSING = 3


class Cursor(msgspec.Struct, frozen=True):
    """A position between two entries, valid beyond the life of the reading process."""

    inode: int
    offset: int
    mark: int
    """A checksum of the file's beginning: after a file's removal, its inode number is used again."""


class LogReader:
    """Walks from the oldest rotated file to the present file and on. Not for two threads at once."""

    def __init__(self, path: Path, end: tuple[int, int] | None = None, pace: int = 0) -> None:
        """`end`: (inode, size) of the last file to read, and the number of its bytes."""
        self._path = path
        self._end = end
        self._pace = pace or CHUNK
        self._fd = -1
        self._rest = b""

    def read(self) -> list[LogLine]:
        """The next entries, at most about `pace` bytes; empty at the present end."""
        while True:
            if self._fd < 0 and not self._open_first():
                return []
            data = os.read(self._fd, self._allowed_bytes())
            if data:
                if lines := self._parse_complete_lines(data):
                    return lines
            elif self._is_in_last_file() or not self._open_next():
                return []

    def _is_in_last_file(self) -> bool:
        """Whether the reader is in the last wanted file."""
        return self._end is not None and os.fstat(self._fd).st_ino == self._end[0]

    def _allowed_bytes(self) -> int:
        """How many bytes the next piece may have."""
        if self._end is None or not self._is_in_last_file():
            return self._pace
        return max(0, min(self._pace, self._end[1] - os.lseek(self._fd, 0, os.SEEK_CUR)))

    def cursor(self) -> Cursor | None:
        """The place after the last entry from `read`; None before the first file."""
        if self._fd < 0:
            return None
        offset = os.lseek(self._fd, 0, os.SEEK_CUR) - len(self._rest)
        return Cursor(os.fstat(self._fd).st_ino, offset, _checksum_file_start(self._fd, offset))

    def resume(self, cursor: Cursor) -> bool:
        """Go on at a cursor; False if its file has been rotated away: `read` then begins with the oldest file."""
        for path, inode in self._list_newer_files(held=None):
            if inode == cursor.inode and self._open(path, inode):
                if (
                    os.fstat(self._fd).st_size >= cursor.offset
                    and _checksum_file_start(self._fd, cursor.offset) == cursor.mark
                ):
                    os.lseek(self._fd, cursor.offset, os.SEEK_SET)
                    return True
                self.close()
        return False

    def to_last(self, select: Selection) -> None:
        """Go to the beginning of the last `select.tail` selected entries: `read` goes on from there. The entries are
        counted from the end, and not held meanwhile, however many they are."""
        while files := self._list_newer_files(held=None):
            position = _begin_of_last(files, select)
            if position is not None and self._open(position.path, position.inode):
                os.lseek(self._fd, position.offset, os.SEEK_SET)
                return
            # A rotation moved a file between looking and opening: look again.

    def to_time(self, since_ns: int) -> None:
        """Skip most entries before this time, by bisection. As `to_last`, this takes the entries to be in the order of
        their times."""
        files = self._list_newer_files(held=None)
        while files and self._end is not None and files[0][1] != self._end[0]:
            del files[0]  # newer than the last wanted file
        for path, inode in files:
            if not self._open(path, inode):
                break  # a rotation has moved it
            first = _entry_after(self._fd, 0)
            if first is not None and first[1] < since_ns:
                os.lseek(self._fd, _find_offset_before(self._fd, since_ns), os.SEEK_SET)
                return
        self.close()  # `read` begins with the oldest file

    def _parse_complete_lines(self, data: bytes) -> list[LogLine]:
        whole, newline, rest = data.rpartition(b"\n")
        if not newline:
            self._rest += data
        else:
            whole, self._rest = self._rest + whole, rest
        if len(self._rest) > MAX_LINE:
            self._rest = b""
        return parse_all(whole) if newline else []

    def _open_first(self) -> bool:
        """The oldest file there is."""
        while files := self._list_newer_files(held=None):
            if self._end is not None and self._end[0] not in (inode for _, inode in files):
                return False  # all wanted files have been rotated away
            if self._open(*files[-1]):
                return True
        return False

    def _open_next(self) -> bool:
        """At the end of the held file: go to the next newer file, if there is any."""
        held = os.fstat(self._fd)
        while newer := self._list_newer_files(held=held.st_ino):
            # Written between our last read and the rotation: the held file is complete now.
            if os.fstat(self._fd).st_size > os.lseek(self._fd, 0, os.SEEK_CUR):
                return True
            # Another rotation may come between looking and opening: then look again.
            if self._open(*newer[-1]):
                return True
        return False

    def _list_newer_files(self, held: int | None) -> list[tuple[Path, int]]:
        """The files newer than inode `held`, newest first, with their inodes.

        A rotation renames from the oldest on, each to a higher number: looking from the lowest number up may meet a
        file twice, never miss a file. During a rotation a number is missing: only several missing numbers mean the end.
        """
        files: dict[int, Path] = {}
        missing = number = 0
        while missing < END_AFTER_MISSING:
            path = self._path.with_name(f"{self._path.name}.{number}") if number else self._path
            number += 1
            try:
                inode = os.stat(path).st_ino
            except OSError:
                missing += 1
                continue
            missing = 0
            if inode == held:
                break
            files.setdefault(inode, path)
        return [(path, inode) for inode, path in files.items()]

    def _open(self, path: Path, inode: int) -> bool:
        """Hold `path` from now on; False if `path` no longer has this inode."""
        fd = _open_if_same_inode(path, inode)
        if fd < 0:
            return False
        self.close()
        self._fd = fd
        self._rest = b""
        return True

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


def _open_if_same_inode(path: Path, inode: int) -> int:
    """A descriptor of `path`; -1 if `path` no longer has this inode."""
    try:
        fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return -1
    if os.fstat(fd).st_ino != inode:
        os.close(fd)
        return -1
    return fd


def _checksum_file_start(fd: int, offset: int) -> int:
    return zlib.crc32(os.pread(fd, min(offset, MARK_BYTES), 0))


def _entry_after(fd: int, offset: int) -> tuple[int, int] | None:
    """The offset and time of an entry soon after `offset`; None if there is only damage, or the file's end."""
    pieces = os.pread(fd, CHUNK, offset).split(b"\n")[:-1]
    for number, piece in enumerate(pieces):
        if (number or not offset) and (line := parse_entry(piece)) is not None:
            return offset, line.time_ns
        offset += len(piece) + 1
    return None


def _find_offset_before(fd: int, since_ns: int) -> int:
    """The offset of an entry shortly before this time; the file's first entry is before it."""
    low, high = 0, os.fstat(fd).st_size
    while high - low > CHUNK:
        middle = (low + high) // 2
        entry = _entry_after(fd, middle)
        if entry is not None and entry[1] < since_ns:
            low = entry[0]
        else:
            high = middle
    return low


class _Position(NamedTuple):
    path: Path
    inode: int
    offset: int


def _begin_of_last(files: list[tuple[Path, int]], select: Selection) -> _Position | None:
    """The beginning of the last `select.tail` selected entries; None if a file was moved meanwhile. `files`: newest
    first."""
    position: _Position | None = None
    lines_seen = 0
    for path, inode in files:
        fd = _open_if_same_inode(path, inode)
        if fd < 0:
            return None if path.exists() else position  # the oldest fell away
        try:
            for offset, piece in _read_backwards(fd, os.fstat(fd).st_size):
                if position is None:  # the newest file's end, or an incomplete line
                    position = _Position(path, inode, offset)
                    continue
                if lines_seen >= select.tail:
                    return position
                line = parse_entry(piece) if piece else None
                if line is None:
                    continue
                if line.time_ns < select.since_ns:
                    return position
                if select.has(line):
                    lines_seen += 1
                    position = _Position(path, inode, offset)
        finally:
            os.close(fd)
    return position


def _read_backwards(fd: int, end: int) -> Iterator[tuple[int, bytes]]:
    """The lines before `end` with their offsets, last first. The very first piece is the text after the last
    newline."""
    rest = b""
    while end > 0:
        start = max(0, end - CHUNK)
        text = os.pread(fd, end - start, start) + rest
        at = start + len(text)
        rest, *pieces = text.split(b"\n")
        for piece in reversed(pieces):
            at -= len(piece)
            yield at, piece
            at -= 1
        if len(rest) > MAX_LINE:
            rest = b""
        end = start
    yield 0, rest
