"""A unix socket that leads to a remote daemon, for code and programs that know only unix sockets."""

import asyncio
import logging
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from typing import Final

from api.client.transport import Transport
from base.supervise import TaskOwner, run_alongside

log = logging.getLogger(__name__)
READ_BYTES: Final = 64 * 1024


@asynccontextmanager
async def open_relay_socket(transport: Transport) -> AsyncIterator[str]:
    """The socket's path, which only this user can reach."""
    owner = TaskOwner("relay")

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        owner.spawn(_relay_connection(transport, reader, writer), name="connection")

    with tempfile.TemporaryDirectory(prefix="shoal-", dir="/tmp") as directory:  # a socket's path must be short
        path = f"{directory}/api.sock"
        try:
            with closing(await asyncio.start_unix_server(accept, path)):
                yield path
        finally:
            await owner.close()


async def _relay_connection(transport: Transport, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer):
        try:
            far_reader, far_writer = await asyncio.open_connection(sock=await asyncio.to_thread(transport.connect))
        except OSError as error:
            log.warning("cannot reach the daemon error=%s", error)
            return
        with closing(far_writer):
            async with run_alongside(_copy_stream(reader, far_writer)):
                await _copy_stream(far_reader, writer)


async def _copy_stream(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(READ_BYTES):
            writer.write(data)
            await writer.drain()
    with suppress(OSError):
        writer.write_eof()
