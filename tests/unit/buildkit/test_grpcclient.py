"""Our gRPC client against gRPC's own server, over a connection that is open already."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator
from pathlib import Path

import grpc
import pytest

from api.errors import Cancelled, NotFound, NotSupported, Upstream
from api.rpc import wakeups
from api.wire.protobuf import decode, encode
from base.http import http2
from base.http.http2 import Broken, Frames
from tests.support.waiting import DEADLINE_S
from worker.engine.buildkit.grpcclient import MESSAGES_AT_ONCE, Connection
from worker.engine.buildkit.messages import BytesMessage

LARGE = os.urandom(9 << 20)
"""More than any window."""


class Socket:
    """A connection as if taken over (`relay.Stream`)."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    async def read(self) -> bytes:
        return await self._reader.read(1 << 18)

    async def write(self, data: bytes) -> None:
        self._writer.write(data)
        await self._writer.drain()

    async def close(self) -> None:
        self._writer.close()


async def echo(requests: AsyncIterator[bytes], context: grpc.aio.ServicerContext) -> AsyncIterator[bytes]:
    async for request in requests:
        yield request


async def count(requests: AsyncIterator[bytes], context: grpc.aio.ServicerContext) -> AsyncIterator[bytes]:
    async for request in requests:
        for number in range(int(decode(BytesMessage, request).data)):
            yield encode(BytesMessage(data=b"%d" % number))


async def refuse(requests: AsyncIterator[bytes], context: grpc.aio.ServicerContext) -> AsyncIterator[bytes]:
    said = dict(context.invocation_metadata())
    await context.abort(grpc.StatusCode[said["with"].upper()], f"no: 100 % {said['why']} é")
    yield b""


async def hang(requests: AsyncIterator[bytes], context: grpc.aio.ServicerContext) -> AsyncIterator[bytes]:
    yield encode(BytesMessage(data=b"begun"))
    await asyncio.Event().wait()


class Methods(grpc.GenericRpcHandler):  # type: ignore[misc]
    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        found = {"/t/echo": echo, "/t/count": count, "/t/refuse": refuse, "/t/hang": hang}.get(details.method)
        return grpc.stream_stream_rpc_method_handler(found) if found else None


@pytest.fixture
async def connection(tmp_path: Path) -> AsyncIterator[Connection]:
    wakeups.prepare()
    server = grpc.aio.server(options=[("grpc.max_receive_message_length", 16 << 20)])
    server.add_generic_rpc_handlers((Methods(),))
    server.add_insecure_port(f"unix:{tmp_path}/s")
    await server.start()
    socket = Socket(*await asyncio.open_unix_connection(f"{tmp_path}/s"))
    made = Connection(socket)
    await made.begin()
    async with asyncio.TaskGroup() as group:
        running = group.create_task(made.run())
        yield made
        running.cancel()
    await socket.close()
    await server.stop(None)


async def test_messages_of_all_sizes_go_both_ways(connection: Connection) -> None:
    async with asyncio.timeout(DEADLINE_S), connection.call("/t/echo", BytesMessage) as call:
        for data in (b"", b"small", LARGE, b"x" * 70_000):
            await call.send(BytesMessage(data=data))
            assert [message.data for message in await call.receive()] == [data]
        await call.finish()


async def test_many_messages_come_together_but_not_too_many(connection: Connection) -> None:
    async with asyncio.timeout(DEADLINE_S), connection.call("/t/count", BytesMessage) as call:
        await call.send(*[BytesMessage(data=b"1000")] * 3, last=True)
        found = []
        while messages := await call.receive():
            assert len(messages) <= MESSAGES_AT_ONCE
            found += [int(message.data) for message in messages]
    assert found == [*range(1000)] * 3


async def test_calls_side_by_side_and_one_that_nobody_reads(connection: Connection) -> None:
    async def once(size: int) -> None:
        async with connection.call("/t/echo", BytesMessage) as call:
            await call.send(BytesMessage(data=LARGE[:size]), last=True)
            assert (await call.receive())[0].data == LARGE[:size]

    async with asyncio.timeout(DEADLINE_S), connection.call("/t/echo", BytesMessage) as unread:
        await unread.send(BytesMessage(data=LARGE[: 1 << 20]))
        async with asyncio.TaskGroup() as group:
            for size in range(1, 3_000_000, 400_000):
                group.create_task(once(size))


