"""Declarations of RPC methods: a path, a shape, and the types on both ends. No generated code."""

import enum
from typing import Any

import msgspec

from base import decoding

MESSAGE_BYTES_MAX = 4 * 1024 * 1024
"""The sender must cut larger messages (snapshots go in chunks, assignments in batches)."""


class Shape(enum.Enum):
    UNARY = "unary"
    SERVER_STREAM = "server_stream"
    CLIENT_STREAM = "client_stream"
    EXCHANGE = "exchange"
    """Calls on a common stream, one after the other, with two messages each. A call with a stream of its own takes
    several turns of the server's event loop: too much for a thousand calling nodes."""


class Method[Req, Resp]:
    """`Method("/shoal.Dispatcher/Heartbeat", HeartbeatRequest, HeartbeatResponse)`; immutable, made once."""

    def __init__(self, path: str, request: type[Req], response: type[Resp], shape: Shape = Shape.UNARY) -> None:
        self.path = path
        self.shape = shape
        self._encoder = msgspec.msgpack.Encoder()
        self._request = decoding.msgpack_decoder(request)
        self._response = decoding.msgpack_decoder(response)

    def encode(self, message: Any) -> bytes:
        return self._encoder.encode(message)

    def decode_request(self, data: bytes) -> Req:
        """Raises msgspec.ValidationError for a message of another shape: the trust boundary."""
        return self._request.decode(data)

    def decode_response(self, data: bytes) -> Resp:
        return self._response.decode(data)
