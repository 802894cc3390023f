"""HTTP to a daemon's unix socket, for the commands of operators."""

from __future__ import annotations

import http.client
import socket

TIMEOUT_S = 60.0


class UnixConnection(http.client.HTTPConnection):
    """A connection to a daemon's socket."""

    def __init__(self, path: str, timeout_s: float | None = TIMEOUT_S) -> None:
        super().__init__("shoald", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)
