"""The engine that takes the objects over, through its API on a unix socket. Blocking."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any
from urllib.parse import quote

import msgspec

from api.client.client import Client
from api.client.responses import decode
from api.client.target import local_target
from api.errors import InvalidArgument, NotModified

VERSION = "/v1.44"
CHUNK = 1 << 20
LOAD_S = 3600.0
"""Longest silence during a load: the last layer of an image is unpacked after the whole image was sent."""


class Engine:
    """An engine with Docker's API."""

    def __init__(self, host: str, version: str = VERSION) -> None:
        """`version`: the beginning of paths; "" is the engine's newest. Raises InvalidArgument for anything but a unix
        socket."""
        if not host.startswith("unix://"):
            raise InvalidArgument(f"{host}: both engines must be on this host, and be addressed by their unix sockets")
        self._target, self._version = local_target(host), version

    def get(self, path: str, **query: Any) -> Any:
        """The response's JSON. Raises the engine's refusal by its kind of error, and Unavailable."""
        return self._send_request("GET", path, None, query)

    def post(self, path: str, body: Any = None, **query: Any) -> Any:
        """As `get`."""
        return self._send_request("POST", path, body, query)

    def delete(self, path: str, **query: Any) -> None:
        """As `get`."""
        self._send_request("DELETE", path, None, query)

    def load(self, archive: Iterable[bytes]) -> None:
        """Load images from an archive during its making. Raises as `get`, and the errors of `archive`."""
        with Client(self._target, version=self._version, timeout_s=LOAD_S) as client:
            text = client.upload("/images/load", _coalesce_chunks(archive), "application/x-tar", quiet=1)
        for line in text.splitlines():
            if line.strip() and (error := msgspec.json.decode(line).get("error")):
                raise InvalidArgument(str(error))

    def _send_request(self, method: str, path: str, body: Any, query: dict[str, Any]) -> Any:
        with Client(self._target, version=self._version) as client, suppress(NotModified):
            return decode(client.request(method, quote(path, safe="/:@"), body, None, **query), object)
        return None


def _coalesce_chunks(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """The same bytes in pieces worth a system call."""
    waiting = bytearray()
    for piece in pieces:
        waiting += piece
        if len(waiting) >= CHUNK:
            yield bytes(waiting)
            waiting.clear()
    yield bytes(waiting)
