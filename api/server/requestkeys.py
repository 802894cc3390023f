"""The server's notes on a request in progress."""

from collections.abc import Callable

from aiohttp import web

from api.server.access.identity import Identity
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
IDENTITY: web.RequestKey[Identity] = web.RequestKey("identity", Identity)
"""The client; absent on a server without access control."""
REDACT: web.RequestKey[Callable[[bytes], bytes]] = web.RequestKey("redact")
"""Reduces a document of a stream to what the client may see."""
WHOLE: web.RequestKey[bool] = web.RequestKey("whole", bool)
"""The response is filtered after the handler has returned, so it must not be a stream."""
VISIBLE_RUNS: web.RequestKey[frozenset[str]] = web.RequestKey("visible_runs", frozenset)
"""The IDs of the services and tasks of `shoal run` whose output this client gets, although it is no administrator."""
GRANT_USE: web.RequestKey[tuple[str, str]] = web.RequestKey("grant_use", tuple)
"""The action and the object for the audit log, if a grant allows a read that is otherwise not recorded."""
