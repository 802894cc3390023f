"""Finds requests that take over the connection, before the HTTP parser swallows the bytes behind them.

An attaching client may send its stdin right behind the request. So the head of such a request is looked at first: the
request's own bytes go to the parser, and the bytes behind are kept for the stream. `Upgrade` headers are renamed to
`X-Upgrade` on the way: the parser knows only websockets, and leaves the renamed headers alone.

A connection that begins with HTTP/2's preface is a gRPC client's. It is handled as `POST /grpc`, so the same
authorization applies, and all its bytes are kept for the stream.
"""

from __future__ import annotations

import re

import msgspec

HEAD_BYTES_MAX = 128 * 1024
"""A longer head is left to the parser, which refuses it."""

UPGRADE_HEADER = "X-Upgrade"

HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\n"
_AS_GRPC = b"POST /grpc HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nX-Upgrade: h2c\r\n\r\n"

_TAKES_OVER = re.compile(
    rb"POST [^ ]*/(?:containers/(?:task/)?[^/ ?]+/(?:attach|connect)|exec/(?:task/[^/ ?]+/)?[^/ ?]+/start)"
    rb"(?:\?[^ ]*)? HTTP/1\.[01]\r\n"
)
_UPGRADE = re.compile(rb"\r\nupgrade:[ \t]*(tcp|h2c)[ \t]*(?=\r\n)", re.IGNORECASE)
_CONNECTION = re.compile(rb"\r\nconnection:[ \t]*upgrade[ \t]*(?=\r\n)", re.IGNORECASE)
_LENGTH = re.compile(rb"\r\ncontent-length:[ \t]*(\d{1,9})[ \t]*\r\n", re.IGNORECASE)
_CHUNKED = re.compile(rb"\r\ntransfer-encoding:", re.IGNORECASE)


def begins_no_request(data: bytes | bytearray) -> bool:
    """Whether the first byte belongs to another protocol, as TLS: its sender would wait for ever for our look at a
    head."""
    return data[:1] not in (b"", b"\r", b"\n") and not data[:1].isalpha()


class HeadSplitter(msgspec.Struct, frozen=True):
    """The end of a request that takes over the connection."""

    head: bytes
    """To give to the parser in place of the first `head_bytes` of the input."""
    head_bytes: int
    body_bytes: int
    """Bytes of the request's body still to come."""


def is_head_complete(data: bytes | bytearray) -> bool:
    """The whole head is here (or is too long to wait for)."""
    return b"\r\n\r\n" in data or len(data) > HEAD_BYTES_MAX


def find_hijack_split(data: bytes | bytearray) -> HeadSplitter | None:
    """The cut for a request that takes over the connection; None for every other request.

    `data` begins at a request's first byte and holds its whole head. A chunked body is None too: its end can't be
    determined from here, and no client sends a chunked body with these requests.
    """
    if data.startswith(HTTP2_PREFACE):
        return HeadSplitter(head=_AS_GRPC, head_bytes=0, body_bytes=0)
    end = data.find(b"\r\n\r\n")
    if end < 0:
        return None
    head = bytes(data[: end + 4])
    upgrade = _UPGRADE.search(head)
    if upgrade is None and _TAKES_OVER.match(head) is None:
        return None
    if _CHUNKED.search(head):
        return None
    length = _LENGTH.search(head)
    if upgrade is not None:
        head = _CONNECTION.sub(b"", head)
        head = _UPGRADE.sub(b"\r\n" + UPGRADE_HEADER.encode() + b": " + upgrade[1].lower(), head)
    return HeadSplitter(head=head, head_bytes=end + 4, body_bytes=int(length.group(1)) if length else 0)
