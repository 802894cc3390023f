"""Tells a lost connection from the end of a command's output. Both look the same in the attached stream."""

import contextlib
import http.client
import socket
import threading
from typing import Final

from api.client.client import Client, Unreachable

PING_S: Final = 5.0
LAST_PING_S: Final = 30.0
"""A manager without a leader holds a certificate's connections for less than this, and then ends them."""


class ConnectionWatch:
    """Keeps a second connection in use, which is lost together with the stream's.

    It then ends the stream, because a client that sends nothing would not notice that the other side has given up.
    """

    def __init__(self, client: Client) -> None:
        """Connects before the command starts, so that a refusal is not taken for a loss. Raises Unreachable."""
        self._has_ended = threading.Event()
        self._is_lost = False
        self._thread: threading.Thread | None = None
        try:
            self._connection = client.connect(client.timeout_s)
            self._stays_open = _ping(self._connection)
        except (OSError, http.client.HTTPException) as error:
            raise Unreachable(client.target, client.transport.failure() or str(error)) from None

    def start(self, stream: socket.socket) -> None:
        if self._stays_open:
            self._connection.sock.settimeout(None)  # the stream also outlasts an outage from which TCP recovers
            self._thread = threading.Thread(target=self._watch, args=(stream,), name="connection-watch", daemon=True)
            self._thread.start()

    def close(self) -> None:
        self._has_ended.set()
        if self._thread is None:  # otherwise it closes the connection
            self._connection.close()

    def was_lost(self) -> bool:
        """After the stream has ended."""
        if self._thread is None:
            return False
        self._has_ended.set()
        self._thread.join(LAST_PING_S)
        return self._is_lost or self._thread.is_alive()

    def _watch(self, stream: socket.socket) -> None:
        try:
            with contextlib.closing(self._connection):
                is_last = False
                while not is_last:
                    is_last = self._has_ended.wait(PING_S)
                    is_last |= not _ping(self._connection)
        except OSError, http.client.HTTPException:
            self._is_lost = True
            with contextlib.suppress(OSError):
                stream.shutdown(socket.SHUT_RDWR)


def _ping(connection: http.client.HTTPConnection) -> bool:
    """Returns False if a proxy does not keep the connection open, which is no loss."""
    connection.request("GET", "/_ping")
    with connection.getresponse() as response:
        response.read()
        return not response.will_close
