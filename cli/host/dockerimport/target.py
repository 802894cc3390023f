"""The engine that takes the objects over, through its API on a unix socket. Blocking."""

from __future__ import annotations

import http.client
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import quote, urlencode

import msgspec

from api.client.unixhttp import UnixConnection
from api.errors import Conflict, InvalidArgument, NotFound, NotSupported, ShoalError, Unavailable
from api.wire.hosts import split_host

VERSION = "/v1.44"
CHUNK = 1 << 20
LOAD_S = 3600.0
"""Longest silence during a load: the last layer of an image is unpacked after the whole image was sent."""
_KINDS: dict[int, type[ShoalError]] = {404: NotFound, 409: Conflict, 501: NotSupported, 503: Unavailable}


class Engine:
    """An engine with Docker's API."""

    def __init__(self, host: str, version: str = VERSION) -> None:
        """`version`: the beginning of paths; "" is the engine's newest. Raises InvalidArgument for anything but a unix
        socket."""
        self._version = version
        kind, self._path, _ = split_host(host)
        self._host = host
        if kind != "unix":
            raise InvalidArgument(f"{host}: both engines must be on this host, and be addressed by their unix sockets")

    def get(self, path: str, **query: Any) -> Any:
        """The response's JSON. Raises the engine's refusal by its kind of error, and Unavailable."""
        return self._ask("GET", path, None, query)

    def post(self, path: str, body: Any = None, **query: Any) -> Any:
        """As `get`."""
        return self._ask("POST", path, body, query)

    def delete(self, path: str, **query: Any) -> None:
        """As `get`."""
        self._ask("DELETE", path, None, query)

    def load(self, archive: Iterable[bytes]) -> None:
        """Load images from an archive during its making. Raises as `get`, and the errors of `archive`."""
        target = f"{self._version}/images/load?quiet=1"
        headers = {"Content-Type": "application/x-tar", "Transfer-Encoding": "chunked"}
        with self._connected(LOAD_S) as connection:
            try:
                connection.request("POST", target, _gathered(archive), headers, encode_chunked=True)
            except (BrokenPipeError, ConnectionResetError):
                pass  # the engine has heard enough, and says why
            response = connection.getresponse()
            text = response.read()
        _check(response.status, text)
        for line in text.splitlines():
            if line.strip() and (error := msgspec.json.decode(line).get("error")):
                raise InvalidArgument(str(error))

    def _ask(self, method: str, path: str, body: Any, query: dict[str, Any]) -> Any:
        texts = {key: value if isinstance(value, str) else msgspec.json.encode(value) for key, value in query.items()}
        target = f"{self._version}{quote(path, safe='/:@')}" + (f"?{urlencode(texts)}" if texts else "")
        data = None if body is None else msgspec.json.encode(body)
        with self._connected() as connection:
            connection.request(method, target, data, {"Content-Type": "application/json"} if data else {})
            response = connection.getresponse()
            text = response.read()
        _check(response.status, text)
        return msgspec.json.decode(text) if text.strip() else None

    @contextmanager
    def _connected(self, timeout_s: float = 0) -> Iterator[UnixConnection]:
        connection = UnixConnection(self._path)
        try:
            connection.connect()
            if timeout_s:
                connection.sock.settimeout(timeout_s)
            yield connection
        except (OSError, http.client.HTTPException) as error:
            raise Unavailable(f"cannot connect to the daemon at {self._host}: {error}") from None
        finally:
            connection.close()


def _gathered(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """The same bytes in pieces worth a system call."""
    waiting = bytearray()
    for piece in pieces:
        waiting += piece
        if len(waiting) >= CHUNK:
            yield bytes(waiting)
            waiting.clear()
    yield bytes(waiting)


def _check(status: int, text: bytes) -> None:
    if status < 400:
        return
    try:
        message = str(msgspec.json.decode(text)["message"])
    except (msgspec.MsgspecError, KeyError, TypeError):
        message = text.decode(errors="replace").strip()
    raise _KINDS.get(status, InvalidArgument)(message)
