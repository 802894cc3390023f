"""The index of a tree: one entry for each path, in the order of a depth-first walk with sorted names.

Indexes are read as streams and joined by their order, so memory does not grow with the number of files.
"""

from __future__ import annotations

import stat
import struct
import time
from collections.abc import Callable, Iterator
from io import BufferedIOBase

TYPE_CHECKING = False  # importing `typing` would add a third to the start-up time
if TYPE_CHECKING:
    from typing import Any, TypeVar

    T = TypeVar("T")

BLOCK_BYTES = 64 << 10
LARGE_BYTES = 1 << 20
"""From this size on, a file is transferred by blocks. rsync copies smaller ones whole."""
BLOCK = struct.Struct("!Q16s")
"""The number and the checksum of a block. Blocks of zeros are left out, so a hole equals written zeros."""

_HEADER = struct.Struct("!IIIQqIHHHHQ")
_HEARTBEAT, _END = (_HEADER.pack(0, marker, *[0] * 9) for marker in (0, 1))


class Entry:
    """`digest`: the checksum of a regular file, the target of a symbolic link, or the number of a device. It is empty
    for a file that was not read. `link`: the first path of the same inode, if that is not this one. `stamp`: inode and
    ctime, if every later write will change them."""

    __slots__ = ("blocks", "digest", "gid", "link", "mode", "mtime_ns", "path", "size", "stamp", "uid")

    def __init__(self, path: bytes, mode: int, uid: int, gid: int, size: int, mtime_ns: int) -> None:
        self.path, self.mode, self.uid, self.gid, self.size, self.mtime_ns = path, mode, uid, gid, size, mtime_ns
        self.link = self.digest = self.stamp = self.blocks = b""

    @property
    def is_large(self) -> bool:
        return stat.S_ISREG(self.mode) and self.size >= LARGE_BYTES

    def has_content_of(self, other: Entry) -> bool:
        mine, theirs = (stat.S_IFMT(self.mode), self.link, self.size), (stat.S_IFMT(other.mode), other.link, other.size)
        return mine == theirs and self.digest == other.digest

    def has_access_of(self, other: Entry) -> bool:
        return (self.mode, self.uid, self.gid) == (other.mode, other.uid, other.gid)

    def encode(self, *, whole: bool = True) -> bytes:
        """`whole`: with the fields that only this node needs."""
        parts = (self.path, self.link, self.digest, *((self.stamp, self.blocks) if whole else (b"", b"")))
        seconds, nanoseconds = divmod(self.mtime_ns, 1_000_000_000)
        header = _HEADER.pack(self.mode, self.uid, self.gid, self.size, seconds, nanoseconds, *map(len, parts))
        return b"".join((header, *parts))


def read_exactly(file: BufferedIOBase, size: int) -> bytes:
    data = file.read(size)
    if len(data) != size:
        raise EOFError("the other side ended early")
    return data


def read(file: BufferedIOBase | None) -> Iterator[Entry]:
    """Raises EOFError for an index without its end."""
    while file is not None and (header := read_exactly(file, _HEADER.size)) != _END:
        if header == _HEARTBEAT:
            continue
        mode, uid, gid, size, seconds, nanoseconds, path, link, digest, stamp, blocks = _HEADER.unpack(header)
        link += path
        digest += link
        stamp += digest
        data = read_exactly(file, stamp + blocks)
        entry = Entry(data[:path], mode, uid, gid, size, seconds * 1_000_000_000 + nanoseconds)
        entry.link, entry.digest = data[path:link], data[link:digest]
        entry.stamp, entry.blocks = data[digest:stamp], data[stamp:]
        yield entry


def end(file: BufferedIOBase) -> None:
    file.write(_END)
    file.flush()


def heartbeat(file: BufferedIOBase) -> Callable[[], None]:
    """A function to call during long work. Once a second it shows the reader of an index that there is progress."""
    due = time.monotonic() + 1

    def beat() -> None:
        nonlocal due
        if (now := time.monotonic()) > due:
            due = now + 1
            file.write(_HEARTBEAT)
            file.flush()

    return beat


def order(path: bytes) -> bytes:
    """Sorts a directory's content before its next sibling."""
    return path.replace(b"/", b"\0")


def joined(first: Iterator[T], second: Iterator[T], key: Callable[[T], Any]) -> Iterator[tuple[T | None, T | None]]:
    """Pairs the items of two sorted streams that have the same key."""
    one, other = next(first, None), next(second, None)
    while one is not None or other is not None:
        if other is None or (one is not None and key(one) < key(other)):
            yield one, None
            one = next(first, None)
        elif one is None or key(other) < key(one):
            yield None, other
            other = next(second, None)
        else:
            yield one, other
            one, other = next(first, None), next(second, None)


def by_path(first: Iterator[Entry], second: Iterator[Entry]) -> Iterator[tuple[Entry | None, Entry | None]]:
    return joined(first, second, lambda entry: order(entry.path))


class Cursor:
    """Finds entries of an index. Paths must be asked for in the index's order."""

    def __init__(self, entries: Iterator[Entry]) -> None:
        self._entries = entries
        self._next = next(entries, None)

    def find(self, path: bytes) -> Entry | None:
        while (entry := self._next) is not None and (entry.path == path or order(entry.path) < order(path)):
            self._next = next(self._entries, None)
            if entry.path == path:
                return entry
        return None
