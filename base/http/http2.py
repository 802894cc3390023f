"""The part of HTTP/2 (RFC 9113) that a client needs, on an open connection. Pure: bytes in, bytes out.

The gRPC library takes nearly 0.1 ms for each message on an event loop. Transfers of directories need several messages
for each file.
"""

from collections.abc import Sequence

from hpack import Decoder, Encoder, HPACKError

_DATA, _HEADERS, _RESET, _SETTINGS, _PING, _GOAWAY, _WINDOW, _CONTINUATION = 0, 1, 3, 4, 6, 7, 8, 9
_END_STREAM = _ACK = 0x1
_END_HEADERS, _PADDED, _PRIORITY = 0x4, 0x8, 0x20
_TABLE_SIZE, _PUSH, _INITIAL_WINDOW, _FRAME_SIZE = 1, 2, 4, 5
_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_HEAD_BYTES = 9
_WINDOW_AT_FIRST = 65_535
_FRAME_AT_FIRST = 16_384
_CANCEL = 8

FRAME_MAX = 1 << 20
"""Largest frame that the peer may send."""
EXCHANGE_WINDOW = 4 << 20
"""Bytes of one exchange that may arrive before the caller reads them."""
_CONNECTION_WINDOW = 1 << 30
"""So large that only the limits of the exchanges matter."""
_HEADERS_MAX = 1 << 20


class Broken(Exception):
    """The other side doesn't keep to the protocol: the connection can't go on."""


class Exchange:
    """A request and its response."""

    def __init__(self, number: int, window: int) -> None:
        self.number = number
        self.window = window
        """Bytes that the peer accepts at present."""
        self.came = bytearray()
        """Received bytes of the response's body that were not read yet."""
        self.arrived = 0
        """Number of received bytes."""
        self.credited = 0
        """Number of received bytes for which the peer got a window update."""
        self.said: dict[str, str] = {}
        """Headers and trailers."""
        self.ended = False


