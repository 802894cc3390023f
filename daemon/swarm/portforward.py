"""`POST /containers/{name}/connect?port=N`: a TCP connection to a port of a container, for `shoal forward`.

It is made inside the container's network namespace, so it also reaches a program that listens only on loopback.
"""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

from aiohttp import web

from api.errors import Conflict, InvalidArgument, Upstream
from api.server.hijack import RawStream
from api.server.http import Route, hijack, query_integer
from api.types.container import ContainerInspect
from worker.engine.syscalls import netns

CONNECT_S: Final = 5.0
CHUNK_BYTES: Final = 64 * 1024


def routes(inspect: Callable[[str], Awaitable[ContainerInspect]]) -> list[Route]:
    async def connect(request: web.Request) -> web.StreamResponse:
        port = query_integer(request, "port", 0) or 0
        if not 0 < port < 1 << 16:
            raise InvalidArgument(f"invalid port {port}: it must be between 1 and 65535")
        reader, writer = await _connect_to_container(await inspect(request.match_info["name"]), port)
        with contextlib.closing(writer):
            connection = await hijack(request, framed=False)
            await _copy_to_client(connection, reader, writer)
        return connection.response

    return [Route("POST", "/containers/{name}/connect", connect)]


async def _connect_to_container(
    container: ContainerInspect, port: int
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Raises Conflict or Upstream."""
    if not container.state.running:
        raise Conflict("the container is not running")
    namespace, reason = Path(f"/proc/{container.state.pid}/ns/net"), ""
    own = [endpoint.ip_address for endpoint in container.network_settings.networks.values() if endpoint.ip_address]
    for address in ("127.0.0.1", "::1", *own):
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        try:
            with contextlib.ExitStack() as on_failure:
                stream = await asyncio.to_thread(netns.call, namespace, partial(socket.socket, family))
                on_failure.enter_context(stream).setblocking(False)
                async with asyncio.timeout(CONNECT_S):
                    await asyncio.get_running_loop().sock_connect(stream, (address, port))
                on_failure.pop_all()
        except OSError as error:
            reason = reason or ("nothing listens there" if isinstance(error, ConnectionRefusedError) else repr(error))
        else:
            return await asyncio.open_connection(sock=stream)
    raise Upstream(f"cannot connect to port {port} of {container.name.lstrip('/')}: {reason}")


async def _copy_to_client(connection: RawStream, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Until the container closes its side, or the client is gone."""

    async def up() -> None:
        with contextlib.suppress(OSError):  # what the container has sent still counts
            while data := await connection.read():
                writer.write(data)
                await writer.drain()
            if not writer.is_closing():
                writer.write_eof()

    async def down() -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(CHUNK_BYTES):
                await connection.write(data)

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(coroutine) for coroutine in (down(), connection.wait_lost(), up())]
        await asyncio.wait(tasks[:2], return_when=asyncio.FIRST_COMPLETED)
        for task in tasks:
            task.cancel()
    await connection.close()
