"""Writes a request in its framing, and reads the response."""

import http.client
import io
import socket
from collections.abc import Mapping
from pathlib import Path
from string import Template
from types import TracebackType
from typing import Any, Self
from urllib.parse import quote

from tests.differential.generator.framing.draw import Framing, Request
from tests.differential.generator.framing.operations import JSON, TAR, archives

FORM = "application/x-www-form-urlencoded"
TIMEOUT_S = 20.0
_CLOSE_FRAME = 0x88
_PING = b"GET /_ping HTTP/1.1\r\nHost: localhost\r\n\r\n"


def encode(request: Request, values: Mapping[str, str]) -> bytes:
    """`values`: those of the variables in the request."""

    def filled(text: str) -> str:
        return Template(text).substitute(values)

    framing = request.framing
    pairs = [f"{name}={_escape(filled(value), framing)}" for name, value in request.parameters]
    form, query = "&".join(pairs[: framing.in_form]), "&".join(pairs[framing.in_form :])
    body, kind = (archives()[request.body], TAR) if request.body in archives() else (request.body, JSON)
    if form:
        body, kind = form.encode(), FORM
    headers = [("Host", "localhost"), *((name, filled(value)) for name, value in request.headers)]
    headers += [("User-Agent", "generator"), *([("Content-Type", kind)] if body else [])] * (
        2 if framing.repeated_headers else 1
    )
    if framing.http_1_0 and "Connection" not in dict(headers):
        headers.append(("Connection", "keep-alive"))
    if framing.chunk_bytes:
        headers.append(("Transfer-Encoding", "chunked"))
        body = _chunks(body, framing)
    elif body or framing.zero_length:
        headers.append(("Content-Length", str(len(body))))
    target = f"/v{request.version}{filled(request.operation.path)}" + (f"?{query}" if query else "")
    start = f"{request.operation.method} {target} HTTP/{'1.0' if framing.http_1_0 else '1.1'}"
    lines = (start, *(f"{name}: {value}" for name, value in headers), "", "")
    return ("\n" if framing.line_feeds else "\r\n").join(lines).encode() + body


def _escape(value: str, framing: Framing) -> str:
    return "".join(letter if framing.unescaped and not letter.isascii() else quote(letter, safe="") for letter in value)


def _chunks(body: bytes, framing: Framing) -> bytes:
    extension, trailer = (b";name=value", b"X-Trailer: 1\r\n") if framing.trailers else (b"", b"")
    pieces = [body[start : start + framing.chunk_bytes] for start in range(0, len(body), framing.chunk_bytes)]
    return b"".join(b"%x%b\r\n%b\r\n" % (len(piece), extension, piece) for piece in pieces) + b"0\r\n%b\r\n" % trailer


class Exchange:
    """One request on a connection of its own, which is closed at the end of a `with` block."""

    def __init__(self, path: Path) -> None:
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.settimeout(TIMEOUT_S)
        self._socket.connect(str(path))
        self._file = self._socket.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: object, trace: TracebackType | None) -> None:
        self._file.close()
        self._socket.close()

    def send(self, data: bytes, framing: Framing) -> int:
        """Returns the status once the head of the response is here. Raises OSError, http.client.HTTPException."""
        try:
            if framing.pipelined_cut:
                self._socket.sendall(_PING + data[: -framing.pipelined_cut])
                self._read_head().read()
                data = data[-framing.pipelined_cut :]
            self._socket.sendall(data)
            if framing.half_closed:
                self._socket.shutdown(socket.SHUT_WR)
        except BrokenPipeError:
            pass  # an engine may refuse a request before it has read all of it
        self._response = self._read_head()
        return self._response.status

    def read_body(self) -> bytes:
        """After an upgrade, all bytes up to the end of the connection. Raises as `send`."""
        return self._file.read() if self._response.status == 101 else self._response.read()

    def read_messages(self) -> bytes:
        """The content of a websocket's short messages, up to its close frame. Raises as `send`."""
        content = b""
        while (head := self._file.read(2)) and head[0] != _CLOSE_FRAME:
            content += self._file.read(head[1])
        return content

    def _read_head(self) -> http.client.HTTPResponse:
        response = http.client.HTTPResponse(_SharedFile(self._file))  # type: ignore[arg-type]
        response.begin()
        return response


class _SharedFile:
    """A socket and its file for `HTTPResponse`, which would otherwise keep or drop the bytes behind its response."""

    def __init__(self, file: io.BufferedReader) -> None:
        self._file = file

    def makefile(self, mode: str) -> Self:
        return self

    def close(self) -> None:
        pass

    flush = close

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)
