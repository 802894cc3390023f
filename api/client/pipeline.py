"""Sends several requests before it reads their responses (RFC 9112 section 9.3.2), so that they cost one round trip.

The daemon handles them one after another, each with its own authorization.
"""

import http.client
import io
import socket
from collections.abc import Iterator, Sequence
from types import SimpleNamespace
from typing import Any, Final, NamedTuple, cast

from api.errors import KIND_HEADER

REQUESTS_MAX: Final = 30
"""The daemon stops reading at 32 waiting requests."""
BYTES_MAX: Final = 60_000
"""More might not fit into the buffers, and then both sides would wait for the other to read."""


class Request(NamedTuple):
    method: str
    url: str
    body: bytes | None
    headers: dict[str, str]


class Response(NamedTuple):
    status: int
    kind: str | None
    """The value of `errors.KIND_HEADER`."""
    content: bytes


def read_response(response: http.client.HTTPResponse) -> Response:
    return Response(response.status, response.getheader(KIND_HEADER), response.read())


def exchange(connection: http.client.HTTPConnection, requests: Sequence[Request]) -> Iterator[Response]:
    """Yields the responses to as many of the first requests as can be sent at once, at least one. Closes the connection
    if it is of no further use. Raises OSError and HTTPException."""
    messages = [_encode(request) for request in requests[:REQUESTS_MAX]]
    while len(messages) > 1 and sum(map(len, messages)) > BYTES_MAX:
        messages.pop()
    connection.sock.sendall(b"".join(messages))
    source = cast(socket.socket, _SharedReader(_Stream(connection.sock)))
    for request in requests[: len(messages)]:
        with http.client.HTTPResponse(source, method=request.method) as response:
            response.begin()
            result = read_response(response)
        if response.will_close:
            connection.close()
        yield result
        if connection.sock is None:
            return


def _encode(request: Request) -> bytes:
    pieces: list[bytes] = []
    connection = http.client.HTTPConnection("shoald")
    connection.sock = SimpleNamespace(sendall=pieces.append)
    connection.request(*request)
    return b"".join(pieces)


class _Stream(io.RawIOBase):
    """Unlike a file of `makefile`, it does not keep the socket open."""

    def __init__(self, stream: socket.socket) -> None:
        self._socket = stream

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._socket.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)


class _SharedReader(io.BufferedReader):
    """Stands in for the socket. Each response would close a file of its own, with the start of the next one in it."""

    def makefile(self, mode: str) -> _SharedReader:
        return self

    def close(self) -> None:
        pass
