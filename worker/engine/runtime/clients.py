"""All connections of a monitor, and the limits for waiting output. Standard library only.

A slow attacher holds the process back for a while and loses nothing; an attacher who takes nothing is cut off, and
holds back nobody for long.
"""

import socket
import time
from collections.abc import Callable, Iterator

from worker.engine.runtime.attachers import Connection
from worker.engine.runtime.reactor import GONE, IN, OUT, Reactor

MAX_LAG = 1024 * 1024
"""Output in wait for an attacher. At this limit the monitor stops reading the process until the attacher has taken
some."""
HOLD_SECONDS = 0.5
"""An attacher who takes nothing for this time no longer holds the process back: his output is kept, up to MAX_SPILL."""
MAX_SPILL = 16 * 1024 * 1024
STALL_SECONDS = 5.0
"""An attacher with MAX_SPILL of kept output who takes nothing for this time is cut off."""
ACCEPT_PAUSE_S = 0.02


def listen(path: str) -> socket.socket:
    """A non-blocking unix socket, listening at `path`. Raises OSError."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    listener.bind(path)
    listener.listen(64)
    listener.setblocking(False)
    return listener


class Peers:
    """The open connections."""

    def __init__(
        self,
        reactor: Reactor,
        frame: Callable[[Connection, int, bytes], None],
        heard: Callable[[Connection], bool],
        changed: Callable[[], None],
    ) -> None:
        """
        Args:
            frame: gets each arriving frame.
            heard: whether a connection may send more now.
            changed: the amount of waiting output has changed, or a connection has gone.
        """
        self._reactor = reactor
        self._frame = frame
        self._heard = heard
        self._changed = changed
        self._open: dict[int, Connection] = {}

    def __iter__(self) -> Iterator[Connection]:
        """A snapshot: connections may go meanwhile."""
        return iter(list(self._open.values()))

    def __len__(self) -> int:
        return len(self._open)

    def serve(self, listener: socket.socket) -> None:
        """Take whoever connects."""

        def accept_client(_: int) -> None:
            try:
                self.add(listener.accept()[0])
            except BlockingIOError, ConnectionAbortedError:
                pass
            except OSError:
                # Descriptors or memory are short. The listener stays readable, so without a pause this would spin.
                time.sleep(ACCEPT_PAUSE_S)

        self._reactor.add(listener.fileno(), IN, accept_client)

    def add(self, peer: socket.socket) -> Connection:
        connection = Connection(peer)
        self._open[connection.fd] = connection
        self._reactor.add(connection.fd, IN, lambda events: self._on_ready(connection, events))
        return connection

    def _on_ready(self, connection: Connection, events: int) -> None:
        if events & OUT:
            connection.flush()
        if events & (IN | GONE):
            received = connection.receive()
            if received is None:
                self.hang_up(connection)
                return
            for kind, payload in received:
                self._frame(connection, kind, payload)
        self.update(connection)

    def send(self, connection: Connection, kind: int, payload: bytes = b"") -> None:
        """Does nothing for a closed connection."""
        if connection.fd in self._open:
            connection.send(kind, payload)
            self.update(connection)

    def update(self, connection: Connection) -> None:
        """Ask the kernel for the events of use to this connection now."""
        if connection.fd in self._open:
            self._reactor.change(connection.fd, (IN if self._heard(connection) else 0) | (OUT if connection.lag else 0))
            self._changed()

    def hang_up(self, connection: Connection) -> None:
        if self._open.pop(connection.fd, None) is not None:
            self._reactor.drop(connection.fd)
            connection.close()
            self._changed()

    @property
    def is_lagging(self) -> bool:
        """Output waits for a connection."""
        return any(connection.lag for connection in self._open.values())

    def allow_reading(self, reading: bool) -> bool:
        """Whether more output may be read, by whether output is read now. An attacher who takes nothing holds the
        process back only at a large amount of kept output."""
        most = MAX_LAG if reading else MAX_LAG // 2
        return not any(
            connection.lag >= (most if connection.stalled_seconds() < HOLD_SECONDS else MAX_SPILL)
            for connection in self._open.values()
        )

    def cut_off_stalled(self) -> None:
        for connection in self:
            if connection.lag >= MAX_SPILL and connection.stalled_seconds() > STALL_SECONDS:
                self.hang_up(connection)
