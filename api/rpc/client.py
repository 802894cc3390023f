"""The client's side: a call, typed on both ends, failing with our error kinds."""

import asyncio
from collections.abc import AsyncGenerator
from typing import Any

import grpc

from api.errors import Unavailable
from api.rpc.errors import NoResponse, from_rpc
from api.rpc.methods import MESSAGE_BYTES_MAX, Method
from base.supervise import run_alongside

CONNECT_S = 5.0
"""For a single try to connect. TCP, TLS and the first frames take four round trips, and a lost packet costs a second. A
refusing host is asked again at once; a dead host costs all of this time."""

CHANNEL_OPTIONS: list[tuple[str, Any]] = [
    ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
    ("grpc.keepalive_time_ms", 5_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.initial_reconnect_backoff_ms", 100),
    # More than the name says: gRPC also gives up an unfinished connection after this time.
    ("grpc.min_reconnect_backoff_ms", int(CONNECT_S * 1000)),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
]
"""For every channel between nodes. The server sets `grpc.http2.min_ping_interval_without_data_ms` to match."""

FREE_MAX = 64
"""Idle streams to a peer, kept for the next calls."""


async def call[Req, Resp](
    channel: grpc.aio.Channel, method: Method[Req, Resp], request: Req, *, timeout: float
) -> Resp:
    """A unary call.

    Raises:
        ShoalError: the server's kind of error, or Unavailable if the server can't be reached within `timeout` seconds.

    Cancellation: the server may or may not have acted.
    """
    invocation = channel.unary_unary(method.path)(method.encode(request), timeout=timeout)

    async def response() -> Resp:
        return method.decode_response(await invocation)

    # gRPC raises CancelledError when another task closes the channel. That must not end the caller.
    try:
        async with run_alongside(response()) as attempt:
            await asyncio.wait([attempt])
            if attempt.cancelled():
                raise Unavailable("the connection was closed")
            return attempt.result()
    except grpc.aio.AioRpcError as error:
        raise from_rpc(error) from None
    finally:
        invocation.cancel()


async def call_stream[Req, Resp](
    channel: grpc.aio.Channel, method: Method[Req, Resp], request: Req
) -> AsyncGenerator[Resp]:
    """A request with a stream of responses. Closing the generator (contextlib.aclosing) cancels the call."""
    invoke = channel.unary_stream(method.path)(method.encode(request))
    try:
        async for data in invoke:
            yield method.decode_response(data)
    except grpc.aio.AioRpcError as error:
        raise from_rpc(error) from None
    finally:
        invoke.cancel()


class Exchange[Req, Resp]:
    """Calls of an EXCHANGE method, a single call at a time. The first call begins the stream; after an error the stream
    is of no use."""

    def __init__(self, channel: grpc.aio.Channel, method: Method[Req, Resp]) -> None:
        self._channel = channel
        self._method = method
        self._stream: grpc.aio.StreamStreamCall | None = None

    async def call(self, request: Req, *, timeout: float | None) -> Resp:
        """As `call`; without a timeout, the call lasts as long as the other side lives."""
        if self._stream is None:
            self._stream = self._channel.stream_stream(self._method.path)()
        try:
            async with asyncio.timeout(timeout):
                if not self._stream.done():
                    await self._stream.write(self._method.encode(request))
                response = await self._stream.read()
        except TimeoutError:
            raise NoResponse("the node did not respond in time") from None
        except grpc.aio.AioRpcError as error:
            raise from_rpc(error) from None
        if response is grpc.aio.EOF:
            raise Unavailable("the node closed the stream")
        return self._method.decode_response(response)

    @property
    def ended(self) -> bool:
        """The other side, or the connection, has ended the stream."""
        return self._stream is not None and self._stream.done()

    def close(self) -> None:
        """End the stream (contextlib.closing)."""
        if self._stream is not None:
            self._stream.cancel()


class Exchanges[Req, Resp]:
    """Calls of an EXCHANGE method to a peer, many at a time: each takes a free stream, or opens a new stream, and
    leaves it to the next call. Owns the channel."""

    def __init__(self, channel: grpc.aio.Channel, method: Method[Req, Resp]) -> None:
        self._channel = channel
        self._method = method
        self._free: list[Exchange[Req, Resp]] = []
        self._closed = False

    async def call(self, request: Req, *, timeout: float) -> Resp:
        """As the function `call`."""
        exchange = self._take_exchange()
        try:
            response = await exchange.call(request, timeout=timeout)
        except BaseException:  # cancelled too: the response would be the next call's
            exchange.close()
            raise
        if self._closed or len(self._free) >= FREE_MAX:
            exchange.close()
        else:
            self._free.append(exchange)
        return response

    def _take_exchange(self) -> Exchange[Req, Resp]:
        while self._free:
            exchange = self._free.pop()
            if not exchange.ended:
                return exchange
        return Exchange(self._channel, self._method)

    async def close(self, grace_s: float | None = None) -> None:
        """Close the channel; calls under way may take `grace_s` to end."""
        self._closed = True
        for exchange in self._free:
            exchange.close()
        self._free.clear()
        await self._channel.close(grace_s)
