"""Proxied datagrams of one port. Standard library only.

Each client has a socket of its own towards the server, so the server's responses find their way back. A client hears
from the address that the client has sent to.
"""

import socket
import time
from contextlib import suppress
from typing import Any

from worker.engine.networks.proxy.header import Address
from worker.engine.networks.proxy.stream import Owner
from worker.engine.runtime.reactor import IN

IDLE_S = 90.0
"""A flow without datagrams for so long has ended."""
MOST_FLOWS = 4096
AT_ONCE = 64
"""Datagrams of one socket before other sockets get a turn."""
_SIZE = 65535
_INFO = socket.IPPROTO_IPV6, socket.IPV6_PKTINFO
_INFO_SPACE = socket.CMSG_SPACE(20)


class Flow:
    """Datagrams between a client and an address of the host."""

    __slots__ = ("client", "info", "socket", "used_s")

    def __init__(self, client: Any, info: bytes, server: socket.socket) -> None:
        self.client = client
        self.info = info
        """The address that the client has sent to, as the kernel reads and writes it; empty if unknown."""
        self.socket = server
        self.used_s = 0.0


class Datagrams:
    """All flows of a port."""

    def __init__(self, owner: Owner, listener: socket.socket) -> None:
        self._owner = owner
        self._listener = listener
        self._flows: dict[tuple[Any, bytes], Flow] = {}
        listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)

    def __len__(self) -> int:
        return len(self._flows)

    def pass_on(self, server: Address) -> None:
        """Send what has arrived to the server."""
        for _ in range(AT_ONCE):
            try:
                data, more, _, client = self._listener.recvmsg(_SIZE, _INFO_SPACE)
            except OSError:
                return
            # Without the number of the interface: the way back may be another.
            info = next((value[:16] + bytes(4) for level, kind, value in more if (level, kind) == _INFO), b"")
            flow = self._flows.get((client, info)) or self._begin(client, info, server)
            if flow is not None:
                flow.used_s = time.monotonic()
                try:
                    flow.socket.send(data)
                except ConnectionRefusedError:  # of an earlier datagram: this one was not sent yet
                    with suppress(OSError):
                        flow.socket.send(data)
                except OSError:
                    pass  # datagrams may get lost

    def end_idle(self, now_s: float) -> None:
        """Forget the flows that have ended."""
        for key in [key for key, flow in self._flows.items() if flow.used_s + IDLE_S <= now_s]:
            self._end(key)

    def end_all(self) -> None:
        """The port leads elsewhere, or nowhere."""
        for key in list(self._flows):
            self._end(key)

    def _begin(self, client: Any, info: bytes, server: Address) -> Flow | None:
        """None if no descriptors are left, or if there is no way to the server."""
        if len(self._flows) >= MOST_FLOWS:
            self._end(next(iter(self._flows)))
        made = None
        try:
            made = socket.socket(socket.AF_INET6 if ":" in server[0] else socket.AF_INET, socket.SOCK_DGRAM)
            made.setblocking(False)
            made.connect(server)
        except OSError:
            if made is not None:
                made.close()
            return None
        flow = self._flows[client, info] = Flow(client, info, made)
        self._owner.reactor.add(made.fileno(), IN, lambda _: self._forward_reply(flow))
        return flow

    def _forward_reply(self, flow: Flow) -> None:
        for _ in range(AT_ONCE):
            try:
                data = flow.socket.recv(_SIZE)
            except OSError:  # nothing more, or nobody listens there
                return
            flow.used_s = time.monotonic()
            with suppress(OSError):
                self._listener.sendmsg([data], [(*_INFO, flow.info)] if flow.info else [], 0, flow.client)

    def _end(self, key: tuple[Any, bytes]) -> None:
        flow = self._flows.pop(key)
        self._owner.reactor.drop(flow.socket.fileno())
        self._owner.bury(flow.socket)
