"""Notices that another program has added or removed an IPv4 address of the host, or changed its IP forwarding.

Source: include/uapi/linux/{rtnetlink,netconf}.h.
"""

import asyncio
import socket
from contextlib import suppress

from worker.engine.networks.kernel.netlink import parse_attributes

_GROUPS = (5, 24, 25)
"""RTNLGRP_IPV4_IFADDR, RTNLGRP_IPV4_NETCONF, RTNLGRP_IPV6_NETCONF."""
_RTM_NEWADDR, _RTM_DELADDR, _RTM_NEWNETCONF = 20, 21, 80
_NETCONF_HEADER_BYTES = 20
_NETCONFA_IFINDEX, _ALL_LINKS = 1, b"\xff\xff\xff\xff"


class HostEvents:
    """Needs a running event loop."""

    def __init__(self) -> None:
        """Raises OSError."""
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE)
        self._socket.bind((0, sum(1 << (group - 1) for group in _GROUPS)))
        self._happened = asyncio.Event()
        asyncio.get_running_loop().add_reader(self._socket, self._read)

    async def wait(self, timeout_s: float) -> bool:
        """Returns whether there was an event since the last call."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._happened.wait()
        happened = self._happened.is_set()
        self._happened.clear()
        return happened

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self._socket)
        self._socket.close()

    def _read(self) -> None:
        try:
            while message := self._socket.recv(1 << 16):
                if _is_relevant(message):
                    self._happened.set()
        except BlockingIOError:
            pass
        except OSError:  # the kernel has dropped events
            self._happened.set()


def _is_relevant(message: bytes) -> bool:
    kind = memoryview(message)[4:6].cast("H")[0]
    if kind == _RTM_NEWNETCONF:  # each new link of a container has such events too
        return parse_attributes(message[_NETCONF_HEADER_BYTES:]).get(_NETCONFA_IFINDEX) == _ALL_LINKS
    return kind in (_RTM_NEWADDR, _RTM_DELADDR)
