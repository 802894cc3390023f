"""The blocking client of the API. `aio.py` has the one for an event loop."""

import contextlib
import http.client
import json
import select
import socket
from collections.abc import Callable, Iterable, Iterator, Mapping
from http import HTTPStatus
from typing import Final, Self
from urllib.parse import quote, urlencode

import msgspec

from api.client import uiuser
from api.client.pipeline import Request, Response, exchange, read_response
from api.client.responses import decode, error_of
from api.client.target import Target
from api.client.tls import CHUNK_BYTES
from api.client.transport import CONNECT_S, Transport, transport_for
from api.errors import KIND_HEADER, Unavailable
from api.types.levels import LEVEL, LEVEL_HEADER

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
        self._ahead: list[tuple[Request, Response | Unreachable]] = []
        self._is_listing = False
        self._can_pipeline = True
        self._on_unavailable: Callable[[], None] | None = None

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

    @contextlib.contextmanager
    def on_unavailable(self, action: Callable[[], None]) -> Iterator[None]:
        """Within a block, `request` calls `action` before it raises Unavailable. The request is not repeated."""
        before, self._on_unavailable = self._on_unavailable, action
        try:
            yield
        finally:
            self._on_unavailable = before

    def switch_to(self, other: Client) -> None:
        """Further requests go to the daemon of `other`, which must not be used or closed afterwards."""
        self.disconnect()
        self.transport.close()
        self.target, self.transport, self._connection = other.target, other.transport, other._connection
        self._ahead = []

    def disconnect(self) -> None:
        """The next request opens a new connection."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def get[T](self, path: str, kind: type[T], headers: Headers | None = None, /, **query: object) -> T:
        return decode(self.request("GET", path, None, headers, **query), kind)

    def post[T](
        self, path: str, kind: type[T], body: object = None, headers: Headers | None = None, /, **query: object
    ) -> T:
        return decode(self.request("POST", path, body, headers, **query), kind)

    def request(
        self, method: str, path: str, body: object = None, headers: Headers | None = None, /, **query: object
    ) -> bytes:
        """The body of the response. `body` is sent as JSON."""
        request = Request(method, self._build_url(path, query), *_encode_body(body, headers))
        if self._is_listing:
            raise _Listed([request])
        try:
            return self._send(request)
        except Unavailable:
            if self._on_unavailable is not None:
                self._on_unavailable()
            raise

    def _send(self, request: Request) -> bytes:
        if (response := self._take_ahead(request)) is None:
            with self._use_connection() as connection:
                connection.request(*request)
                with connection.getresponse() as received:
                    response = read_response(received)
        if response.status >= 300:
            raise error_of(*response)
        return response.content

    @contextlib.contextmanager
    def read_ahead(self, reads: Iterable[Callable[[], object]]) -> Iterator[None]:
        """Sends the first request of each function at once, in this order. Within the block, an equal request gets that
        response, or that error, without a round trip.

        A response is used once. Any other request discards them all, so none is older than a change, a repetition or a
        wait's next poll. The block need not use them all, so the requests must be harmless to make and to repeat. Only
        the first is never repeated here, so it may be a change if the block begins with it. The others are handled
        after it, also if it fails.

        A function is called, and stopped at its first request. It must have no effect before that. If it begins with a
        `read_ahead` of its own, all those requests count.
        """
        requests = self._list_requests(reads)
        if self._is_listing and requests:
            raise _Listed(requests)
        waiting = [request for request, _ in self._ahead]
        if len(requests) < 2 or not self._can_pipeline or all(request in waiting for request in requests):
            yield
            return
        self._ahead = []
        try:
            self._send_ahead(requests)
            yield
        finally:
            self._ahead = []

    def _list_requests(self, reads: Iterable[Callable[[], object]]) -> list[Request]:
        requests = []
        was_listing, self._is_listing = self._is_listing, True
        try:
            for read in reads:
                try:
                    read()
                except _Listed as listed:
                    requests += listed.requests
        finally:
            self._is_listing = was_listing
        return requests

    def _send_ahead(self, requests: list[Request]) -> None:
        """Those that get no response here are sent again when they are made."""
        try:
            while unsent := requests[len(self._ahead) :]:
                with self._use_connection() as connection:
                    for request, response in zip(unsent, exchange(connection, unsent), strict=False):
                        self._ahead.append((request, response))
                        if response.status == HTTPStatus.SERVICE_UNAVAILABLE:  # each of the others would wait as long
                            self.disconnect()
                            return
                    if connection.sock is None:
                        return
        except Unreachable as error:
            if self._ahead:  # the cause may be a proxy that takes only one request at a time
                self._can_pipeline = False
            else:
                self._ahead.append((requests[0], error))

    def _take_ahead(self, request: Request) -> Response | None:
        for position, (sent, response) in enumerate(self._ahead):
            if sent == request:
                del self._ahead[position]
                if isinstance(response, Unreachable):
                    raise response
                return response
        self._ahead = []
        return None

    @contextlib.contextmanager
    def _use_connection(self) -> Iterator[http.client.HTTPConnection]:
        try:
            with self._translate_connection_errors():
                yield self._idle_connection()
        except BaseException:
            self.disconnect()  # the response may still arrive
            raise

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
            with connection.getresponse() as response:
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
            if isinstance(error, TimeoutError) and not error.strerror:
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


class _Listed(BaseException):
    """Stops a function for `read_ahead`. It is no Exception, so that the function does not handle it."""

    def __init__(self, requests: list[Request]) -> None:
        self.requests = requests


def _encode_body(body: object, headers: Headers | None) -> tuple[bytes | None, dict[str, str]]:
    sent = {LEVEL_HEADER: str(LEVEL), **uiuser.user_headers(), **(headers or {})}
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