class Frames:
    """The state of a connection."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._encoder, self._decoder = Encoder(), Decoder(_HEADERS_MAX)
        self._exchanges: dict[int, Exchange] = {}
        self._next = 1
        self._window = _WINDOW_AT_FIRST
        self._window_of_new = _WINDOW_AT_FIRST
        self._frame_max = _FRAME_AT_FIRST
        self._uncredited = 0
        self._headers: tuple[int, int, bytearray] | None = None
        """Exchange, flags and first part of headers that continue in the next frame."""
        self.leaving = False
        """The other side takes no new requests."""

    def connection_preface(self) -> bytes:
        """The first bytes of a connection."""
        assignments = {_PUSH: 0, _INITIAL_WINDOW: EXCHANGE_WINDOW, _FRAME_SIZE: FRAME_MAX}
        settings = b"".join(key.to_bytes(2, "big") + value.to_bytes(4, "big") for key, value in assignments.items())
        return (
            _PREFACE
            + _encode_frame(_SETTINGS, 0, 0, settings)
            + _encode_window_update(0, _CONNECTION_WINDOW - _WINDOW_AT_FIRST)
        )

    def open(self, headers: Sequence[tuple[str, str]]) -> tuple[Exchange, bytes]:
        """Begin a request; returns the exchange and the frames to send. Requests must be sent in the order of these
        calls."""
        exchange = Exchange(self._next, self._window_of_new)
        self._next += 2
        self._exchanges[exchange.number] = exchange
        # Headers are never indexed. So both sides keep the same table, even if the request is not sent after all.
        block = self._encoder.encode([(name, value, True) for name, value in headers], huffman=False)
        parts = [block[at : at + self._frame_max] for at in range(0, len(block), self._frame_max)]
        out = bytearray()
        for index, part in enumerate(parts):
            last = _END_HEADERS if index == len(parts) - 1 else 0
            out += _encode_frame(_CONTINUATION if index else _HEADERS, last, exchange.number, part)
        return exchange, bytes(out)

    def encode_data(self, exchange: Exchange, body: memoryview, *, last: bool) -> tuple[int, bytes]:
        """Number of body bytes that can be sent now, and their frames. `last`: the body ends here."""
        size = max(min(len(body), self._window, exchange.window), 0)
        self._window -= size
        exchange.window -= size
        parts = [body[at : min(at + self._frame_max, size)] for at in range(0, size, self._frame_max)]
        if last and not body:
            parts = [body]
        ends = last and size == len(body)
        frames = [
            _encode_frame(_DATA, _END_STREAM if ends and index == len(parts) else 0, exchange.number, part)
            for index, part in enumerate(parts, 1)
        ]
        return size, b"".join(frames)

    def refund_window(self, size: int) -> None:
        """Give back the window of data that was not sent after all."""
        self._window += size

    def read_all(self, exchange: Exchange) -> bytes:
        """The caller has read everything and waits for more. Returns a window update, if enough bytes were read for
        one."""
        owed = exchange.arrived - exchange.credited
        if owed < EXCHANGE_WINDOW // 2 or exchange.ended:
            return b""
        exchange.credited += owed
        return _encode_window_update(exchange.number, owed)

    def forget(self, exchange: Exchange) -> bytes:
        """Drop an exchange. Returns a reset, unless the exchange has ended."""
        self._exchanges.pop(exchange.number, None)
        return b"" if exchange.ended else _encode_frame(_RESET, 0, exchange.number, _CANCEL.to_bytes(4, "big"))

    def receive(self, data: bytes) -> tuple[bytes, set[Exchange]]:
        """Process received bytes. Returns frames to send at once, and the exchanges that have changed. A change of the
        connection itself affects all exchanges. Raises Broken."""
        buffer, at = self._buffer, 0
        buffer += data
        out, changed = bytearray(), set[Exchange]()
        with memoryview(buffer) as whole:  # so that the content of files is copied only once
            while len(whole) - at >= _HEAD_BYTES:
                size = int.from_bytes(whole[at : at + 3], "big")
                if size > FRAME_MAX:
                    raise Broken("a frame is too long")
                start, end = at + _HEAD_BYTES, at + _HEAD_BYTES + size
                if end > len(whole):
                    break
                kind, flags = whole[at + 3], whole[at + 4]
                number = int.from_bytes(whole[at + 5 : start], "big") & 0x7FFFFFFF
                at = end
                if self._headers is not None and kind != _CONTINUATION:
                    raise Broken("truncated headers")
                if kind == _DATA:
                    self._uncredited += size
                    exchange = self._exchanges.get(number)
                    if exchange is not None:
                        self._take_data(exchange, flags, whole[start:end], size)
                        changed.add(exchange)
                else:
                    out += self._handle_control_frame(kind, flags, number, bytes(whole[start:end]), changed)
        del buffer[:at]
        if self._uncredited > _CONNECTION_WINDOW // 2:
            out += _encode_window_update(0, self._uncredited)
            self._uncredited = 0
        return bytes(out), changed

    def _take_data(self, exchange: Exchange, flags: int, body: memoryview, size: int) -> None:
        exchange.came += _strip_padding(bytes(body)) if flags & _PADDED else body
        exchange.arrived += size
        if exchange.arrived - exchange.credited > EXCHANGE_WINDOW:
            raise Broken("the flow control window was exceeded")
        exchange.ended |= bool(flags & _END_STREAM)

    def _handle_control_frame(self, kind: int, flags: int, number: int, body: bytes, changed: set[Exchange]) -> bytes:
        exchange = self._exchanges.get(number)
        if exchange is not None:
            changed.add(exchange)
        if kind in (_HEADERS, _CONTINUATION):
            self._take_headers(kind, flags, number, body)
        elif kind == _RESET and exchange is not None:
            exchange.ended = True
        elif kind == _WINDOW:
            more = int.from_bytes(body, "big") & 0x7FFFFFFF
            if exchange is not None:
                exchange.window += more
            elif number == 0:
                self._window += more
                changed.update(self._exchanges.values())
        elif kind == _GOAWAY:
            self.leaving = True
        elif kind == _PING and not flags & _ACK:
            return _encode_frame(_PING, _ACK, 0, body)
        elif kind == _SETTINGS and not flags & _ACK:
            self._apply_settings(body)
            changed.update(self._exchanges.values())
            return _encode_frame(_SETTINGS, _ACK, 0, b"")
        return b""

    def _take_headers(self, kind: int, flags: int, number: int, body: bytes) -> None:
        if kind == _CONTINUATION:
            if self._headers is None or self._headers[0] != number:
                raise Broken("headers go on that never began")
            _, first, block = self._headers
            block += body
        else:
            first = flags
            body = _strip_padding(body) if flags & _PADDED else body
            block = bytearray(body[5:] if flags & _PRIORITY else body)
        if len(block) > _HEADERS_MAX:
            raise Broken("headers are too long")
        if not flags & _END_HEADERS:
            self._headers = number, first, block
            return
        self._headers = None
        try:
            headers = {str(name): str(value) for name, value in self._decoder.decode(bytes(block))}
        except HPACKError as error:
            raise Broken(f"headers can't be read: {error}") from None
        exchange = self._exchanges.get(number)
        if exchange is not None:
            exchange.said |= headers
            exchange.ended |= bool(first & _END_STREAM)

    def _apply_settings(self, body: bytes) -> None:
        for at in range(0, len(body) - 5, 6):
            key, value = int.from_bytes(body[at : at + 2], "big"), int.from_bytes(body[at + 2 : at + 6], "big")
            if key == _TABLE_SIZE:
                self._encoder.header_table_size = min(value, 4096)
            elif key == _FRAME_SIZE:
                self._frame_max = min(max(value, _FRAME_AT_FIRST), FRAME_MAX)
            elif key == _INITIAL_WINDOW:
                for exchange in self._exchanges.values():
                    exchange.window += value - self._window_of_new
                self._window_of_new = value


def request(path: str, metadata: Sequence[tuple[str, str]]) -> list[tuple[str, str]]:
    """The headers of a gRPC call."""
    return [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "localhost"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
        *metadata,
    ]


def _encode_frame(kind: int, flags: int, number: int, body: bytes | memoryview) -> bytes:
    return b"".join((len(body).to_bytes(3, "big"), bytes((kind, flags)), number.to_bytes(4, "big"), body))


def _encode_window_update(number: int, size: int) -> bytes:
    return _encode_frame(_WINDOW, 0, number, size.to_bytes(4, "big"))


def _strip_padding(body: bytes) -> bytes:
    if not body or body[0] >= len(body):
        raise Broken("padding is longer than its frame")
    return body[1 : len(body) - body[0]]
