"""The connections with which a deployment tries an address. The caller chooses the peer; no name is resolved."""

from __future__ import annotations

import asyncio
import re
import ssl
from typing import Final, NamedTuple
from urllib.parse import urlsplit

RESPONSE_S: Final = 5.0
SLOW_RESPONSE_S: Final = 20.0
CONNECT_S: Final = 1.5
USER_AGENT: Final = "shoal-deploy"
HEAD_BYTES_MAX: Final = 128 * 1024
"""More than the HTTP proxy passes on."""
_STATUS_LINE: Final = re.compile(rb"HTTP/1\.[01] (\d{3})")
_EARLY_STATUSES: Final = (100, 102, 103)
"""The real response follows these."""


class ResponseHead(NamedTuple):
    """Its text is Latin-1, so each character stands for a byte."""

    status: int
    location: str = ""
    cookies: tuple[str, ...] = ()
    """The values of `Set-Cookie`."""


async def accepts_connections(address: str, port: int) -> bool:
    try:
        async with asyncio.timeout(CONNECT_S):
            _, writer = await asyncio.open_connection(address, port)
    except OSError:  # also a timeout
        return False
    writer.close()
    return True


async def fetch_head(address: str, url: str, cookies: str = "") -> ResponseHead:
    """Raises OSError, or ValueError if the peer gives no HTTP response.

    The labels' checks and `redirects.py` allow no character in a URL or a cookie that could end a line.
    """
    parts, context = urlsplit(url), None
    if parts.scheme == "https":
        # The request has no secret, and the managers report the certificate's state.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    port = parts.port or (443 if context else 80)
    target = f"{parts.path}?{parts.query}" if parts.query else parts.path
    lines = [f"GET {target} HTTP/1.1", f"Host: {parts.netloc}", f"User-Agent: {USER_AGENT}", "Accept: */*"]
    if cookies:
        lines.append(f"Cookie: {cookies}")
    reader, writer = await asyncio.open_connection(
        address, port, ssl=context, server_hostname=parts.hostname if context else None, limit=HEAD_BYTES_MAX
    )
    try:
        writer.write("\r\n".join([*lines, "Connection: close", "", ""]).encode("latin-1"))
        head = await _read_head(reader)
        while head.status in _EARLY_STATUSES:
            head = await _read_head(reader)
        return head
    finally:
        writer.transport.abort()


async def _read_head(reader: asyncio.StreamReader) -> ResponseHead:
    """As tolerant as a browser: a malformed header is no reason to fail a deployment."""
    match = _STATUS_LINE.match(await reader.readline())
    if match is None:
        raise ValueError("it has closed the connection")
    location, cookies, size = "", [], 0
    while size < HEAD_BYTES_MAX and (line := (await reader.readline()).strip()):
        size += len(line)
        name, _, value = line.partition(b":")
        if name.lower() == b"location":
            location = value.strip().decode("latin-1")
        elif name.lower() == b"set-cookie":
            cookies.append(value.strip().decode("latin-1"))
    return ResponseHead(int(match[1]), location, tuple(cookies))
