"""A gRPC client on a connection that the peer has opened."""

import asyncio
import contextlib
import urllib.parse
from collections.abc import AsyncIterator, Sequence
from typing import Any

from api.errors import Cancelled, NotFound, NotSupported, ShoalError, Upstream
from api.wire.protobuf import Message, decode, encode
from base.http.http2 import Broken, Exchange, Frames, request
from worker.engine.buildkit.relay import Stream

MESSAGE_BYTES_MAX = 16 << 20
MESSAGES_AT_ONCE = 500
"""Others have their turn on the event loop after so many: the list of a large build context has 100,000."""
_PREFIX_BYTES = 5
"""Before each message: one byte for compression, and the message's length."""
_GONE = "the client is gone"


class Connection:
    """The client's side of a connection: call `begin`, then `run` until the connection ends."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._frames = Frames()
        self._writing = asyncio.Lock()
        self._calls: dict[Exchange, Call[Any, Any]] = {}
        self._small = bytearray()
        """Small frames for which no caller waits: window updates and resets."""
        self._flush = asyncio.Event()
        self._lost = False

    async def begin(self) -> None:
        """Raises Cancelled."""
        async with self._writing:
            await self._write(self._frames.connection_preface())

    async def run(self) -> None:
        """Read frames until the peer closes the connection or breaks the protocol. All calls end then."""
        try:
            async with asyncio.TaskGroup() as group:
                flushing = group.create_task(self._write_small(), name="session-flush")
                await self._read()
                flushing.cancel()
        finally:
            self._lost = True
            for call in self._calls.values():
                call.news()

    async def _read(self) -> None:
        with contextlib.suppress(Broken, ConnectionError, ShoalError):
            while data := await self._stream.read():
                response, changed = self._frames.receive(data)
                self._send_later(response)
                for exchange in changed:
                    if exchange in self._calls:
                        self._calls[exchange].news()

    def _send_later(self, data: bytes) -> None:
        if data:
            self._small += data
            self._flush.set()

    async def _write_small(self) -> None:
        with contextlib.suppress(Cancelled):
            while True:
                await self._flush.wait()
                self._flush.clear()
                async with self._writing:
                    if self._small:
                        await self._write(b"")

    async def _write(self, data: bytes) -> None:
        """Send data after all pending small frames. The acknowledgement of a setting must come before its first use."""
        small, self._small = self._small, bytearray()
        try:
            await self._stream.write(bytes(small) + data)
        except ConnectionError:
            raise Cancelled(_GONE) from None
        except asyncio.CancelledError:
            self._small[:0] = small
            raise

    def check(self) -> None:
        """Raises Cancelled when the other side is gone."""
        if self._lost:
            raise Cancelled(_GONE)

    @contextlib.asynccontextmanager
    async def call[M: Message](
        self, path: str, kind: type[M], metadata: Sequence[tuple[str, str]] = ()
    ) -> AsyncIterator[Call[Any, M]]:
        """Make a call for the time of a `with` block. Raises Cancelled."""
        async with self._writing:
            self.check()
            if self._frames.leaving:
                raise Cancelled(_GONE)
            exchange, head = self._frames.open(request(path, metadata))
            call = self._calls[exchange] = Call[Any, M](self, exchange, kind)
            try:
                await self._write(head)
            except BaseException:
                del self._calls[exchange]
                self._frames.forget(exchange)  # the peer never got the request
                raise
        try:
            yield call
        finally:
            del self._calls[exchange]
            self._send_later(self._frames.forget(exchange))

    async def send(self, exchange: Exchange, body: memoryview, *, last: bool) -> int:
        """Send as much as the peer accepts now; returns the number of sent bytes. Raises Cancelled."""
        async with self._writing:
            self.check()
            size, data = self._frames.encode_data(exchange, body, last=last)
            try:
                if data:
                    await self._write(data)
            except asyncio.CancelledError:
                self._frames.refund_window(size)
                raise
        return size

    def read_all(self, exchange: Exchange) -> None:
        """The caller has read all data and waits for more."""
        self._send_later(self._frames.read_all(exchange))


class Call[Send: Message, M: Message]:
    """One call with messages in both directions."""

    def __init__(self, connection: Connection, exchange: Exchange, kind: type[M]) -> None:
        self._connection = connection
        self._exchange = exchange
        self._kind = kind
        self._sending = asyncio.Lock()
        self._came, self._capacity = asyncio.Event(), asyncio.Event()

    def news(self) -> None:
        """Something came, or the other side takes more, or is gone."""
        self._came.set()
        self._capacity.set()

    async def receive(self) -> list[M]:
        """Received messages, at least one; an empty list after the end of the call. Raises error kinds."""
        while True:
            self._came.clear()
            if messages := _take_messages(self._exchange.came):
                await asyncio.sleep(0)
                return [decode(self._kind, data) for data in messages]
            if self._exchange.ended:
                _raise_peer_error(self._exchange)
                return []
            self._connection.check()
            self._connection.read_all(self._exchange)
            await self._came.wait()

    async def send(self, *messages: Send, last: bool = False) -> None:
        """`last`: nothing follows. Raises error kinds; Upstream when the other side has ended the call."""
        encoded = [encode(message) for message in messages]
        body = memoryview(b"".join(part for payload in encoded for part in (_length_prefix(payload), payload)))
        async with self._sending:
            while body or last:
                if self._exchange.ended:
                    _raise_peer_error(self._exchange)
                    raise Upstream("the client ended the exchange")
                self._capacity.clear()
                sent = await self._connection.send(self._exchange, body, last=last)
                body = body[sent:]
                if not body:
                    return
                if not sent:
                    await self._capacity.wait()

    async def finish(self) -> None:
        """End the messages to the peer, and wait until the peer has ended the call."""
        if not self._exchange.ended:
            await self.send(last=True)
        while await self.receive():
            pass


def _length_prefix(message: bytes) -> bytes:
    return b"\0" + len(message).to_bytes(4, "big")


def _take_messages(came: bytearray) -> list[bytes]:
    """Remove complete messages from the received bytes. Raises Upstream."""
    messages: list[bytes] = []
    at = 0
    with memoryview(came) as whole:
        while len(whole) - at >= _PREFIX_BYTES and len(messages) < MESSAGES_AT_ONCE:
            start = at + _PREFIX_BYTES
            size = int.from_bytes(whole[at + 1 : start], "big")
            if whole[at] or size > MESSAGE_BYTES_MAX:
                raise Upstream("the client sent a message that is compressed or too long")
            if start + size > len(whole):
                break
            at = start + size
            messages.append(bytes(whole[start:at]))
    del came[:at]
    return messages


def _raise_peer_error(exchange: Exchange) -> None:
    """Raise the peer's error if the call has ended with an error."""
    code = exchange.said.get("grpc-status")
    message = urllib.parse.unquote(exchange.said.get("grpc-message", ""), errors="surrogateescape")
    match code:
        case "0":
            return
        case "1" | "14":
            raise Cancelled(_GONE)
        case "5":
            raise NotFound(message or "not found")
        case "12":
            raise NotSupported(message or "not implemented")
        case None:
            raise Upstream("the client aborted the request")
    raise Upstream(message or f"the client answered with code {code}")
