"""Lists and aborts TCP sockets of other processes, as `ss` does. Wire format: include/uapi/linux/inet_diag.h."""

import socket
import struct
from collections.abc import Container, Sequence
from typing import NamedTuple

from worker.engine.networks.kernel.listeners import list_sockets

ESTABLISHED = 1
_NETLINK_SOCK_DIAG, _SOCK_DESTROY, _REQUEST_AND_ACK = 4, 21, 5
_ALL_STATES = _NO_COOKIE = 0xFFFFFFFF
_MESSAGE = struct.Struct("=IHHII" + "BBxxI" + "2s2s16s16sIII")


class Connection(NamedTuple):
    """As the socket sees it, in network byte order."""

    local: bytes
    local_port: bytes
    remote: bytes
    remote_port: bytes


def abort(connections: Sequence[Connection]) -> None:
    """In the calling thread's namespace. Their owners get ECONNABORTED. Blocking. Raises OSError.

    The kernel's errors are ignored: a forwarded connection has no socket here, and without CONFIG_INET_DIAG_DESTROY a
    connection ends with its next packet.
    """
    if not connections:
        return
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, _NETLINK_SOCK_DIAG) as link:
        for tcp in connections:
            header = (_MESSAGE.size, _SOCK_DESTROY, _REQUEST_AND_ACK, 1, 0)
            request = (socket.AF_INET if len(tcp.local) == 4 else socket.AF_INET6, socket.IPPROTO_TCP, _ALL_STATES)
            ends = (tcp.local_port, tcp.remote_port, tcp.local, tcp.remote, 0, _NO_COOKIE, _NO_COOKIE)
            link.send(_MESSAGE.pack(*header, *request, *ends))
            link.recv(4096)


def list_connections(states: Container[int]) -> list[Connection]:
    """Those in one of the kernel's states, in the calling thread's namespace. Blocking."""
    connections = []
    for _, local, remote, state, *_ in (*list_sockets("tcp"), *list_sockets("tcp6")):
        if int(state, 16) in states:
            connections.append(Connection(*_parse_endpoint(local), *_parse_endpoint(remote)))
    return connections


def _parse_endpoint(text: str) -> tuple[bytes, bytes]:
    """The kernel prints an address as 32-bit words in the host's byte order."""
    address, _, port = text.partition(":")
    words = [int(address[start : start + 8], 16) for start in range(0, len(address), 8)]
    return struct.pack(f"={len(words)}I", *words), bytes.fromhex(port)
