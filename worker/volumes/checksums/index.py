"""The index of a tree: one entry for each path, in the order of a depth-first walk with sorted names.

Indexes are read as streams and joined by their order, so memory does not grow with the number of files.
"""

import stat
import struct
import time
from collections.abc import Callable, Iterator
from io import BufferedIOBase
from typing import Any

BLOCK_BYTES = 64 << 10
LARGE_BYTES = 1 << 20
"""From this size on, a file is transferred by blocks. rsync copies smaller ones whole."""
BLOCK = struct.Struct("!Q16s")
"""The number and the checksum of a block. Blocks of zeros are left out, so a hole equals written zeros."""

_HEADER = struct.Struct("!IIIQqIHHHHQ")
_HEARTBEAT, _END = (_HEADER.pack(0, marker, *[0] * 9) for marker in (0, 1))
_LENGTHS = struct.Struct("!32xHHHHQ")
"""The end of the header: the lengths of path, link, digest, xattrs and blocks."""

Stamp = tuple[int, ...]
"""What `lstat` says about a file. Empty unless every later write will change it."""
Row = tuple[bytes, bytes, Stamp, bytes, bytes]
"""An entry that is not decoded: path, record, stamp, blocks, and the blocks again with a fast hash in place of their
checksum. Most entries are only compared and passed on. Only the record and the blocks leave the node."""


class Entry:
    """`digest`: the checksum of a regular file, the target of a symbolic link, or the number of a device. It is empty
    for a file that was not read. `link`: the first path of the same inode, if that is not this one. `xattrs`: the
    checksum of extended attributes and ACLs. Release 0.4.0 ignores it and sends none, so all of its entries differ."""

    __slots__ = ("blocks", "digest", "gid", "link", "mode", "mtime_ns", "path", "size", "uid", "xattrs")

    def __init__(self, path: bytes, mode: int, uid: int, gid: int, size: int, mtime_ns: int) -> None:
        self.path, self.mode, self.uid, self.gid, self.size, self.mtime_ns = path, mode, uid, gid, size, mtime_ns
        self.link = self.digest = self.xattrs = self.blocks = b""

    @property
    def is_large(self) -> bool:
        return stat.S_ISREG(self.mode) and self.size >= LARGE_BYTES

    def has_content_of(self, other: Entry) -> bool:
        mine, theirs = (stat.S_IFMT(self.mode), self.link, self.size), (stat.S_IFMT(other.mode), other.link, other.size)
        return mine == theirs and self.digest == other.digest

    def has_access_of(self, other: Entry) -> bool:
        return (self.mode, self.uid, self.gid) == (other.mode, other.uid, other.gid)

    def record(self, blocks: bytes = b"") -> bytes:
        """As it is sent to the other node. Only a request has `blocks`."""
        parts = (self.path, self.link, self.digest, self.xattrs, blocks)
        seconds, nanoseconds = divmod(self.mtime_ns, 1_000_000_000)
        header = _HEADER.pack(self.mode, self.uid, self.gid, self.size, seconds, nanoseconds, *map(len, parts))
        return b"".join((header, *parts))


def decode(row: Row) -> Entry:
    path, record, _, blocks, _ = row
    mode, uid, gid, size, seconds, nanoseconds, _, link, digest, _, _ = _HEADER.unpack_from(record)
    entry = Entry(path, mode, uid, gid, size, seconds * 1_000_000_000 + nanoseconds)
    link_at = _HEADER.size + len(path)
    digest_at = link_at + link
    xattrs_at = digest_at + digest
    entry.link, entry.digest = record[link_at:digest_at], record[digest_at:xattrs_at]
    entry.xattrs, entry.blocks = record[xattrs_at:], blocks
    return entry


def has_link(record: bytes) -> bool:
    return bool(_LENGTHS.unpack_from(record)[1])


def read_exactly(file: BufferedIOBase, size: int) -> bytes:
    data = file.read(size)
    if len(data) != size:
        raise EOFError("the other side ended early")
    return data


def read(file: BufferedIOBase) -> Iterator[Row]:
    """The other node's records. Raises EOFError for an index without its end."""
    while (header := read_exactly(file, _HEADER.size)) != _END:
        if header != _HEARTBEAT:
            path, link, digest, xattrs, blocks = _LENGTHS.unpack(header)
            data = read_exactly(file, path + link + digest + xattrs)
            yield data[:path], header + data, (), read_exactly(file, blocks) if blocks else b"", b""


def write_end_marker(file: BufferedIOBase) -> None:
    file.write(_END)
    file.flush()


def make_heartbeat(file: BufferedIOBase) -> Callable[[], None]:
    """A function to call during long work. Once a second it shows the reader of an index that there is progress."""
    due = time.monotonic() + 1

    def beat() -> None:
        nonlocal due
        if (now := time.monotonic()) > due:
            due = now + 1
            file.write(_HEARTBEAT)
            file.flush()

    return beat


def sort_key(path: bytes) -> bytes:
    """Sorts a directory's content before its next sibling."""
    return path.replace(b"/", b"\0")


def join_sorted[T](
    first: Iterator[T], second: Iterator[T], key: Callable[[T], Any]
) -> Iterator[tuple[T | None, T | None]]:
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


class Cursor:
    """Finds rows of an index. Paths must be asked for in the index's order."""

    def __init__(self, rows: Iterator[Row]) -> None:
        self._rows = rows
        self._next = next(rows, None)

    def find(self, path: bytes) -> Row | None:
        while (row := self._next) is not None and (row[0] == path or sort_key(row[0]) < sort_key(path)):
            self._next = next(self._rows, None)
            if row[0] == path:
                return row
        return None
