"""Messages between two processes of the daemon, in MessagePack."""

import asyncio
import socket
import struct
from typing import Any, cast

import msgspec

from base import decoding

MESSAGE_BYTES_MAX = 20 * 1024 * 1024
"""More than the largest body of a request to the API."""
READ_BYTES = 64 * 1024
_LENGTH = struct.Struct(">I")


class Channel:
    """One end of a connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    @classmethod
    async def over(cls, connection: socket.socket) -> Channel:
        """Takes the socket over."""
        return cls(*await asyncio.open_unix_connection(sock=connection, limit=READ_BYTES))

    async def send(self, message: msgspec.Struct | bytes | str) -> None:
        """Waits while the other side is slow. Raises ConnectionError."""
        data = msgspec.msgpack.encode(message)
        self._writer.write(_LENGTH.pack(len(data)) + data)
        await self._writer.drain()

    async def receive[T](self, kind: type[T]) -> T:
        """The next message. Raises ConnectionError, also for a message that is none."""
        try:
            (length,) = _LENGTH.unpack(await self._reader.readexactly(_LENGTH.size))
            if length > MESSAGE_BYTES_MAX:
                raise ConnectionResetError("a message is too long")
            return decoding.from_msgpack(await self._reader.readexactly(length), kind)
        except asyncio.IncompleteReadError:
            raise ConnectionResetError("the other side hung up") from None
        except msgspec.MsgspecError as error:
            raise ConnectionResetError(f"failed to decode a message: {error}") from None

    async def receive_any(self) -> bytes | str:
        """The next message, if it is text or bytes. Raises ConnectionError."""
        received = await self.receive(cast(type[Any], Any))
        if not isinstance(received, bytes | str):
            raise ConnectionResetError("unexpected message type")
        return received

    async def wait_until_ended(self) -> None:
        """Until the other side hangs up, or sends something."""
        await self._reader.read(1)

    def close(self) -> None:
        self._writer.close()
