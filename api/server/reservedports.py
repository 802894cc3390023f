"""Holds the daemon's own TCP ports until it listens on them.

Containers start before the daemon's servers. One that published such a port would end the daemon at each start, and
leave no API with which to remove the container.
"""

import contextlib
import socket
from collections.abc import Iterable

from api.wire.hosts import split_host


class ReservedPorts:
    def __init__(self, hosts: Iterable[str]) -> None:
        """`hosts`: as `tcp://ADDRESS:PORT`; other schemes are ignored. Blocks."""
        self._held = {host: _bind_sockets(host) for host in set(hosts) if host.startswith("tcp://")}

    def release(self, host: str) -> None:
        """Just before listening there."""
        for held in self._held.pop(host, ()):
            held.close()

    def close(self) -> None:
        for host in list(self._held):
            self.release(host)


def _bind_sockets(host: str) -> list[socket.socket]:
    """Sockets that do not listen, so clients are still refused. Errors are left to the server, which reports them."""
    _, address, port = split_host(host)
    held: list[socket.socket] = []
    with contextlib.suppress(OSError):
        address_infos = socket.getaddrinfo(address or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        for family, _, _, _, sockaddr in address_infos:
            held.append(socket.socket(family))
            if family == socket.AF_INET6:
                held[-1].setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            # On for the bind, because connections of the last daemon may linger. Off afterwards, so that no other
            # socket with the option can share the port.
            held[-1].setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            held[-1].bind(sockaddr)
            held[-1].setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)
    return held
