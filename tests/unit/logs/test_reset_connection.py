"""A receiver that resets its connection is an ordinary failure, also on the daemon's event loop."""

import asyncio
import socket

import pytest
import uvloop

from worker.engine.logs.drivers.connections import StreamLink


def test_a_reset_between_two_sends_is_a_connection_error():
    async def main():
        with socket.create_server(("127.0.0.1", 0)) as server:  # closing it resets what it has not accepted
            reader, writer = await asyncio.open_connection(*server.getsockname())
        with pytest.raises(ConnectionResetError):
            await writer.wait_closed()
        with pytest.raises(ConnectionResetError):
            await StreamLink(reader, writer).send([b"line"])

    uvloop.run(main())
