"""The server's notes on a request in progress."""

from __future__ import annotations

from aiohttp import web

from api.server.hijack import RawStream
from api.types.since import Version

VERSION: web.RequestKey[Version | None] = web.RequestKey("version", tuple)
"""The API version in the path; None for a path without a version."""
HEADERS: web.RequestKey[dict[str, str]] = web.RequestKey("headers", dict)
"""Headers of every response."""
BODY: web.RequestKey[bytes] = web.RequestKey("body", bytes)
"""The body, if read already."""
STREAMING: web.RequestKey[web.StreamResponse] = web.RequestKey("streaming", web.StreamResponse)
"""The answer with its head already sent, if it is a stream."""
HIJACKED: web.RequestKey[RawStream] = web.RequestKey("hijacked", RawStream)
"""The stream in place of the connection, if any."""
LINGER_S: web.RequestKey[float] = web.RequestKey("linger", float)
"""`RawStream.linger_s`, if the request takes its connection over."""
