"""The listening sockets of the calling thread's network namespace. Format: proc_net_tcp in the kernel's docs."""

import contextlib
import os
import struct
from collections.abc import Collection
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Final

from api.types.readiness import Listener

_WAITING: Final = {"tcp": "0A", "udp": "07"}
"""The state of a listening TCP socket, and that of a UDP socket without a peer."""


def list_listeners(protocols: Collection[str], ignored_inodes: Collection[str] = ()) -> list[Listener]:
    """Blocking."""
    listeners = set()
    for protocol in protocols:
        for row in (*list_sockets(protocol), *list_sockets(f"{protocol}6")):
            local, state, inode = row[1], row[3], row[9]
            if state == _WAITING[protocol] and inode not in ignored_inodes:
                listeners.add((int(local.partition(":")[2], 16), protocol, str(socket_address(local))))
    return [Listener(protocol=protocol, address=address, port=port) for port, protocol, address in sorted(listeners)]


def listeners_of_other_programs() -> list[Listener]:
    """This process has a socket for each port that it publishes. Blocking."""
    own = set()
    for entry in os.scandir("/proc/self/fd"):
        with contextlib.suppress(OSError):  # it was closed meanwhile
            own.add(os.readlink(entry.path).removeprefix("socket:[").removesuffix("]"))
    return list_listeners(_WAITING, own)


def list_sockets(table: str) -> list[list[str]]:
    """The columns of each socket in a table such as `tcp6`."""
    try:
        return [line.split() for line in Path("/proc/thread-self/net", table).read_text().splitlines()[1:]]
    except FileNotFoundError:  # a kernel without IPv6
        return []


def socket_address(column: str) -> IPv4Address | IPv6Address:
    """The tables print 32-bit words in the host's byte order. An IPv4 address in IPv6 form is returned as IPv4."""
    digits = column.partition(":")[0]
    packed = b"".join(struct.pack("=I", int(digits[at : at + 8], 16)) for at in range(0, len(digits), 8))
    if len(packed) == 4:
        return IPv4Address(packed)
    return IPv6Address(packed).ipv4_mapped or IPv6Address(packed)
