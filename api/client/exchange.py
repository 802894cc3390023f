"""One HTTP/1.1 exchange over any byte stream, which the request may take over afterwards."""

import string
from collections.abc import AsyncIterator, Mapping
from typing import Final, Protocol
from urllib.parse import quote

import h11

from api.errors import InvalidArgument, Unavailable

HEAD_BYTES_MAX: Final = 128 << 10
BODY_BYTES_MAX: Final = 64 << 20
"""Of a response that is read whole."""


class ByteStream(Protocol):
    async def read(self) -> bytes:
        """`b""` at the end."""

    async def write(self, data: bytes) -> None: ...


class Exchange:
    """Methods raise Unavailable when the connection breaks or the response is malformed."""

    def __init__(self, stream: ByteStream) -> None:
        self._stream = stream
        self._connection = h11.Connection(h11.CLIENT, max_incomplete_event_size=HEAD_BYTES_MAX)
        self.status = 0
        self.headers: dict[str, str] = {}
        """By name in lower case."""

    async def request(self, method: str, target: str, headers: Mapping[str, str], body: bytes | None = b"") -> None:
        """`body`: None if `upload` follows. Raises InvalidArgument for a header that HTTP does not allow."""
        length = {"Transfer-Encoding": "chunked"} if body is None else {"Content-Length": str(len(body))}
        fields = {"Host": "shoald", "Connection": "close", **headers, **length}
        try:
            head = h11.Request(
                method=method,
                # Shoal's server accepts bytes beyond ASCII in a path, and h11 sends only their escapes.
                target=quote(_bytes_of(target), safe=string.punctuation),
                headers=[(name.encode(), _bytes_of(value)) for name, value in fields.items()],
            )
        except h11.LocalProtocolError:
            raise InvalidArgument("the request has an invalid header") from None
        if body is None:
            await self._send(head)
        else:
            await self._send(head, h11.Data(data=body), h11.EndOfMessage())

    async def upload(self, body: AsyncIterator[bytes]) -> None:
        async for data in body:
            if data:  # an empty chunk would end the body
                await self._send(h11.Data(data=data))
        await self._send(h11.EndOfMessage())

    async def _send(self, *events: h11.Event) -> None:
        await self._stream.write(b"".join(self._connection.send(event) or b"" for event in events))

    async def read_head(self) -> None:
        head = await self._next_event()
        if not isinstance(head, h11.Response | h11.InformationalResponse):
            raise Unavailable("its response was cut off")
        self.status = head.status_code
        self.headers = {name.decode(): value.decode("latin-1") for name, value in head.headers}

    @property
    def streams(self) -> bool:
        return self.headers.get("transfer-encoding") == "chunked"

    @property
    def after_head(self) -> bytes:
        """After status 101: the first bytes of the stream, which have arrived together with the head."""
        return self._connection.trailing_data[0]

    async def pieces(self) -> AsyncIterator[bytes]:
        """The body as it arrives."""
        while isinstance(event := await self._next_event(), h11.Data):
            yield bytes(event.data)

    async def body(self) -> bytes:
        whole = bytearray()
        async for data in self.pieces():
            whole += data
            if len(whole) > BODY_BYTES_MAX:
                raise Unavailable(f"its response is larger than {BODY_BYTES_MAX} bytes")
        return bytes(whole)

    async def _next_event(self) -> object:
        has_ended = False
        try:
            while (event := self._connection.next_event()) is h11.NEED_DATA:
                data = await self._stream.read()
                has_ended = not data
                self._connection.receive_data(data)
        except h11.RemoteProtocolError:
            raise Unavailable("its response was cut off" if has_ended else "its response is malformed") from None
        return event


def _bytes_of(text: str) -> bytes:
    """As they arrived at the server, which decodes with the same rule."""
    return text.encode(errors="surrogateescape")
