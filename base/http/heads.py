"""One GET request on an open connection. Only the head of its response is read."""

import asyncio
import re
from collections.abc import Sequence
from http import HTTPStatus
from typing import Final, NamedTuple

from base.http import http2

BYTES_MAX: Final = 128 * 1024
"""More than the HTTP proxy passes on."""
_STATUS_LINE: Final = re.compile(rb"HTTP/1\.[01] ([1-9]\d\d)")
_EARLY_STATUSES: Final = (100, 102, 103)
"""The real response follows these."""

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Headers = Sequence[tuple[str, str]]


class ResponseHead(NamedTuple):
    """Its text is Latin-1, so each character stands for a byte."""

    status: int
    location: str = ""
    cookies: tuple[str, ...] = ()
    """The values of `Set-Cookie`."""


async def exchange_http1(streams: Streams, host: str, target: str, headers: Headers) -> ResponseHead:
    """Raises OSError, or ValueError if the peer gives no HTTP response. No argument may have a line break."""
    reader, writer = streams
    lines = [f"GET {target} HTTP/1.1", f"Host: {host}", *(f"{name}: {value}" for name, value in headers)]
    writer.write("\r\n".join([*lines, "Connection: close", "", ""]).encode("latin-1"))
    head = await _read_head(reader)
    while head.status in _EARLY_STATUSES:
        head = await _read_head(reader)
    return head


async def exchange_bare(streams: Streams) -> ResponseHead:
    """Requests `/` from a peer that may speak another protocol. HTTP/1.0 needs no `Host` header, which Redis takes for
    an attack. Raises as `exchange_http1`."""
    reader, writer = streams
    writer.write(b"GET / HTTP/1.0\r\n\r\n")
    return await _read_head(reader)


async def _read_head(reader: asyncio.StreamReader) -> ResponseHead:
    """As tolerant as a browser: a malformed header is no reason to fail a deployment."""
    match = _STATUS_LINE.match(await reader.readline())
    if match is None:
        raise ValueError("it has closed the connection")
    location, cookies, size = "", [], 0
    while size < BYTES_MAX and (line := (await reader.readline()).strip()):
        size += len(line)
        name, _, value = line.partition(b":")
        if name.lower() == b"location":
            location = value.strip().decode("latin-1")
        elif name.lower() == b"set-cookie":
            cookies.append(value.strip().decode("latin-1"))
    return ResponseHead(int(match[1]), location, tuple(cookies))


async def exchange_http2(streams: Streams, scheme: str, host: str, target: str, headers: Headers) -> ResponseHead:
    """Raises as `exchange_http1`. Of several cookies, only the last is kept."""
    (reader, writer), frames = streams, http2.Frames()
    pseudo = [(":method", "GET"), (":scheme", scheme), (":authority", host), (":path", target)]
    try:
        exchange, head = frames.open([*pseudo, *((name.lower(), value) for name, value in headers)])
        _, end = frames.encode_data(exchange, memoryview(b""), last=True)
        writer.write(frames.connection_preface() + head + end)
        while not exchange.ended and (data := await reader.read(BYTES_MAX)):
            reply, _ = frames.receive(data)
            writer.write(reply)
            said = exchange.said
            if HTTPStatus.OK <= (status := int(said.get(":status", HTTPStatus.CONTINUE))) < 1000:
                return ResponseHead(status, said.get("location", ""), tuple(filter(None, [said.get("set-cookie")])))
    except http2.Broken as error:
        raise ValueError(str(error)) from None
    raise ValueError("it has closed the connection")
