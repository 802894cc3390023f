"""A manager's API from any machine, for `shoald deploy` and `shoald run`.

A unix socket is opened directly. Every other address (`ssh://`, TLS, a docker context) is reached through
`docker system dial-stdio`, so keys, certificates and contexts work exactly as they do for the docker CLI.
"""

from __future__ import annotations

import argparse
import http.client
import json
import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Mapping
from types import TracebackType
from typing import IO, Any, Final
from urllib.parse import quote, urlencode

import msgspec

from api.errors import InvalidArgument, NotFound, ShoalError, Unavailable
from api.wire.hosts import DEFAULT_HOST

PREFIX: Final = "/v1.55"
"""Older daemons refuse this version. They would ignore `WaitForAttach`."""
TIMEOUT_S: Final = 120.0
EXIT_S: Final = 2.0
"""Time for `dial-stdio` to exit after its connection has closed."""


def add_host_argument(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "-H", "--host", help="a manager: unix://, ssh:// or tcp:// (default: DOCKER_HOST, docker's context, this host)"
    )


def docker_program() -> str:
    """Raises NotFound."""
    if (found := shutil.which("docker")) is None:
        raise NotFound("cannot find the docker CLI in the PATH: install it, with the compose and buildx plugins")
    return found


def docker_config() -> dict[str, Any]:
    """The docker CLI's config.json; empty if it is missing or invalid, which the CLI only warns about."""
    directory = os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker")
    try:
        with open(os.path.join(directory, "config.json"), "rb") as file:
            return msgspec.json.decode(file.read(), type=dict[str, Any])
    except (OSError, msgspec.DecodeError):
        return {}


def segment(name: str) -> str:
    """A user's name as one segment of a path."""
    return quote(name, safe="", errors="replace")


class Remote:
    """One connection for all requests, and one more for each stream. Use it as a context manager."""

    def __init__(self, host: str | None = None) -> None:
        self.environment = dict(os.environ)
        """For docker commands that must reach the same daemon."""
        context = os.environ.get("DOCKER_CONTEXT") or docker_config().get("currentContext") or "default"
        host = host or os.environ.get("DOCKER_HOST") or (DEFAULT_HOST if context == "default" else "")
        if host:
            self.environment["DOCKER_HOST"] = host
            self.environment.pop("DOCKER_CONTEXT", None)
        self.name = host or f"docker context {context}"
        self._connection: http.client.HTTPConnection | None = None
        self._dialers: list[tuple[subprocess.Popen[bytes], IO[bytes]]] = []

    @property
    def is_local(self) -> bool:
        """Whether the daemon has this machine's files."""
        return self.name.startswith("unix://")

    def __enter__(self) -> Remote:
        return self

    def __exit__(self, kind: type | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.disconnect()
        for process, errors in self._dialers:
            try:
                process.wait(EXIT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
            errors.close()

    def disconnect(self) -> None:
        """The next request opens a new connection."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def get(self, path: str, **query: object) -> Any:
        return self.call("GET", path, None, None, **query)

    def call(
        self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None, **query: object
    ) -> Any:
        """The JSON of the response, or None. Raises as `raw`."""
        content = self.raw(method, path, body, headers, **query)
        return json.loads(content) if content.strip() else None

    def raw(
        self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None, **query: object
    ) -> bytes:
        """Raises NotFound, Unavailable or InvalidArgument with the daemon's message."""
        data = None if body is None else msgspec.json.encode(body)
        sent = {**(headers or {}), **({} if data is None else {"Content-Type": "application/json"})}
        try:
            if self._connection is None or self._connection.sock is None:
                self._connection = http.client.HTTPConnection("shoald")
                self._connection.sock = self._dial()
            self._connection.request(method, _target(path, query), data, sent)
            response = self._connection.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as error:
            self.disconnect()
            raise self._unreachable(error) from None
        except BaseException:
            self.disconnect()  # interrupted: the response is still on its way
            raise
        if response.status >= 300:
            raise _error(response.status, content)
        return content

    def hijack(self, path: str, **query: object) -> socket.socket:
        """A connection that a POST has turned into a byte stream; the caller closes it. Raises as `raw`."""
        head = f"POST {_target(path, query)} HTTP/1.1\r\nHost: shoald\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"
        stream = None
        try:
            stream = self._dial()
            stream.sendall(head.encode())
            with stream.makefile("rb", buffering=0) as file:  # unbuffered: what follows the head is the caller's
                status = int(file.readline().split()[1])
                headers = http.client.parse_headers(file)
            if status not in (101, 200):
                raise _error(status, stream.recv(int(headers.get("Content-Length") or 4096)))
        except BaseException as error:
            if stream is not None:
                stream.close()
            if isinstance(error, OSError | IndexError | ValueError):
                raise self._unreachable(error) from None
            raise
        stream.settimeout(None)
        return stream

    def _dial(self) -> socket.socket:
        if self.is_local:
            ours = socket.socket(socket.AF_UNIX)
            try:
                ours.connect(self.name.removeprefix("unix://"))
            except OSError:
                ours.close()
                raise
        else:
            command = [docker_program(), "system", "dial-stdio"]
            ours, theirs = socket.socketpair()
            errors = tempfile.TemporaryFile()  # noqa: SIM115 - closed in __exit__
            with theirs:
                process = subprocess.Popen(
                    command, stdin=theirs.fileno(), stdout=theirs.fileno(), stderr=errors, env=self.environment
                )
            self._dialers.append((process, errors))
        ours.settimeout(TIMEOUT_S)
        return ours

    def _unreachable(self, error: Exception) -> Unavailable:
        reason = str(error)
        if self._dialers:
            _, errors = self._dialers[-1]
            reason = os.pread(errors.fileno(), 4096, 0).decode(errors="replace").strip() or reason
        return Unavailable(f"cannot reach the daemon at {self.name}: {reason}")


def _target(path: str, query: Mapping[str, object]) -> str:
    texts = {name: value if isinstance(value, str) else json.dumps(value) for name, value in query.items()}
    return PREFIX + path + (f"?{urlencode(texts)}" if texts else "")


def _error(status: int, content: bytes) -> ShoalError:
    try:
        message = str(msgspec.json.decode(content, type=dict).get("message", ""))
    except msgspec.DecodeError:
        message = content.decode(errors="replace").strip()
    if message == "page not found" or "is too new" in message:
        return InvalidArgument("the daemon is not Shoal, or is older than this command: upgrade and restart it")
    return {404: NotFound, 503: Unavailable}.get(status, InvalidArgument)(message)
