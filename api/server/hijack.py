"""A hijacked connection: raw bytes both ways, with half-close and back-pressure (v1.24 section 4.2)."""

import asyncio
import contextlib
import fcntl
import struct
import termios

from aiohttp import web
from aiohttp.abc import AbstractStreamWriter

from api.server.connection import Connection

READ_BUFFER_BYTES = 256 * 1024
"""Beyond this much unread input the client is held back."""
HEAD_S = 2.0
"""The longest wait for a client to read the head of the response."""
_LOOK_S = 0.001


class Hijacked(web.StreamResponse):
    """A handler's return value after taking over the connection: nothing more is written."""

    async def prepare(self, request: web.BaseRequest) -> AbstractStreamWriter | None:
        del request
        return None

    async def write_eof(self, data: bytes = b"") -> None:
        del data

    @property
    def keep_alive(self) -> bool | None:
        return False


class _RawProtocol(asyncio.Protocol):
    def __init__(self, stream: RawStream, before: Connection) -> None:
        self._stream = stream
        self._before = before

    def data_received(self, data: bytes) -> None:
        self._stream.feed(data)

    def eof_received(self) -> bool:
        self._stream.feed_eof()
        return True  # keep our side open: the client only closed its stdin

    def pause_writing(self) -> None:
        self._stream.writable.clear()

    def resume_writing(self) -> None:
        self._stream.writable.set()

    def connection_lost(self, error: Exception | None) -> None:
        self._stream.lose()
        self._before.connection_lost(error)


class RawStream:
    """The connection after the switch."""

    def __init__(self, transport: asyncio.Transport, connection: Connection, early_input: bytes = b"") -> None:
        self._transport = transport
        self._held: list[bytes] = []
        self._held_bytes = 0
        self._arrived = asyncio.Event()
        self._eof = False
        self._lost = asyncio.Event()
        self.writable = asyncio.Event()
        self.writable.set()
        self._head_read = False
        self.linger_s = 0.0
        """How long `close` waits for the client to close first. A client that still sends gets an error from a closed
        connection, and many then drop the output that they have not read yet."""
        self.response: web.StreamResponse = Hijacked()
        if first := early_input + connection.take_over():
            self.feed(first)
        if connection.has_eof:
            self.feed_eof()
        transport.set_protocol(_RawProtocol(self, connection))
        transport.resume_reading()

    def feed(self, data: bytes) -> None:
        self._held.append(data)
        self._held_bytes += len(data)
        self._arrived.set()
        if self._held_bytes > READ_BUFFER_BYTES:
            self._transport.pause_reading()

    def feed_eof(self) -> None:
        self._eof = True
        self._arrived.set()

    def lose(self) -> None:
        self._lost.set()
        self.writable.set()
        self.feed_eof()

    async def read(self) -> bytes:
        """The client's next bytes; `b""` after the client has closed its sending side or has gone."""
        await self._arrived.wait()
        data = b"".join(self._held)  # copies nothing if there is a single piece
        self._held.clear()
        self._held_bytes = 0
        if not self._eof:
            self._arrived.clear()
            self._transport.resume_reading()
        return data

    async def write(self, data: bytes) -> None:
        """Send; waits while the client is slow. Raises ConnectionResetError if the client is gone."""
        await self.writable.wait()
        if not self._head_read:
            await self._wait_until_head_is_read()
        if self._lost.is_set() or self._transport.is_closing():
            raise ConnectionResetError("the client is gone")
        self._transport.write(data)

    async def _wait_until_head_is_read(self) -> None:
        """docker-py loses output that it reads together with the head of the response: its HTTP client keeps these
        bytes, and docker-py goes on at the socket."""
        clock = asyncio.get_running_loop().time
        end = clock() + HEAD_S
        while self._count_unread_bytes() and clock() < end and not self._lost.is_set():
            await asyncio.sleep(_LOOK_S)
        self._head_read = True

    def _count_unread_bytes(self) -> int:
        """Bytes that the client has not read yet. By TCP, bytes that have not arrived."""
        try:
            response = fcntl.ioctl(self._transport.get_extra_info("socket").fileno(), termios.TIOCOUTQ, bytes(4))
        except AttributeError, OSError, ValueError:  # the connection is gone, or is none of the kernel's
            return 0
        return int(struct.unpack("i", response)[0])

    async def write_eof(self) -> None:
        """Close our sending side; the client may still send."""
        if self._transport.can_write_eof() and not self._transport.is_closing():
            self._transport.write_eof()

    async def close(self) -> None:
        """Flush and close."""
        try:
            if self.linger_s:
                with contextlib.suppress(TimeoutError, OSError):
                    await self.write_eof()
                    async with asyncio.timeout(self.linger_s):
                        while await self.read():
                            pass
        finally:
            self._transport.close()

    def abort(self) -> None:
        """Cut the connection: unsent bytes are lost."""
        self._transport.abort()

    async def wait_lost(self) -> None:
        """Until the connection is gone."""
        await self._lost.wait()
