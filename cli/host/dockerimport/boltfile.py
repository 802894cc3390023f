"""The key-value files of dockerd and containerd, read without their programs. Pure.

Format: bbolt's, version 2. A file is pages. Two of them are meta pages, and the newer complete one counts. A meta page
names the root of a tree whose leaves hold keys with values, or buckets, each a tree of its own. A small bucket lies in
the value itself.
"""

import struct
from collections.abc import Iterator

import msgspec

from api.errors import InvalidArgument

_MAGIC, _VERSION = 0xED0CDAED, 2
_HEAD = struct.Struct("<QHHI")
"""The head of a page: id, kind, count of elements, number of continuation pages."""
_META = struct.Struct("<IIIIQQQQQQ")
"""Magic, version, page size, flags, root page, its sequence, free list, end, transaction, checksum."""
_BRANCH_ELEMENT = struct.Struct("<IIQ")
"""The key's offset (from the element on), its size, the page below."""
_LEAF_ELEMENT = struct.Struct("<IIII")
"""Flags, where the key begins, sizes of key and value."""
_BUCKET = struct.Struct("<QQ")
"""Root page (0: the page follows here), sequence."""
_BRANCH, _LEAF = 1, 2
_IS_BUCKET = 1
_PAGE_SIZES = (1024, 65536)
_DEPTH_MAX = 32


class Bucket:
    """Keys in order, each with a value or with another bucket.

    Reading a damaged file raises InvalidArgument.
    """

    def __init__(self, file: _File | None = None, offset: bytes = b"") -> None:
        """`offset`: the value naming the bucket. Without a file the bucket is empty."""
        self._file = file
        self._offset = offset

    def items(self) -> Iterator[tuple[bytes, bytes | Bucket]]:
        if self._file is None:
            return
        try:
            root, _ = _BUCKET.unpack_from(self._offset)
            walk = _Walk(self._file)
            elements = (
                walk.read_page(root, _DEPTH_MAX)
                if root
                else walk.read_elements(self._offset[_BUCKET.size :], _DEPTH_MAX)
            )
            for key, value, is_bucket in elements:
                yield key, Bucket(self._file, value) if is_bucket else value
        except struct.error:
            raise InvalidArgument("a page of the file is truncated") from None

    def values(self) -> Iterator[tuple[bytes, bytes]]:
        """Without the buckets inside."""
        return ((key, value) for key, value in self.items() if isinstance(value, bytes))

    def buckets(self) -> Iterator[tuple[bytes, Bucket]]:
        """Without the values inside."""
        return ((key, value) for key, value in self.items() if isinstance(value, Bucket))

    def at(self, *path: bytes) -> Bucket:
        """The bucket at this path; an empty bucket if it is missing."""
        bucket = self
        for name in path:
            bucket = next((value for key, value in bucket.buckets() if key == name), Bucket())
        return bucket


def parse_file(data: bytes) -> Bucket:
    """The whole file. Raises InvalidArgument for a file of another kind."""
    file = _read_newest_state(data)
    return Bucket(file, _BUCKET.pack(file.root, 0))


class _File(msgspec.Struct, frozen=True):
    data: bytes
    page_size: int
    root: int
    transaction: int


class _Walk:
    """A walk through a tree, from left to right."""

    def __init__(self, file: _File) -> None:
        self._file = file
        self._seen: set[int] = set()
        """In a tree, no page comes twice."""

    def read_page(self, number: int, depth: int) -> Iterator[tuple[bytes, bytes, bool]]:
        """(key, value, whether the value is a bucket) of all leaves below a page."""
        data, size = self._file.data, self._file.page_size
        start = number * size
        if not 0 < start < len(data) or number in self._seen:
            raise InvalidArgument(f"the file's tree leads to page {number}, which is missing or used twice")
        self._seen.add(number)
        _, _, _, more = _HEAD.unpack_from(data, start)
        yield from self.read_elements(data[start : start + (more + 1) * size], depth)

    def read_elements(self, page: bytes, depth: int) -> Iterator[tuple[bytes, bytes, bool]]:
        """The same for a page's content."""
        _, kind, count, _ = _HEAD.unpack_from(page)
        if depth == 0 or kind not in (_BRANCH, _LEAF):
            raise InvalidArgument("the file's tree refers to an invalid page")
        for number in range(count):
            if kind == _BRANCH:
                _, _, below = _BRANCH_ELEMENT.unpack_from(page, _HEAD.size + number * _BRANCH_ELEMENT.size)
                yield from self.read_page(below, depth - 1)
                continue
            position = _HEAD.size + number * _LEAF_ELEMENT.size
            flags, offset, key_size, size = _LEAF_ELEMENT.unpack_from(page, position)
            start = position + offset + key_size
            if start + size > len(page):
                raise InvalidArgument("a value in the file extends beyond its page")
            yield page[position + offset : start], page[start : start + size], bool(flags & _IS_BUCKET)


def _read_newest_state(data: bytes) -> _File:
    """The file after its last finished transaction. The offset of the second meta page gives the page size."""
    states = [file for offset in (0, *_meta_page_offsets()) if (file := _parse_meta_page(data, offset)) is not None]
    if not states:
        raise InvalidArgument("the file has no valid meta page")
    return max(states, key=lambda file: file.transaction)


def _meta_page_offsets() -> Iterator[int]:
    size, last = _PAGE_SIZES
    while size <= last:
        yield size
        size *= 2


def _parse_meta_page(data: bytes, offset: int) -> _File | None:
    start = offset + _HEAD.size
    if len(data) < start + _META.size:
        return None
    magic, version, page_size, _, root, _, _, _, transaction, checksum = _META.unpack_from(data, start)
    if (magic, version) != (_MAGIC, _VERSION) or offset not in (0, page_size):
        return None
    if checksum != fnv_hash(data[start : start + _META.size - 8]):
        return None
    return _File(data, page_size, root, transaction)


def fnv_hash(data: bytes) -> int:
    """FNV-1a of 64 bits, the checksum of meta pages."""
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 % (1 << 64)
    return value
