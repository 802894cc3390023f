"""Requests to the API of this host's daemon, for operators' commands."""

from __future__ import annotations

import http.client
from pathlib import Path

import msgspec

from api.client.unixhttp import TIMEOUT_S, UnixConnection
from api.errors import InvalidArgument, Unavailable
from api.wire.hosts import split_host


def socket_of(host: str) -> Path:
    """The path in a `-H` value. Raises InvalidArgument for anything but a unix socket."""
    kind, path, _ = split_host(host)
    if kind != "unix":
        raise InvalidArgument(f"{host}: this command supports only unix sockets")
    return Path(path)


def request(socket: Path, method: str, path: str, body: object = None, timeout_s: float | None = TIMEOUT_S) -> bytes:
    """The body of the response. Raises InvalidArgument with the daemon's message, Unavailable without a response."""
    connection = UnixConnection(str(socket), timeout_s)
    try:
        data = None if body is None else msgspec.json.encode(body)
        connection.request(method, path, data, {} if data is None else {"Content-Type": "application/json"})
        response = connection.getresponse()
        content = response.read()
    except (OSError, http.client.HTTPException) as error:
        raise Unavailable(f"cannot connect to shoald at {socket}: {error}") from None
    finally:
        connection.close()
    if response.status == http.client.OK:
        return content
    try:
        message = str(msgspec.json.decode(content, type=dict).get("message", ""))
    except msgspec.DecodeError:
        message = content.decode(errors="replace").strip()
    if message == "page not found":
        message = "the running daemon is older than this command: restart shoald to complete its upgrade"
    raise InvalidArgument(message)
