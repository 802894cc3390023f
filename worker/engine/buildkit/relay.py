"""Connects a client's connection with a socket of this host: the gRPC server's socket, or the socket for a client's ssh
agent."""

import asyncio
import contextlib
from typing import Protocol

from api.errors import ShoalError

_CHUNK = 256 * 1024


class Stream(Protocol):
    """A connection that was upgraded to a byte stream (`api.server.hijack.RawStream`)."""

    async def read(self) -> bytes:
        """`b""` after the client has closed the connection."""
        ...

    async def write(self, data: bytes) -> None:
        """Raises ConnectionResetError when the client is gone."""
        ...

    async def close(self) -> None: ...


async def relay(stream: Stream, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Copy in both directions until either side closes its connection, then close both. HTTP/2 never closes one
    direction only."""

    async def inwards() -> None:
        with contextlib.suppress(ConnectionError, ShoalError):
            while data := await stream.read():
                writer.write(data)
                await writer.drain()

    async def outwards() -> None:
        with contextlib.suppress(ConnectionError, ShoalError):
            while data := await reader.read(_CHUNK):
                await stream.write(data)

    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(inwards(), name="relay-in"), group.create_task(outwards(), name="relay-out")]
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                task.cancel()
    finally:
        writer.close()
        await stream.close()
