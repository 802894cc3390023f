"""One proxied connection between a client and a server. Standard library only.

Rules: No call blocks. At most READ_BYTES wait for a peer that does not read; meanwhile nothing is read from the other
side. The end of one direction and a reset are passed on as such. After READS reads, other streams get a turn.

Sockets are registered once, edge-triggered: epoll reports each change once, and the stream remembers the socket's
state. So a stalled or half-closed stream causes no wake-ups.
"""

import errno
import select
import socket
import struct
import time
from typing import Protocol

from worker.engine.networks.proxy.header import Address
from worker.engine.runtime.reactor import GONE, IN, OUT, Reactor

READ_BYTES = 64 * 1024
READS = 8
"""Reads in one direction before other streams get a turn."""
TIMEOUT_S = 1.5
"""Time for a task to answer while there are other tasks to try. It is longer than the repetition of a lost packet
takes."""
LAST_TIMEOUT_S = 10.0

_ENDS = select.EPOLLRDHUP | GONE
_EVENTS = IN | OUT | select.EPOLLRDHUP | select.EPOLLET
_RESET = struct.pack("ii", 1, 0)
"""SO_LINGER: closing resets the connection."""
_buffer = memoryview(bytearray(READ_BYTES))
"""Shared by all streams: data is written right after the read, and only the rest is copied."""


class End:
    """One side's socket and its state."""

    __slots__ = ("ended", "ending", "failed", "finished", "readable", "socket", "waiting", "writable")

    def __init__(self, connection: socket.socket) -> None:
        self.socket = connection
        self.readable = False
        self.writable = False
        self.ending = False
        """The last byte or an error has arrived, but was not read yet."""
        self.ended = False
        """The last byte was read."""
        self.failed = False
        """The peer has reset the connection or has vanished. Bytes that arrived before the reset can still be read."""
        self.finished = False
        """The peer was notified that no more data follows."""
        self.waiting = b""
        """Data for this peer that was not sent yet."""

    def note(self, events: int) -> None:
        if events & (IN | _ENDS):
            self.readable = True
        if events & (OUT | GONE):
            self.writable = True
        if events & _ENDS:
            self.ending = True
        if events & select.EPOLLERR:
            self.failed = True

    def write(self, data: bytes | memoryview) -> None:
        """Send as much as possible now, and keep the rest. Must not be called while data is waiting."""
        try:
            sent = self.socket.send(data)
        except BlockingIOError:
            sent = 0
        if sent < len(data):
            self.writable = False
            self.waiting = bytes(data[sent:])

    def flush(self) -> bool:
        """Whether nothing waits any more."""
        if self.waiting and self.writable:
            data, self.waiting = self.waiting, b""
            self.write(data)
        return not self.waiting


class Owner(Protocol):
    """The proxy, as its streams see it."""

    reactor: Reactor

    def again(self, stream: Stream) -> None:
        """The stream has more work: call `work` again after the other streams."""

    def bury(self, gone: socket.socket) -> None:
        """Close this socket at the end of the reactor's turn, so that no descriptor number is reused within a turn."""

    def ended(self, stream: Stream) -> None:
        """The stream has ended: drop it."""


class Stream:
    """From the moment a client was accepted until both sides are closed."""

    __slots__ = ("_addresses", "_client", "_greeting", "_owner", "_server", "settled", "until_s")

    def __init__(self, owner: Owner, client: socket.socket, greeting: bytes, addresses: list[Address]) -> None:
        """
        Args:
            greeting: the first bytes for the server.
            addresses: the servers to try, best first.
        """
        self._owner = owner
        self._client = End(client)
        self._server: End | None = None
        self._greeting = greeting
        self._addresses = addresses
        self.settled = False
        """The stream has found a server, or has ended."""
        self.until_s = 0.0
        """The time at which the next server is tried, by the monotonic clock."""

    def begin(self) -> None:
        """Once."""
        self._owner.reactor.add(self._client.socket.fileno(), _EVENTS, self._client_event)
        self.try_next()

    # --- finding a server ----------------------------------------------------------------------------------------

    def try_next(self) -> None:
        """Try the next server instead of the present one. Without a further server, reset the client's connection."""
        self._drop_server()
        while self._addresses:
            address = self._addresses.pop(0)
            try:
                family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
                server = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
            except OSError:  # no descriptors are left, so another address would fail too
                break
            keep_alive(server)
            if server.connect_ex(address) in (0, errno.EINPROGRESS):
                self.until_s = time.monotonic() + (TIMEOUT_S if self._addresses else LAST_TIMEOUT_S)
                self._server = End(server)
                self._owner.reactor.add(server.fileno(), _EVENTS, self._server_event)
                return
            self._owner.bury(server)
        self._reset()

    def _drop_server(self) -> None:
        if self._server is not None:
            self._owner.reactor.drop(self._server.socket.fileno())
            self._owner.bury(self._server.socket)
            self._server = None

    def _server_event(self, events: int) -> None:
        assert self._server is not None
        self._server.note(events)
        if not self.settled:
            if self._server.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                self.try_next()
                return
            if not events & OUT:
                return
            self.settled = True
            self._server.waiting = self._greeting
        self.work()

    def _client_event(self, events: int) -> None:
        self._client.note(events)
        if self.settled:
            self.work()
        elif events & GONE:
            self._reset()

    # --- relaying ------------------------------------------------------------------------------------------------

    def work(self) -> None:
        """Move all available data in both directions. Does nothing after the stream's end."""
        client, server = self._client, self._server
        if server is None:
            return
        more = broken = False
        for source, target in ((client, server), (server, client)):
            try:
                more = _carry(source, target) or more
            except OSError:
                broken = True  # data in the other direction still counts: a server may refuse an upload with a reason
        if broken or (client.ended and client.failed) or (server.ended and server.failed):
            self._reset()
        elif client.finished and server.finished:
            self._end()
        elif more:
            self._owner.again(self)

    def _reset(self) -> None:
        for end in (self._client, self._server):
            if end is not None:
                end.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
        self._end()

    def _end(self) -> None:
        self._drop_server()
        self._owner.reactor.drop(self._client.socket.fileno())
        self._owner.bury(self._client.socket)
        self._owner.ended(self)
        self.settled = True


def _carry(source: End, target: End) -> bool:
    """Move data from one side to the other. Returns True if there is more to move at once, False if it must wait.
    Raises OSError if a peer has gone."""
    for _ in range(READS):
        if not target.flush():
            return False
        if source.ended:
            if not target.finished:
                target.finished = True
                target.socket.shutdown(socket.SHUT_WR)
            return False
        if not source.readable:
            return False
        try:
            count = source.socket.recv_into(_buffer)
        except BlockingIOError:
            source.readable = False
            continue
        if count == 0:
            source.ended = True
            continue
        if count < READ_BYTES and not source.ending:
            source.readable = False  # all data was read; epoll reports the next byte
        target.write(_buffer[:count])
    return True


def keep_alive(connection: socket.socket) -> None:
    """Send packets without delay, and notice a vanished peer within four minutes. Accepted connections inherit these
    settings from the listening socket."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 120)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 15)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 8)
