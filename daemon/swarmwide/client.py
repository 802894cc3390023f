"""One HTTP/1.1 exchange over a stream of the peer channel."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Mapping
from typing import TYPE_CHECKING, Final

from api.errors import Unavailable

if TYPE_CHECKING:
    from worker.peers.stream import PeerStream

HEAD_BYTES_MAX: Final = 128 << 10
BODY_BYTES_MAX: Final = 64 << 20
"""Of a response that is read whole."""
_STATUS = re.compile(r"HTTP/1\.[01] ([1-5]\d\d)\b")
_HEADER = re.compile(r"([\w-]+): *([ -~]*)", re.ASCII)
_CHUNK = re.compile(rb"[0-9a-fA-F]{1,12}")


class Exchange:
    """Methods raise Unavailable when the connection breaks or the response is malformed."""

    def __init__(self, stream: PeerStream) -> None:
        self._stream = stream
        self._buffer = b""
        self.status = 0
        self.headers: dict[str, str] = {}
        """By name in lower case."""

    async def request(self, method: str, target: str, headers: Mapping[str, str], body: bytes | None = b"") -> None:
        """`body`: None if `upload` follows."""
        length = {"Transfer-Encoding": "chunked"} if body is None else {"Content-Length": str(len(body))}
        fields = {"Host": "shoald", "Connection": "close", **headers, **length}
        lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in fields.items()), "", ""]
        await self._stream.write("\r\n".join(lines).encode(errors="surrogateescape") + (body or b""))

    async def upload(self, body: AsyncIterator[bytes]) -> None:
        async for data in body:
            if data:
                await self._stream.write(b"%x\r\n%b\r\n" % (len(data), data))
        await self._stream.write(b"0\r\n\r\n")

    async def read_head(self) -> None:
        first, *lines = (await self._until(b"\r\n\r\n")).decode("latin-1").split("\r\n")
        status = _STATUS.match(first)
        if status is None:
            raise Unavailable("its response is malformed")
        self.status = int(status[1])
        self.headers = {found[1].lower(): found[2] for line in lines if (found := _HEADER.fullmatch(line))}

    @property
    def streams(self) -> bool:
        return self.headers.get("transfer-encoding") == "chunked"

    async def pieces(self) -> AsyncIterator[bytes]:
        """The body as it arrives."""
        if not self.streams:
            length = self.headers.get("content-length", "0")
            async for data in self._exactly(int(length) if length.isdecimal() and len(length) < 16 else 0):
                yield data
            return
        while size := await self._chunk_size():
            async for data in self._exactly(size):
                yield data
            await self._until(b"\r\n")

    async def body(self) -> bytes:
        whole = bytearray()
        async for data in self.pieces():
            whole += data
            if len(whole) > BODY_BYTES_MAX:
                raise Unavailable(f"its response is larger than {BODY_BYTES_MAX} bytes")
        return bytes(whole)

    async def read(self) -> bytes:
        """After a hijack, the next bytes; `b""` at the end."""
        data, self._buffer = self._buffer, b""
        return data or await self._stream.read()

    async def write(self, data: bytes) -> None:
        """After a hijack. Empty: no more follows."""
        await (self._stream.write(data) if data else self._stream.end())

    async def _chunk_size(self) -> int:
        line = await self._until(b"\r\n")
        if not _CHUNK.fullmatch(line):
            raise Unavailable("its response is malformed")
        return int(line, 16)

    async def _exactly(self, size: int) -> AsyncIterator[bytes]:
        while size:
            if not self._buffer:
                await self._fill()
            data, self._buffer = self._buffer[:size], self._buffer[size:]
            size -= len(data)
            yield data

    async def _until(self, separator: bytes) -> bytes:
        while separator not in self._buffer:
            if len(self._buffer) > HEAD_BYTES_MAX:
                raise Unavailable("its response is malformed")
            await self._fill()
        found, _, self._buffer = self._buffer.partition(separator)
        return found

    async def _fill(self) -> None:
        data = await self._stream.read()
        if not data:
            raise Unavailable("its response was cut off")
        self._buffer += data
