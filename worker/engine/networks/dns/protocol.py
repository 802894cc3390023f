"""The messages between the daemon and the DNS process, on SOCK_SEQPACKET sockets.

A daemon sends updates only to the process that it has started, so these messages may change between releases. The
handover connects a daemon with the process of an earlier daemon, and must stay as it is:

1. The daemon connects to `<exec-root>/dns/*.sock`.
2. The process sends one packet for each container: the name of its namespace file, with its UDP and its TCP socket.
   HANDOVER_END follows.
3. When the daemon's own process serves these sockets, the daemon sends HANDOVER_END too. The old process finishes its
   open requests and exits. If the connection is closed without that, the old process continues.
"""

import asyncio
import socket
from collections.abc import Iterator, Sequence

import msgspec

from api.types.dataplane import OverlayService
from worker.engine.networks.model import SandboxRecord

CONNECTIONS_WAITING_MAX = 64
"""TCP connections of a container that no process has accepted yet."""
PACKET_BYTES = 32 * 1024
MORE, LAST = b"+", b"."
"""The first byte of an update's packets. Descriptors come with the last packet."""
REFRESH = b"?"
"""From the process, followed by a number in decimal: check whether the host's name servers have changed."""
HANDOVER_END = b"/"


class SetService(msgspec.Struct, tag="service"):
    key: str
    service: OverlayService | None
    """None: removed."""


class SetContainer(msgspec.Struct, tag="container"):
    container_id: str
    sandbox: SandboxRecord | None
    """None: removed."""
    sees_names: bool = False
    """False on the default bridge, where containers have no names."""
    upstreams: tuple[str, ...] = ()
    """The servers for all other names."""


class Listen(msgspec.Struct, tag="listen"):
    """Comes with the container's UDP and TCP socket."""

    namespace: str
    """The name of the container's namespace file."""
    container_id: str


class Close(msgspec.Struct, tag="close"):
    namespace: str


class Sync(msgspec.Struct, tag="sync"):
    """The process responds with the number, in decimal, when all earlier updates have taken effect."""

    number: int


class Refreshed(msgspec.Struct, tag="refreshed"):
    """The response to REFRESH: all upstream servers sent so far are current."""

    number: int


Update = SetService | SetContainer | Listen | Close | Sync | Refreshed


def split_into_packets(update: Update) -> Iterator[bytes]:
    data = msgspec.msgpack.encode(update)
    for start in range(0, len(data), PACKET_BYTES):
        yield (MORE if start + PACKET_BYTES < len(data) else LAST) + data[start : start + PACKET_BYTES]


async def send(connection: socket.socket, packet: bytes, sockets: Sequence[socket.socket] = ()) -> None:
    """Raises OSError, also if one of `sockets` is closed meanwhile."""
    loop = asyncio.get_running_loop()
    while True:
        try:
            socket.send_fds(connection, [packet], [sock.fileno() for sock in sockets])
        except BlockingIOError:
            writable, descriptor = asyncio.Event(), connection.fileno()
            loop.add_writer(descriptor, writable.set)
            try:
                await writable.wait()
            finally:
                loop.remove_writer(descriptor)
        else:
            return


def receive_nowait(connection: socket.socket) -> tuple[bytes, list[socket.socket]]:
    """The next packet with its sockets; no bytes at the end of the connection. Raises BlockingIOError, OSError."""
    packet, descriptors, _, _ = socket.recv_fds(connection, PACKET_BYTES + 1, 2)
    sockets = [socket.socket(fileno=descriptor) for descriptor in descriptors]
    for sock in sockets:
        sock.set_inheritable(False)
        sock.setblocking(False)
    return packet, sockets
