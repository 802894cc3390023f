"""Calls that share streams: as many at once as one likes, and none suffers from another's end."""

import asyncio
from collections.abc import AsyncIterator

import grpc
import pytest

from api.errors import Unavailable
from api.rpc import server as rpc
from api.rpc.client import CHANNEL_OPTIONS, Exchanges, call
from api.rpc.methods import Method, Shape
from api.rpc.server import new_server
from base.supervise import run_alongside
from tests.support.waiting import DEADLINE_S

ADD = Method("/test/Add", int, int, Shape.EXCHANGE)


class Adder:
    """Answers with one more, and refuses 13."""

    def __init__(self) -> None:
        self.streams = 0
        self.port = 0

    async def start(self) -> grpc.aio.Server:
        server = new_server()
        handlers = {"Add": grpc.stream_stream_rpc_method_handler(self._answer)}
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test", handlers),))
        self.port = server.add_insecure_port(f"127.0.0.1:{self.port}")
        await server.start()
        return server

    def ways(self) -> Exchanges[int, int]:
        return Exchanges(grpc.aio.insecure_channel(f"127.0.0.1:{self.port}", options=CHANNEL_OPTIONS), ADD)

    async def _answer(self, requests: AsyncIterator[bytes], context: grpc.aio.ServicerContext) -> AsyncIterator[bytes]:
        self.streams += 1
        async for request in requests:
            number = ADD.decode_request(request)
            if number == 13:
                await context.abort(grpc.StatusCode.UNAVAILABLE, "an unlucky number")
            yield ADD.encode(number + 1)


async def test_calls_share_a_stream_and_end_independently() -> None:
    adder = Adder()
    server = await adder.start()
    ways = adder.ways()
    for _ in range(5):
        assert await asyncio.gather(*(ways.call(n, timeout=10) for n in range(5))) == [1, 2, 3, 4, 5]
    assert adder.streams == 5, "one for each call at a time"
    with pytest.raises(Unavailable, match="unlucky"):
        await ways.call(13, timeout=10)
    assert await asyncio.gather(*(ways.call(n, timeout=10) for n in range(5))) == [1, 2, 3, 4, 5]
    assert adder.streams == 6, "the one that was refused is replaced"
    await ways.close()
    await server.stop(0)


async def test_a_peer_that_was_away_is_called_on_a_new_stream() -> None:
    adder = Adder()
    server = await adder.start()
    ways = adder.ways()
    assert await ways.call(1, timeout=10) == 2
    await server.stop(0)
    with pytest.raises(Unavailable):
        await ways.call(2, timeout=10)
    server = await adder.start()
    async with asyncio.timeout(DEADLINE_S):
        while True:
            try:
                assert await ways.call(3, timeout=10) == 4
                break
            except Unavailable:  # the channel waits a moment before it connects again
                await asyncio.sleep(0.05)
    await ways.close()
    await server.stop(0)


async def test_the_number_of_streams_per_caller_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    limited = [option for option in rpc.SERVER_OPTIONS if option[0] != "grpc.max_concurrent_streams"]
    assert len(limited) == len(rpc.SERVER_OPTIONS) - 1, "there is a limit"
    monkeypatch.setattr(rpc, "SERVER_OPTIONS", [*limited, ("grpc.max_concurrent_streams", 20)])
    gate = asyncio.Event()
    begun: list[int] = []

    async def hold(request: bytes, context: grpc.aio.ServicerContext) -> bytes:
        del context
        begun.append(1)
        await gate.wait()
        return request

    server = rpc.new_server()
    handlers = {"Hold": grpc.unary_unary_rpc_method_handler(hold)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test", handlers),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=CHANNEL_OPTIONS) as channel:
        await channel.channel_ready()
        calls = [channel.unary_unary("/test/Hold")(b"x") for _ in range(60)]
        async with asyncio.timeout(DEADLINE_S):
            while len(begun) < 20:
                await asyncio.sleep(0.01)
        assert len(begun) == 20
        gate.set()
        answers = await asyncio.gather(*calls, return_exceptions=True)
        assert answers.count(b"x") >= 20
    await server.stop(0)


@pytest.mark.parametrize("end", ["channel closed", "caller cancelled"])
async def test_only_the_cancellation_of_its_caller_cancels_a_call(end: str) -> None:
    arrived = asyncio.Event()

    async def hang(request: bytes, context: grpc.aio.ServicerContext) -> None:
        arrived.set()
        await asyncio.Event().wait()

    server = new_server()
    handlers = {"Hang": grpc.unary_unary_rpc_method_handler(hang)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test", handlers),))
    channel = grpc.aio.insecure_channel(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}")
    await server.start()
    async with run_alongside(call(channel, Method("/test/Hang", int, int), 1, timeout=60)) as caller:
        await arrived.wait()
        if end == "caller cancelled":
            caller.cancel()
        await channel.close(None)
        await asyncio.wait([caller])
    await server.stop(0)
    assert caller.cancelled() == (end == "caller cancelled")
    assert caller.cancelled() or isinstance(caller.exception(), Unavailable)
