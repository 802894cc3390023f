"""The blocking client of the API. `aio.py` has the one for an event loop."""

from __future__ import annotations

import contextlib
import http.client
import json
import select
import socket
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, Self, TypeVar
from urllib.parse import quote, urlencode

import msgspec

from api.client import uiuser
from api.client.responses import decode, error_of
from api.client.target import Target
from api.client.tls import CHUNK_BYTES
from api.client.transport import CONNECT_S, Transport, transport_for
from api.errors import KIND_HEADER, Unavailable

T = TypeVar("T")
Headers = Mapping[str, str]

VERSION: Final = "/v1.55"
"""Older daemons refuse this version. They would ignore `WaitForAttach`."""
TIMEOUT_S: Final = 120.0


def segment(name: str) -> str:
    """A user's name as one segment of a path."""
    return quote(name, safe="", errors="replace")


class Client:
    """One connection for all requests, and one more for each stream. Use it as a context manager.

    Every method raises the daemon's error as its kind, and Unavailable without a response. Keyword arguments become
    the query; None is left out. Only streams may be opened by several threads at once.
    """

    def __init__(
        self,
        target: Target,
        *,
        version: str = VERSION,
        timeout_s: float | None = TIMEOUT_S,
        transport: Transport | None = None,
    ) -> None:
        """`version`: the prefix of paths; with "", the daemon uses its newest."""
        self.target, self.version, self.timeout_s = target, version, timeout_s
        self.transport: Transport = transport or transport_for(target)
        self._connection: http.client.HTTPConnection | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.disconnect()
        self.transport.close()

    @property
    def environment(self) -> dict[str, str]:
        """For docker commands that must reach the same daemon."""
        return self.transport.environment(self.target.environment())

    @contextlib.contextmanager
    def timeout(self, seconds: float | None) -> Iterator[None]:
        """Another time limit for the responses within a block."""
        before, self.timeout_s = self.timeout_s, seconds
        try:
            yield
        finally:
            self.timeout_s = before

    def disconnect(self) -> None:
        """The next request opens a new connection."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def get(self, path: str, kind: type[T], headers: Headers | None = None, /, **query: object) -> T:
        return decode(self.request("GET", path, None, headers, **query), kind)

    def post(
        self, path: str, kind: type[T], body: object = None, headers: Headers | None = None, /, **query: object
    ) -> T:
        return decode(self.request("POST", path, body, headers, **query), kind)

    def request(
        self, method: str, path: str, body: object = None, headers: Headers | None = None, /, **query: object
    ) -> bytes:
        """The body of the response. `body` is sent as JSON."""
        try:
            with self._translate_connection_errors():
                connection = self._idle_connection()
                connection.request(method, self._build_url(path, query), *_encode_body(body, headers))
                response = connection.getresponse()
                content = response.read()
        except BaseException:
            self.disconnect()  # the response may still arrive
            raise
        if response.status >= 300:
            raise error_of(response.status, response.getheader(KIND_HEADER), content)
        return content

    def stream(self, path: str, /, **query: object) -> Iterator[bytes]:
        """The body of a GET as it arrives, without a time limit."""
        with self._translate_connection_errors(), contextlib.closing(self.connect(None)) as connection:
            connection.request("GET", self._build_url(path, query))
            with connection.getresponse() as response:
                if response.status >= 300:
                    raise error_of(response.status, response.getheader(KIND_HEADER), response.read())
                while data := response.read1(CHUNK_BYTES):
                    yield data

    def stream_lines(self, path: str, /, **query: object) -> Iterator[list[bytes]]:
        """As `stream`, but the whole lines that each piece completes."""
        rest = b""
        for data in self.stream(path, **query):
            *lines, rest = (rest + data).split(b"\n")
            yield lines

    def upload(self, path: str, pieces: Iterable[bytes], content_type: str, /, **query: object) -> bytes:
        """POST a body while it is being made. Also raises the errors of `pieces`."""
        headers = {"Content-Type": content_type, "Transfer-Encoding": "chunked"}
        with self._translate_connection_errors(), contextlib.closing(self.connect(self.timeout_s)) as connection:
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # the response says why
                connection.request("POST", self._build_url(path, query), pieces, headers, encode_chunked=True)
            response = connection.getresponse()
            content = response.read()
        if response.status >= 300:
            raise error_of(response.status, response.getheader(KIND_HEADER), content)
        return content

    def hijack(self, path: str, body: object = None, /, **query: object) -> socket.socket:
        """A connection that a POST has turned into a byte stream; the caller closes it."""
        data, headers = _encode_body(body, {"Connection": "Upgrade", "Upgrade": "tcp"})
        with self._translate_connection_errors(), contextlib.ExitStack() as on_failure:
            connection = on_failure.enter_context(contextlib.closing(self.connect(self.timeout_s)))
            connection.request("POST", self._build_url(path, query), data, headers)
            stream: socket.socket = connection.sock
            with stream.makefile("rb", buffering=0) as file:  # unbuffered: what follows the head is the caller's
                status_line = file.readline(CHUNK_BYTES).split()
                response_headers = http.client.parse_headers(file)
            if len(status_line) < 2 or not status_line[1].isdigit():
                raise http.client.RemoteDisconnected("the connection ended without a response")
            if (status := int(status_line[1])) not in (101, 200):
                raise error_of(status, response_headers.get(KIND_HEADER), _read_error_body(stream, response_headers))
            on_failure.pop_all()
        stream.settimeout(None)
        return stream

    def connect(self, timeout_s: float | None) -> http.client.HTTPConnection:
        """A connection of the caller's own. Raises OSError."""
        connection = http.client.HTTPConnection("shoald")
        connection.sock = self.transport.connect()
        connection.sock.settimeout(timeout_s)
        return connection

    def _idle_connection(self) -> http.client.HTTPConnection:
        """A connection that the daemon has closed in the meantime is readable."""
        if self._connection is None or self._connection.sock is None or _is_readable(self._connection.sock):
            self.disconnect()
            self._connection = self.connect(self.timeout_s)
        self._connection.sock.settimeout(self.timeout_s)
        return self._connection

    def _build_url(self, path: str, query: Mapping[str, object]) -> str:
        texts = {
            name: value if isinstance(value, str) else json.dumps(value)
            for name, value in query.items()
            if value is not None
        }
        prefix = "" if path.startswith("/v1.") else self.version
        return prefix + path + (f"?{urlencode(texts, errors='replace')}" if texts else "")

    @contextlib.contextmanager
    def _translate_connection_errors(self) -> Iterator[None]:
        try:
            yield
        except (OSError, http.client.HTTPException) as error:
            if isinstance(error, TimeoutError):
                reason = f"no response within {self.timeout_s or CONNECT_S:.0f} s"
            elif isinstance(error, http.client.IncompleteRead):
                reason = "the connection ended in the middle of a response"
            else:
                reason = getattr(error, "strerror", "") or str(error)
            raise Unreachable(self.target, self.transport.failure() or reason) from None


class Unreachable(Unavailable):
    """The daemon has not responded. It may have carried out the request."""

    def __init__(self, target: Target, reason: str) -> None:
        super().__init__(f"cannot reach the daemon at {target.name}: {reason}")
        self.reason = reason


def _encode_body(body: object, headers: Headers | None) -> tuple[bytes | None, dict[str, str]]:
    sent = {**uiuser.user_headers(), **(headers or {})}
    if body is None:
        return None, sent
    return msgspec.json.encode(body), sent | {"Content-Type": "application/json"}


def _read_error_body(stream: socket.socket, headers: http.client.HTTPMessage) -> bytes:
    """Of an error."""
    with stream.makefile("rb") as file:
        if headers.get("Transfer-Encoding") == "chunked":
            return file.read(int(file.readline(32).strip() or b"0", 16))
        return file.read(min(int(headers.get("Content-Length") or CHUNK_BYTES), CHUNK_BYTES))


def _is_readable(stream: socket.socket) -> bool:
    poller = select.poll()  # the daemon's web UI may have descriptors beyond the range of select()
    poller.register(stream, select.POLLIN)
    return bool(poller.poll(0))
