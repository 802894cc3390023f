"""A client connection: aiohttp's HTTP/1.1 handler, which gets one request at a time.

Invariant: the parser sees no byte behind a request before that request has its response. So a handler can take the
connection over with all that the client has sent behind its request, and no request can be read as a part of another.

A client that closes its sending side still gets the responses to its whole requests. It cannot be told from a client
that has gone, so requests that end with their client say how long to go on (`end_with_client`).

This leans on aiohttp's RequestHandler (`data_received`, `finish_response`, `_messages`, its flow control); the
dependency's range is narrow, and tests/unit/api/test_server.py and test_connection.py pin the behaviour.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Any, cast

import msgspec
from aiohttp import HttpVersion11, StreamReader, web
from aiohttp.http import RawRequestMessage
from aiohttp.http_exceptions import HttpProcessingError
from aiohttp.web_protocol import RequestHandler

from api.errors import InvalidArgument
from api.server.access.identity import Identity
from api.wire import framing
from base.ids import swarm_id

log = logging.getLogger(__name__)

HELD_BYTES_MAX = 128 * 1024
"""A client that has sent more behind its current request has to wait."""


class Connection(RequestHandler):
    """The protocol of an accepted connection until its hijacking."""

    __slots__ = (
        "_body",
        "_end_timer",
        "_held",
        "_is_answered",
        "_is_broken",
        "_payload",
        "_searched",
        "_silence_s",
        "has_eof",
        "http2",
        "id",
        "identity",
        "on_connect",
    )

    def __init__(self, server: web.Server, **kwargs: Any) -> None:
        super().__init__(server, **kwargs)
        self._held = bytearray()
        """The bytes behind the current request."""
        self._searched = 0
        self._body: framing.SizedBody | framing.ChunkedBody = framing.SizedBody(0)
        self._payload: StreamReader | None = None
        self._is_answered = True
        self._is_broken = False
        """The start of the next request is unknown, so the connection ends after the response."""
        self._silence_s: Callable[[], float] | None = None
        self._end_timer: asyncio.TimerHandle | None = None
        self.has_eof = False
        self.http2 = False
        """The client began with HTTP/2's preface, and reads no response of HTTP/1.1."""
        self.id = swarm_id()
        self.identity: Identity | None = None
        self.on_connect: Callable[[asyncio.Transport], Identity] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if self.on_connect is not None:
            self.identity = self.on_connect(cast(asyncio.Transport, transport))

    def connection_lost(self, exc: BaseException | None) -> None:
        self._forget_end()
        if self._payload is not None and self._payload.is_eof():
            self._current_request = None  # aiohttp would drop the unread part of a whole body
        super().connection_lost(exc)

    def log_exception(self, *args: Any, **kw: Any) -> None:
        """Malformed HTTP is the client's failure, not ours."""
        error = kw.get("exc_info")
        if isinstance(error, HttpProcessingError):
            log.info("request refused status=%d error=%.200s", error.code, " ".join(error.message.split()))
        elif isinstance(error, InvalidArgument):  # in the rest of a body, after the response
            log.info("request body refused error=%s", error.message)
        else:
            super().log_exception(*args, **kw)

    # --- from bytes to requests ---

    def data_received(self, data: bytes) -> None:
        if not data or self._payload_parser is not None:  # aiohttp resumes its parser, or this is a websocket
            super().data_received(data)
        elif not self._is_broken:
            self._held += self._feed_body(data)
            self._advance()

    def _feed_body(self, data: bytes) -> bytes:
        """Returns the bytes behind the body."""
        if self._body.is_complete:
            return data
        try:
            own, rest = self._body.take(data)
        except InvalidArgument as error:
            self._fail_body(error)
            return b""
        super().data_received(own)
        return rest

    def _fail_body(self, error: InvalidArgument) -> None:
        self._is_broken = True
        if self._payload is not None:
            self._payload.set_exception(error)

    def _advance(self) -> None:
        """Begin the next request if it is its turn, and end the connection if none can follow."""
        if self._is_answered and self._body.is_complete and not self._is_broken:
            self._begin_request()
        if self.has_eof and not self._body.is_complete and not self._is_broken:
            self._fail_body(InvalidArgument("the request body is incomplete: unexpected EOF"))
        if self._is_answered and (self.has_eof or self._is_broken):
            self.force_close()
        elif self._is_full():
            self._pause_transport_reading()

    def _begin_request(self) -> None:
        if self._held.startswith((b"\r", b"\n")):
            self._held = self._held.lstrip(b"\r\n")
        if not self._held:
            return
        if self._held.startswith(framing.HTTP2_PREFACE):
            self.http2 = True
            self._feed_head(framing.AS_GRPC)
            return
        end = framing.find_head_end(self._held, self._searched)
        self._searched = len(self._held) if end is None else 0
        if framing.begins_no_request(self._held):
            self._feed_head(bytes(self._held[:1]))  # the parser refuses it
            self._is_broken = True
        elif (end or len(self._held)) > framing.HEAD_BYTES_MAX:
            self._is_broken = True
            self._close_with_error("431 Request Header Fields Too Large", "the request's headers are too long")
        elif end is not None:
            head = bytes(self._held[:end])
            del self._held[:end]
            self._feed_head(framing.normalize_head(head))
            if self._held and not self._body.is_complete:
                self._held = bytearray(self._feed_body(bytes(self._held)))

    def _feed_head(self, head: bytes) -> None:
        """The parser says how the body is framed: no second reading of the headers can disagree with it."""
        super().data_received(head)
        self._is_answered = not self._messages
        message, self._payload = self._messages[-1] if self._messages else (None, None)
        # The parser would skip the body of a CONNECT, and read it as the next request.
        if not isinstance(message, RawRequestMessage) or message.method == "CONNECT":
            self._is_broken = True
        elif message.chunked:
            self._body = framing.ChunkedBody()
        else:
            self._body = framing.SizedBody(int(message.headers.get("Content-Length", "").lstrip("0") or 0))

    def _is_full(self) -> bool:
        return len(self._held) > HELD_BYTES_MAX and not self._is_answered

    def _resume_transport_reading(self) -> None:
        if not self._is_full() and not self.has_eof:
            super()._resume_transport_reading()

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        self._forget_end()
        response, is_lost = await super().finish_response(request, resp, start_time)
        if request.version < HttpVersion11 and response.content_length is None:
            response.force_close()  # only the end of the connection shows the end of this body
        if response.keep_alive and not is_lost:
            was_full, self._is_answered = self._is_full(), True
            self._advance()
            if was_full and not self._reading_paused:
                self._resume_transport_reading()
        return response, is_lost

    # --- a client that sends no more ---

    def eof_received(self) -> bool:  # type: ignore[override]
        if self._payload_parser is not None:
            return False  # a websocket has no half-close
        self.has_eof = True
        self._advance()
        self._schedule_end()
        return True

    def end_with_client(self, silence_s: Callable[[], float]) -> None:
        """For the current request. Once the client sends no more, the connection is closed when the response has been
        silent for so long, which cancels the handler. While the response goes on, a write shows if the client has
        gone."""
        self._silence_s = silence_s
        self._schedule_end()

    def _schedule_end(self) -> None:
        if self.has_eof and self._silence_s is not None and self._end_timer is None:
            self._end_timer = self._loop.call_later(self._silence_s(), self._end_if_silent, self._count_sent_bytes())

    def _end_if_silent(self, sent_before: int) -> None:
        self._end_timer = None
        if self._silence_s is None or self.transport is None:
            return
        is_sending = self._count_sent_bytes() != sent_before or self.transport.get_write_buffer_size()
        if is_sending and self._silence_s():
            self._schedule_end()
        elif is_sending or self._count_sent_bytes():
            self.transport.abort()
        else:
            self._close_with_error("499 Client Closed Request", "context canceled: the client has stopped sending")

    def _close_with_error(self, status: str, message: str) -> None:
        """For a request that no handler responds to."""
        if self.transport is not None:
            body = msgspec.json.encode({"message": message}) + b"\n"
            head = f"HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n"
            self.transport.write(f"{head}Connection: close\r\n\r\n".encode() + body)
        self.force_close()

    def _count_sent_bytes(self) -> int:
        return 0 if self._current_request is None else self._current_request.writer.output_size

    def _forget_end(self) -> None:
        if self._end_timer is not None:
            self._end_timer.cancel()
        self._silence_s = self._end_timer = None

    # --- other protocols ---

    def take_over(self) -> bytes:
        """End HTTP. Returns the bytes that the client has sent behind its request."""
        self._forget_end()
        held, self._held = bytes(self._held), bytearray()
        return held

    def set_parser(self, *args: Any, **kwargs: Any) -> None:
        """A websocket begins."""
        super().set_parser(*args, **kwargs)
        super().data_received(self.take_over())
        if self.has_eof and self.transport is not None:
            self.transport.close()
        elif not self._reading_paused:
            self._resume_transport_reading()


class ConnectionServer(web.Server):
    """Makes a `Connection` for each accepted client."""

    def __call__(self, on_connect: Callable[[asyncio.Transport], Identity] | None = None) -> Connection:
        connection = Connection(self, loop=asyncio.get_running_loop(), **self._kwargs)
        connection.on_connect = on_connect
        return connection
