"""A node's side: its containers, for the clients of managers."""

import asyncio
import socket
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Final

from api.errors import InvalidArgument, NotFound, ShoalError
from api.server.access.control import ForwardedAccess
from api.server.app import App
from api.server.authorization import AuthzMiddleware
from api.server.routers import container
from api.server.routers import exec as exec_router
from api.types.remotecontainers import ContainerLookup, ContainerMatch
from base.supervise import run_alongside
from daemon.features.containers.endpoints import FORWARDED, LIST
from worker.engine.containers.engine import Containers

if TYPE_CHECKING:
    from worker.peers.stream import PeerStream

READ_BYTES: Final = 256 << 10


def match(containers: Containers, lookup: ContainerLookup) -> ContainerMatch:
    try:
        if lookup.is_exec:
            containers.execs.inspect(lookup.ref)
            return ContainerMatch(found=True, exact=True)
        record = containers.get(lookup.ref).record
    except NotFound:
        return ContainerMatch()
    except InvalidArgument:  # an ambiguous prefix, which the request itself will report
        return ContainerMatch(found=True)
    return ContainerMatch(
        found=True, exact=lookup.ref in (record.id, record.name) or not record.id.startswith(lookup.ref)
    )


class ContainerServer:
    """Its handlers check no caller: `daemon.features.nodeservice.NodeService` does."""

    def __init__(self, containers: Containers, authz: AuthzMiddleware | None) -> None:
        """`authz`: this node's own plugins, which authorize the forwarded requests too."""
        self._containers = containers
        routes = [*container.routes(containers), *exec_router.routes(containers.execs)]
        self._app = App(
            [route for route in routes if (route.method, route.path) in {LIST, *FORWARDED}],
            server_name="Shoal",
            access=ForwardedAccess(),
        )
        self._app.authz = authz

    async def close(self) -> None:
        await self._app.close()

    async def handle_lookup(self, stream: PeerStream) -> None:
        await stream.send(match(self._containers, await stream.receive(ContainerLookup)))

    async def handle_api(self, stream: PeerStream) -> None:
        near, far = socket.socketpair()
        reader, writer = await asyncio.open_unix_connection(sock=near, limit=READ_BYTES)
        with closing(writer):
            await asyncio.get_running_loop().connect_accepted_socket(self._app.protocol_factory(), far)
            async with (
                run_alongside(_relay_responses(reader, stream)) as down,
                run_alongside(_relay_requests(stream, writer)) as up,
            ):
                await asyncio.wait((down, up), return_when=asyncio.FIRST_COMPLETED)


async def _relay_responses(reader: asyncio.StreamReader, stream: PeerStream) -> None:
    with suppress(ConnectionError):
        while data := await reader.read(READ_BYTES):
            await stream.write(data)
    await stream.end()


async def _relay_requests(stream: PeerStream, writer: asyncio.StreamWriter) -> None:
    """Until the manager closes the connection. Input that the engine no longer takes is dropped, so that its response
    still gets through."""
    with suppress(ShoalError):
        while True:
            data = await stream.read()
            with suppress(OSError, RuntimeError):
                if data:
                    writer.write(data)
                    await writer.drain()
                else:
                    writer.write_eof()
