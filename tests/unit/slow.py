"""A link with delay, in front of a server on loopback: bytes come through whole and in order, but later."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

BYTES = 1 << 16


@asynccontextmanager
async def slow_link(addr: str, round_trip_s: float) -> AsyncIterator[str]:
    """The address (`host:port`) at which the server answers after a round trip. Connecting takes one, too."""
    host, _, port = addr.rpartition(":")
    group = asyncio.TaskGroup()
    tasks: set[asyncio.Task[None]] = set()

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await asyncio.sleep(round_trip_s)  # the handshake of TCP, which loopback has done already
        far_reader, far_writer = await asyncio.open_connection(host, int(port))
        ways = (reader, far_writer), (far_reader, writer)
        tasks.update(group.create_task(_carry(source, target, round_trip_s / 2)) for source, target in ways)

    server = await asyncio.start_server(accept, "127.0.0.1")
    async with group:
        try:
            yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        finally:
            server.close()
            for task in tasks:
                task.cancel()


async def _carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay_s: float) -> None:
    """One way. What is read while something is on its way is not held up by it."""
    loop = asyncio.get_running_loop()
    try:
        while data := await reader.read(BYTES):
            loop.call_later(delay_s, writer.write, data)
        await asyncio.sleep(delay_s)
    except OSError:
        pass
    finally:
        with suppress(OSError):
            writer.close()