@pytest.mark.parametrize(
    ("code", "kind"),
    [("not_found", NotFound), ("unimplemented", NotSupported), ("cancelled", Cancelled), ("internal", Upstream)],
)
async def test_errors_come_in_the_clients_wording(connection: Connection, code: str, kind: type[Exception]) -> None:
    with pytest.raises(kind, match="gone" if kind is Cancelled else "no: 100 % so é"):
        async with (
            asyncio.timeout(DEADLINE_S),
            connection.call("/t/refuse", BytesMessage, [("with", code), ("why", "so")]) as call,
        ):
            await call.receive()


async def test_an_unknown_method_fails(connection: Connection) -> None:
    async with asyncio.timeout(DEADLINE_S), connection.call("/t/none", BytesMessage) as call:
        await call.send(BytesMessage(), last=True)
        with pytest.raises(NotSupported):
            await call.receive()


async def test_cancelling_a_call_keeps_the_connection_open(connection: Connection) -> None:
    for _ in range(20):
        async with asyncio.timeout(DEADLINE_S), connection.call("/t/hang", BytesMessage) as call:
            assert (await call.receive())[0].data == b"begun"
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(0.001):
                    await call.receive()
    await test_many_messages_come_together_but_not_too_many(connection)


async def test_calls_end_with_their_connection() -> None:
    class Gone:
        async def read(self) -> bytes:
            await asyncio.sleep(0)
            return b""

        async def write(self, data: bytes) -> None: ...

        async def close(self) -> None: ...

    connection = Connection(Gone())
    await connection.begin()
    async with connection.call("/t/echo", BytesMessage) as call:
        await connection.run()
        with pytest.raises(Cancelled):
            await call.receive()
        with pytest.raises(Cancelled):
            await call.send(BytesMessage())
    with pytest.raises(Cancelled):
        async with connection.call("/t/echo", BytesMessage):
            pass


async def test_a_setting_is_acknowledged_before_use_is_made_of_it() -> None:
    larger = b"\0\0\x06\x04\0\0\0\0\0" + b"\0\x05\0\x01\0\0"  # frames may have 65,536 bytes
    acknowledged = b"\0\0\0\x04\x01\0\0\0\0"

    class Scripted:
        def __init__(self) -> None:
            self.written = b""
            self.answers = [larger]

        async def read(self) -> bytes:
            if self.answers:
                return self.answers.pop()
            await call.send(BytesMessage(data=LARGE[:40_000]))  # before anybody else has his turn
            return b""

        async def write(self, data: bytes) -> None:
            self.written += data

        async def close(self) -> None: ...

    stream = Scripted()
    connection = Connection(stream)
    await connection.begin()
    async with connection.call("/t/echo", BytesMessage) as call:
        await connection.run()
    assert 0 < stream.written.index(acknowledged) < stream.written.index(LARGE[:30_000])


@pytest.mark.parametrize(
    "data",
    [
        b"\xff\xff\xff\x00\x00\x00\x00\x00\x01",  # longer than allowed
        b"\x00\x00\x02\x01\x04\x00\x00\x00\x01\xff\xff",  # no headers
        b"\x00\x00\x00\x09\x04\x00\x00\x00\x01",  # the end of headers that never began
        b"\x00\x00\x01\x00\x08\x00\x00\x00\x01\x09",  # more padding than data
        b"\x00\x00\x01\x01\x00\x00\x00\x00\x01\x82" + b"\x00\x00\x00\x00\x00\x00\x00\x00\x01",  # headers broken off
    ],
)
def test_a_protocol_violation_closes_the_connection(data: bytes) -> None:
    state = Frames()
    state.open(http2.request("/t/echo", []))
    with pytest.raises(Broken):
        state.receive(data)
