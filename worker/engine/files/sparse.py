"""Sparse files in PAX archives, in the formats 0.1 and 1.0. Source: GNU tar manual, "Storing Sparse Files".

Such a member has only the regions with data, and a map of their offsets. The holes between them are read as zeros.
"""

from collections import deque
from collections.abc import Callable, Mapping
from typing import Final

from api.errors import InvalidArgument
from worker.engine.files import limits

PREFIX: Final = "GNU.sparse."
NAME: Final = "GNU.sparse.name"
"""The record with the file's own name. The header has another, for programs that do not know the format."""
_BLOCK: Final = 512
_DIGITS_MAX: Final = 20

Read = Callable[[int], bytes]


class SparseFile:
    """The expanded content of one member."""

    def __init__(self, name: str, records: Mapping[str, bytes], read_stored: Read, stored_size: int) -> None:
        """Read the member's map. Raises InvalidArgument for one that does not fit the member.

        `read_stored` returns up to as many bytes of the member in the archive, which has `stored_size` in all.
        """
        self._name = name
        self._read_stored = read_stored
        self._stored_size = stored_size
        self.size = self._parse_number(records.get("GNU.sparse.realsize", records.get("GNU.sparse.size", b"")))
        if (records.get("GNU.sparse.major"), records.get("GNU.sparse.minor")) == (b"1", b"0"):
            words = self._read_map()
        elif "GNU.sparse.map" in records:
            words = records["GNU.sparse.map"].split(b",")
        else:
            raise self._invalid_header_error("has an unsupported format")
        self._regions = self._parse_regions(words)
        self.hole_bytes = self.size - self._stored_size
        self._position = 0

    def read(self, size: int) -> bytes:
        """Return up to `size` bytes, and b"" at the end of the file."""
        region = self._regions[0] if self._regions else range(self.size, self.size)
        if self._position in region:
            data = self._read_stored(min(size, region.stop - self._position))
            if self._position + len(data) == region.stop:
                self._regions.popleft()
        else:
            data = bytes(min(size, region.start - self._position))
        self._position += len(data)
        return data

    def _read_map(self) -> list[bytes]:
        """Read the blocks before the data: a line with the number of regions, and two lines for each region."""
        text = bytearray(self._read_block())
        line_count = 1 + 2 * self._parse_number(bytes(text.partition(b"\n")[0]))
        lines_read = text.count(b"\n")
        while lines_read < line_count:
            if len(text) >= limits.PAX_MAX:
                raise self._invalid_header_error(f"has a map of more than {limits.PAX_MAX} bytes")
            block = self._read_block()
            lines_read += block.count(b"\n")
            text += block
        return bytes(text).split(b"\n")[1:line_count]

    def _read_block(self) -> bytes:
        if self._stored_size < _BLOCK:
            raise self._invalid_header_error("ends within its map")
        self._stored_size -= _BLOCK
        block = b""
        while len(block) < _BLOCK:
            block += self._read_stored(_BLOCK - len(block))
        return block

    def _parse_regions(self, words: list[bytes]) -> deque[range]:
        numbers = [self._parse_number(word) for word in words]
        if len(numbers) % 2:
            raise self._invalid_header_error("has a region without a length")
        regions: deque[range] = deque()
        end = 0
        for offset, length in zip(numbers[::2], numbers[1::2], strict=True):
            if offset < end or offset + length > self.size:
                raise self._invalid_header_error("has regions that overlap, or lie beyond its end")
            end = offset + length
            if length:
                regions.append(range(offset, end))
        if sum(numbers[1::2]) != self._stored_size:
            raise self._invalid_header_error("has a map that does not match its data")
        return regions

    def _parse_number(self, word: bytes) -> int:
        if not word.isdigit() or len(word) > _DIGITS_MAX:
            raise self._invalid_header_error("has a size or offset that is not a number")
        return int(word)

    def _invalid_header_error(self, reason: str) -> InvalidArgument:
        return InvalidArgument(f"invalid tar header: the sparse file {self._name!r} {reason}")
