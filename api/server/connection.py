"""A client connection: aiohttp's HTTP/1.1 handler, taught to hand the connection over to a stream.

The hard part of hijacking are the bytes that a client sends right behind its request. Between two requests, bytes are
held until a whole head is here (`api.wire.hijack`). If this request takes the connection over, its own bytes go to the
parser and the rest waits in `held` until `RawStream` takes the transport.

This leans on aiohttp's RequestHandler (`data_received`, `eof_received`, `_messages`); the dependency's range is narrow,
and tests/unit/api/test_server.py and test_connection.py pin the behaviour.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Any, cast

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError
from aiohttp.web_protocol import RequestHandler

from api.server.access.identity import Identity
from api.wire import hijack
from base.ids import swarm_id

log = logging.getLogger(__name__)


class Connection(RequestHandler):
    """The protocol of an accepted connection until its hijacking."""

    __slots__ = (
        "_head",
        "_held",
        "_hijacker",
        "_last",
        "_own",
        "held_eof",
        "http2",
        "id",
        "identity",
        "on_connect",
        "taking_over",
    )

    def __init__(self, server: web.Server, **kwargs: Any) -> None:
        super().__init__(server, **kwargs)
        self._head = bytearray()
        self._held = bytearray()
        self._own = 0
        self._last: tuple[Any, Any] | None = None
        self._hijacker: object = None
        self.taking_over = False
        self.held_eof = False
        self.http2 = False
        """The client began with HTTP/2's preface, and reads no response of HTTP/1.1."""
        self.id = swarm_id()
        self.identity: Identity | None = None
        self.on_connect: Callable[[asyncio.Transport], Identity] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if self.on_connect is not None:
            self.identity = self.on_connect(cast(asyncio.Transport, transport))

    @property
    def is_between_requests(self) -> bool:
        """Whether the last request has come whole, answered or not: the next byte then begins another request.

        Only the bytes fed to the parser show this. aiohttp's own signs of idleness come some turns of the event loop
        later: a body arriving in between would be taken for a head, and an early hijack would be missed.
        """
        return self._last is None or self._last[1].is_eof()

    def data_received(self, data: bytes) -> None:
        if self.taking_over:
            self._buffer_during_hijack(data)
        elif self._upgraded:  # a websocket from here on
            super().data_received(data)
        elif self._head or (self.is_between_requests and data):
            self._head += data
            if hijack.is_head_complete(self._head) or hijack.begins_no_request(self._head):
                self._process_request_head()
        else:
            self._feed_parser(data)

    def log_exception(self, *args: Any, **kw: Any) -> None:
        """Malformed HTTP is the client's failure, not ours."""
        error = kw.get("exc_info")
        if isinstance(error, HttpProcessingError):
            log.info("request refused status=%d error=%.200s", error.code, " ".join(error.message.split()))
        else:
            super().log_exception(*args, **kw)

    def _feed_parser(self, data: bytes) -> None:
        super().data_received(data)
        if self._messages:
            self._last = self._messages[-1]

    def _process_request_head(self) -> None:
        data, self._head = bytes(self._head), bytearray()
        split = hijack.find_hijack_split(data)
        if split is None:
            self._feed_parser(data)
            return
        self.taking_over = True
        self.http2 = data.startswith(hijack.HTTP2_PREFACE)
        self._own = split.body_bytes
        self._feed_parser(split.head)
        self._hijacker = self._last and self._last[0]
        self._buffer_during_hijack(data[split.head_bytes :])

    def _buffer_during_hijack(self, data: bytes) -> None:
        own, rest = data[: self._own], data[self._own :]
        self._own -= len(own)
        if own:
            self._feed_parser(own)
        if rest:
            self._held += rest
            if len(self._held) > hijack.HEAD_BYTES_MAX:
                self._pause_transport_reading()

    def eof_received(self) -> bool | None:  # type: ignore[override]
        if self.taking_over:
            self.held_eof = True
            return True
        return super().eof_received()

    def take_held(self) -> bytes:
        """The bytes sent by the client behind its request."""
        held, self._held = bytes(self._held), bytearray()
        return held

    def resume_plain_http(self, message: object) -> None:
        """The request was answered in the ordinary way (an error): go on as a plain HTTP connection.

        `message` is the parsed head of the request; a request before the hijacking request changes nothing. An
        HTTP/2 connection ends after the response.
        """
        if self.taking_over and message is self._hijacker and not self.http2:
            self.taking_over = False
            rest = self.take_held()
            if self.held_eof and self.transport is not None:
                self.transport.close()
            elif rest:
                self.data_received(rest)


class ConnectionServer(web.Server):
    """Makes a `Connection` for each accepted client."""

    def __call__(self, on_connect: Callable[[asyncio.Transport], Identity] | None = None) -> Connection:
        connection = Connection(self, loop=asyncio.get_running_loop(), **self._kwargs)
        connection.on_connect = on_connect
        return connection
