"""Both gRPC servers bound what one connection may begin (HTTP/2's "rapid reset")."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from api.rpc import server as rpc
from api.rpc import wakeups
from base.http.http2 import Frames
from tests.support.waiting import DEADLINE_S
from worker.engine.buildkit import server as buildkit

CALLS = 3_000
SETTINGS, STREAMS = 4, 3
"""A frame, and the setting in the frame that names the most streams at the same time."""
HEAD = [
    (":method", "POST"),
    (":scheme", "http"),
    (":path", "/t/hang"),
    (":authority", "x"),
    ("te", "trailers"),
    ("content-type", "application/grpc"),
]


class Slow(grpc.GenericRpcHandler):  # type: ignore[misc]
    """Counts the calls that are worked on."""

    def __init__(self) -> None:
        self.now = self.most = 0

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        if details.method == "/t/ping":
            return grpc.unary_unary_rpc_method_handler(self._ping)
        return grpc.stream_stream_rpc_method_handler(self._hang)

    async def _ping(self, request: bytes, context: grpc.aio.ServicerContext) -> bytes:
        return request

    async def _hang(self, requests: AsyncIterator[bytes], context: grpc.aio.ServicerContext) -> AsyncIterator[bytes]:
        self.now += 1
        self.most = max(self.most, self.now)
        try:
            async for _ in requests:
                yield b""
            await asyncio.Event().wait()
        finally:
            self.now -= 1


def streams_allowed(frame: bytes) -> int | None:
    """What the server's first frame says."""
    assert frame[3] == SETTINGS
    body = frame[9 : 9 + int.from_bytes(frame[:3], "big")]
    pairs = [body[at : at + 6] for at in range(0, len(body), 6)]
    found = {int.from_bytes(pair[:2], "big"): int.from_bytes(pair[2:], "big") for pair in pairs}
    return found.get(STREAMS)


async def answered(channel: grpc.aio.Channel) -> bytes:
    """Asked again, as nodes and buildx do: the library may break off a new connection beside such a crowd."""
    while True:
        try:
            return bytes(await channel.unary_unary("/t/ping")(b"x"))
        except grpc.aio.AioRpcError as error:
            if error.code() is not grpc.StatusCode.CANCELLED:
                raise


@pytest.mark.parametrize("options", [rpc.SERVER_OPTIONS, buildkit.OPTIONS], ids=["nodes", "builds"])
async def test_opening_and_cancelling_many_calls_does_not_exhaust_the_server(
    options: list[tuple[str, Any]], tmp_path: Path
) -> None:
    handler = Slow()
    wakeups.prepare()
    server = grpc.aio.server(options=options)
    server.add_generic_rpc_handlers((handler,))
    server.add_insecure_port(f"unix:{tmp_path}/s")
    await server.start()
    reader, writer = await asyncio.open_unix_connection(f"{tmp_path}/s")
    try:
        frames = Frames()
        writer.write(frames.connection_preface())
        allowed = streams_allowed(await reader.read(1 << 16))
        assert allowed is not None
        assert allowed <= rpc.STREAMS_MAX
        for _ in range(CALLS):
            exchange, begin = frames.open(HEAD)
            writer.write(begin + frames.forget(exchange))
        async with asyncio.timeout(DEADLINE_S), grpc.aio.insecure_channel(f"unix:{tmp_path}/s") as other:
            assert await answered(other) == b"x"
        assert handler.most < CALLS
    finally:
        writer.close()
        await server.stop(None)
