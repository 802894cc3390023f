"""Finds where each request on a connection ends, and rewrites its head for a parser that is stricter than dockerd's.
Pure.

`Upgrade` headers are renamed to `X-Upgrade`: the parser knows only websockets, and leaves the renamed headers alone.
"""

import re
from urllib.parse import quote_from_bytes

from api.errors import InvalidArgument

HEAD_BYTES_MAX = 1024 * 1024
"""As with dockerd."""
CHUNK_LINE_BYTES_MAX = 4096
"""For a chunk's size with its extensions, and for all trailers together."""

UPGRADE_HEADER = "X-Upgrade"

HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\n"
AS_GRPC = b"POST /grpc HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nX-Upgrade: h2c\r\n\r\n"
"""A connection that begins with the preface is a gRPC client's. It is handled as this request, so that the same
authorization applies."""

_HEAD_END = re.compile(rb"\n\r?\n")
_NOT_ASCII = re.compile(rb"[\x80-\xff]+")
_UPGRADE = re.compile(rb"\r\nupgrade:[ \t]*(tcp|h2c)[ \t]*(?=\r\n)", re.IGNORECASE)
_CONNECTION = re.compile(rb"\r\nconnection:[ \t]*upgrade[ \t]*(?=\r\n)", re.IGNORECASE)
_FIRST_COUNTS = (b"content-type", b"user-agent")
"""The parser refuses a repetition of these headers. None of them says where a request ends."""
_CHUNK_SIZE = re.compile(rb"([0-9a-fA-F]{1,16})[ \t]*(?:;[^\r\n]*)?\r\n")
_TRAILER = re.compile(rb"[^\s:]+:[^\r\n]*\r\n")


def begins_no_request(data: bytes | bytearray) -> bool:
    """Whether the first byte belongs to another protocol, such as TLS, whose sender would never finish a head."""
    return not data[:1].isalpha()


def find_head_end(data: bytes | bytearray, searched: int = 0) -> int | None:
    """The length of the head that `data` begins with. `searched`: the length of `data` at the last call."""
    end = _HEAD_END.search(data, max(0, searched - 2))
    return None if end is None else end.end()


def normalize_head(head: bytes) -> bytes:
    """With CRLF after each line, an escaped target, and without harmless repetitions."""
    if head.count(b"\n") != head.count(b"\r\n"):
        head = head.replace(b"\r\n", b"\n").replace(b"\n", b"\r\n")
    if not head.isascii():
        start, newline, rest = head.partition(b"\r\n")
        head = _NOT_ASCII.sub(lambda raw: quote_from_bytes(raw[0]).encode(), start) + newline + rest
    lower = head.lower()
    for name in _FIRST_COUNTS:
        if lower.count(b"\n%b:" % name) > 1:
            head = _without_repetitions(head, name)
    if b"\nupgrade:" in lower and (upgrade := _UPGRADE.search(head)):
        renamed = b"\r\n%b: %b" % (UPGRADE_HEADER.encode(), upgrade[1].lower())
        head = _UPGRADE.sub(renamed, _CONNECTION.sub(b"", head))
    return head


def _without_repetitions(head: bytes, name: bytes) -> bytes:
    lines = head.split(b"\r\n")
    _, *later = (number for number, line in enumerate(lines) if line.lower().startswith(name + b":"))
    dropped = set(later)
    return b"\r\n".join(line for number, line in enumerate(lines) if number not in dropped)


class SizedBody:
    """A body with a Content-Length, or none."""

    def __init__(self, length: int) -> None:
        self._left = length

    @property
    def is_complete(self) -> bool:
        return not self._left

    def take(self, data: bytes) -> tuple[bytes, bytes]:
        """What the parser gets, and the bytes behind the body."""
        own = data[: self._left]
        self._left -= len(own)
        return own, data[len(own) :]


class ChunkedBody:
    """The parser gets chunks that are written here, without extensions and trailers. So it cannot find the body's end
    at another place."""

    def __init__(self) -> None:
        self.is_complete = False
        self._left = 0
        """Of the current chunk's data."""
        self._line = b""
        self._is_after_data = False
        self._trailer_bytes: int | None = None
        """None before the last chunk."""

    def take(self, data: bytes) -> tuple[bytes, bytes]:
        """As `SizedBody.take`. Raises InvalidArgument."""
        view, position = memoryview(data), 0
        pieces: list[memoryview] = []
        while position < len(data) and not self.is_complete:
            if self._left:
                pieces.append(view[position : position + self._left])
                position += len(pieces[-1])
                self._left -= len(pieces[-1])
                continue
            end = data.find(b"\n", position) + 1 or len(data)
            self._line += view[position:end]
            position = end
            if len(self._line) + (self._trailer_bytes or 0) > CHUNK_LINE_BYTES_MAX:
                raise InvalidArgument("invalid chunked request body: a line is too long")
            if self._line.endswith(b"\n"):
                self._read_line(self._line)
                self._line = b""
        size = sum(map(len, pieces))
        parts: list[bytes | memoryview] = [b"%x\r\n" % size, *pieces, b"\r\n"] if size else []
        return b"".join([*parts, b"0\r\n\r\n" if self.is_complete else b""]), data[position:]

    def _read_line(self, line: bytes) -> None:
        if self._trailer_bytes is not None:
            self.is_complete = line == b"\r\n"
            self._trailer_bytes += len(line)
            is_valid = self.is_complete or _TRAILER.fullmatch(line) is not None
        elif self._is_after_data:
            self._is_after_data = False
            is_valid = line == b"\r\n"
        elif size := _CHUNK_SIZE.fullmatch(line):
            self._left = int(size[1], 16)
            self._is_after_data = True
            self._trailer_bytes = None if self._left else 0
            is_valid = True
        else:
            is_valid = False
        if not is_valid:
            raise InvalidArgument(f"invalid chunked request body: unexpected line {line[:40]!r}")
