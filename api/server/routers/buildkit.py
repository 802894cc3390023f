"""The two pages for buildx. Both turn their connection into a gRPC connection (`h2c`): on /grpc the engine serves, on
/session the client serves, and the engine asks."""

from collections.abc import Callable
from typing import Protocol

from aiohttp import web

from api.errors import InvalidArgument
from api.server.hijack import RawStream
from api.server.http import Route, hijack, stack_client
from api.wire.framing import UPGRADE_HEADER


class BuildKitBackend(Protocol):
    """Speaks BuildKit's protocol. Both methods return after the connection's end."""

    async def control(self, stream: RawStream) -> None: ...

    async def session(self, stream: RawStream, session_id: str, shared_key: str) -> None: ...


def routes(backend: BuildKitBackend, limited: Callable[[str], BuildKitBackend] | None = None) -> list[Route]:
    """`/grpc` and `/session`. `limited`: the backend for a stack's certificate, by its name."""

    def backend_of(request: web.Request) -> BuildKitBackend:
        if client := stack_client(request):
            assert limited is not None
            return limited(client)
        return backend

    async def control(request: web.Request) -> web.StreamResponse:
        stream = await _upgrade(request)
        await backend_of(request).control(stream)
        return stream.response

    async def session(request: web.Request) -> web.StreamResponse:
        session_id, key = (request.headers.get(f"X-Docker-Expose-Session-{name}", "") for name in ("Uuid", "Sharedkey"))
        stream = await _upgrade(request)
        await backend_of(request).session(stream, session_id, key)
        return stream.response

    return [Route("POST", "/grpc", control, cancellable=True), Route("POST", "/session", session, cancellable=True)]


async def _upgrade(request: web.Request) -> RawStream:
    """Raises InvalidArgument."""
    protocol = request.headers.get(UPGRADE_HEADER) or request.headers.get("Upgrade")
    if not protocol:
        raise InvalidArgument("no upgrade proto in request: send the headers Connection: Upgrade and Upgrade: h2c")
    if UPGRADE_HEADER not in request.headers:
        raise InvalidArgument(f"protocol {protocol[:40]} not supported")
    return await hijack(request)
