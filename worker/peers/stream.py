"""One connection of the peer channel: typed messages and byte chunks in frames.

A frame is one byte for its kind, four bytes for its length, and the payload. The end of the data is a frame too, so a
broken connection is never mistaken for a complete transfer.
"""

import asyncio
import enum
import struct

import msgspec

from api.errors import InvalidArgument, ShoalError, Unavailable
from api.rpc.errors import from_details, to_status
from api.rpc.server import Subject
from api.types.peers import PeerFailure
from base import decoding

CHUNK_BYTES = 256 << 10
"""The largest frame of data."""
FRAME_BYTES_MAX = 8 << 20
_HEADER = struct.Struct("!BI")


class _Kind(enum.IntEnum):
    MESSAGE = 1
    DATA = 2
    END = 3
    ERROR = 4


class NoConnection(Unavailable):
    """The connection has broken, or could not be made. The peer itself has reported no error."""


class PeerStream:
    """One task may read while another writes. Every method raises NoConnection when the connection breaks, and
    the reading ones raise the error that ended the other side's handler."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, peer: Subject) -> None:
        self._reader = reader
        self._writer = writer
        self.peer = peer
        """The other node, by its certificate. The role is `swarm-worker` or `swarm-manager`."""

    async def send(self, message: msgspec.Struct) -> None:
        await self._write_frame(_Kind.MESSAGE, msgspec.msgpack.encode(message))

    async def receive[T](self, kind: type[T]) -> T:
        frame, payload = await self._read_frame()
        if frame != _Kind.MESSAGE:
            raise InvalidArgument(f"node {self.peer.node_id} sent data where a message was expected")
        return self._decode(payload, kind)

    async def write(self, data: bytes) -> None:
        """Returns once the connection can take more."""
        for at in range(0, len(data), CHUNK_BYTES):
            await self._write_frame(_Kind.DATA, data[at : at + CHUNK_BYTES])

    async def end(self) -> None:
        """End the data. Messages and further data may follow."""
        await self._write_frame(_Kind.END, b"")

    async def read(self) -> bytes:
        """The next chunk; `b""` after the other side's `end`."""
        frame, payload = await self._read_frame()
        if frame == _Kind.END:
            return b""
        if frame != _Kind.DATA or not payload:
            raise InvalidArgument(f"node {self.peer.node_id} sent a message where data was expected")
        return payload

    async def fail(self, error: ShoalError) -> None:
        await self._write_frame(_Kind.ERROR, msgspec.msgpack.encode(PeerFailure(details=to_status(error)[1])))

    async def _write_frame(self, kind: _Kind, payload: bytes) -> None:
        try:
            if self._writer.is_closing():
                raise ConnectionResetError("the connection is closed")
            self._writer.writelines((_HEADER.pack(kind, len(payload)), payload))
            await self._writer.drain()
        except OSError as error:
            raise self._connection_lost_error(error) from None

    async def _read_frame(self) -> tuple[int, bytes]:
        try:
            kind, size = _HEADER.unpack(await self._reader.readexactly(_HEADER.size))
            if size > FRAME_BYTES_MAX:
                raise InvalidArgument(f"node {self.peer.node_id} sent a frame of {size} bytes")
            payload = await self._reader.readexactly(size)
        except asyncio.IncompleteReadError:
            raise self._connection_lost_error("it was closed") from None
        except OSError as error:
            raise self._connection_lost_error(error) from None
        if kind == _Kind.ERROR:
            details = self._decode(payload, PeerFailure).details
            raise from_details(details) or Unavailable(details)
        return kind, payload

    def _decode[T](self, payload: bytes, kind: type[T]) -> T:
        try:
            return decoding.from_msgpack(payload, kind)
        except msgspec.DecodeError as error:
            raise InvalidArgument(f"node {self.peer.node_id} sent an invalid message: {error}") from None

    def _connection_lost_error(self, cause: object) -> NoConnection:
        return NoConnection(f"lost the connection to node {self.peer.node_id}: {cause}")
