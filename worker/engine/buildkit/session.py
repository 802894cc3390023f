"""Sessions: connections on which buildx acts as the server, and the engine asks for files, secrets and logins.

A session can be found by its id from the start of its connection to the end.
"""

import asyncio
import contextlib
import urllib.parse
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

from api.errors import InvalidArgument, NotFound, ShoalError, Upstream
from api.wire.protobuf import Message
from worker.engine.builder.scope import BuildScope, mark
from worker.engine.buildkit.grpcclient import Call, Connection
from worker.engine.buildkit.relay import Stream

ARRIVAL_S = 10.0
"""Time to wait for a session: the request for a build may arrive before the session does."""
RESPONSE_S = 60.0
"""Time for one response. The user may have to confirm a request: some ssh agents need a touch, some password stores a
password."""


class Session:
    """An open session."""

    def __init__(self, connection: Connection, shared_key: str, limits: BuildScope | None = None) -> None:
        """`shared_key`: from the client; the same for all builds of one directory, and of others with its name."""
        self.shared_key = shared_key
        if shared_key and limits is not None:  # the key finds the files that an earlier build has sent
            self.shared_key = mark(limits.scope) + shared_key
        self.limits = limits
        self._connection = connection

    async def ask[M: Message](self, method: str, request: Message, kind: type[M]) -> M:
        """Send one request. Raises NotFound, NotSupported, Cancelled (the client has gone), Upstream."""
        responses: list[M] = []
        try:
            async with asyncio.timeout(RESPONSE_S), self._connection.call(method, kind) as call:
                await call.send(request, last=True)
                while more := await call.receive():
                    responses += more
        except TimeoutError:
            raise Upstream(f"the client did not answer within {RESPONSE_S:g} s") from None
        if len(responses) != 1:
            raise Upstream("the client sent no response")
        return responses[0]

    async def greet(self) -> None:
        """Wait until the client serves, whatever he answers."""
        with contextlib.suppress(ShoalError):
            await self.ask("/grpc.health.v1.Health/Check", Message(), Message)

    def call[M: Message](
        self, method: str, kind: type[M], options: Mapping[str, Sequence[str]]
    ) -> contextlib.AbstractAsyncContextManager[Call[Any, M]]:
        """A stream for the length of a block. `options` become metadata."""
        return self._connection.call(method, kind, _to_metadata(options))


class Sessions:
    """The open sessions."""

    def __init__(self, limits: BuildScope | None = None) -> None:
        self.limits = limits
        self._open: dict[str, Session] = {}
        self._arrived = asyncio.Condition()

    async def get(self, session_id: str) -> Session:
        """Find a session; waits for some time if it is not open yet. Raises NotFound."""
        try:
            async with asyncio.timeout(ARRIVAL_S), self._arrived:
                await self._arrived.wait_for(lambda: session_id in self._open)
                return self._open[session_id]
        except TimeoutError:
            raise NotFound(f"no active session for {session_id[:64]}: context deadline exceeded") from None

    async def serve(self, stream: Stream, session_id: str, shared_key: str) -> None:
        """Serve a session until its connection ends. Raises InvalidArgument for an invalid id and for an id in use."""
        if not session_id or session_id in self._open:
            await stream.close()
            raise InvalidArgument("a session needs a unique ID")
        connection = Connection(stream)
        try:
            await connection.begin()
            async with self._register(session_id, Session(connection, shared_key, self.limits)):
                await connection.run()
        finally:
            await stream.close()

    @contextlib.asynccontextmanager
    async def _register(self, session_id: str, session: Session) -> AsyncIterator[None]:
        async with self._arrived:
            self._open[session_id] = session
            self._arrived.notify_all()
        try:
            yield
        finally:
            del self._open[session_id]


def _to_metadata(options: Mapping[str, Sequence[str]]) -> list[tuple[str, str]]:
    """Options as gRPC headers. Headers allow printable ASCII only, so if one value of a key has other characters, all
    values of the key are escaped."""
    metadata: list[tuple[str, str]] = []
    for key, values in options.items():
        plain = all(value.isascii() and value.isprintable() for value in values)
        metadata += [(key, value if plain else urllib.parse.quote_plus(_to_bytes(value))) for value in values]
        if not plain:
            metadata.append((f"{key}-encoded", "1"))
    return metadata


def _to_bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
