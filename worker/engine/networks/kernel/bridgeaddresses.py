"""Finds bridges that have lost their address, for instance to a network manager."""

from __future__ import annotations

import socket
from collections.abc import Iterable
from contextlib import suppress

from worker.engine.networks.kernel.links import index_of
from worker.engine.networks.kernel.rtnl import RouteSocket

_IPV4_ADDRESS_GROUP, _DELETED = 0x10, 21


def lacking(bridges: Iterable[tuple[str, str]]) -> set[str]:
    """Of (name, IPv4 address) pairs, the names of the links that exist without their address. Blocking."""
    with RouteSocket() as route:
        present = set(route.addresses())
    return {name for name, address in bridges if (index := index_of(name)) and (index, address) not in present}


class Removals:
    """Notices that an IPv4 address of the host was removed."""

    def __init__(self) -> None:
        """Raises OSError."""
        self._events = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE)
        self._events.bind((0, _IPV4_ADDRESS_GROUP))

    def happened(self) -> bool:
        """Since the last call. Events that the kernel has dropped are left to the regular check."""
        found = False
        with suppress(OSError):
            while message := self._events.recv(1 << 16):
                found |= memoryview(message)[4:6].cast("H")[0] == _DELETED
        return found

    def close(self) -> None:
        self._events.close()
