"""gRPC's wakeups of our event loop. A thread of gRPC writes a byte for each event into a socket pair, and waits while
the pair is full. The loop takes a single byte a turn, and handles all present events. If more events come in a turn
than fit into the pair (278), the thread stands still for as many turns. A busy leader of a thousand nodes, with its
long turns, would hear nobody any more, and take one node after the other for dead.

So the pair is made here, in another way: each look takes all bytes, and a turn may bring thousands.
"""

import socket
import threading
import weakref
from typing import Any

import grpc

from api.errors import Internal

EVENTS_BYTES = 8 << 20
"""The kernel counts 768 bytes for each waiting event."""
SO_SNDBUFFORCE = 32
"""Allows more than the system's maximum; the socket module has no name for this option."""

_lock = threading.Lock()
_installed: bool | None = None


class _Bell(socket.socket):
    """The loop's end of the pair."""

    def recv(self, bufsize: int, flags: int = 0) -> bytes:
        """Takes all present bytes: the caller only wants to know that there are any."""
        return super().recv(max(bufsize, EVENTS_BYTES // 768), flags)


def prepare() -> None:
    """Once in a process, before the first server or channel; further calls do nothing. gRPC's thread lives on then.

    Raises Internal if gRPC did not take our pair, on this call and on every later one.
    """
    global _installed
    with _lock:
        if _installed is None:
            _installed = _install_socket_pair()
    if not _installed:
        raise Internal(
            f"grpcio {grpc.__version__} did not take shoald's wake-up socket, so a busy leader could mark healthy "
            "nodes as down: install the version in requirements/run.txt (script/bootstrap)"
        )


def _install_socket_pair() -> bool:
    """gRPC takes the pair from the socket module. For this moment and this thread, the module returns our pair.

    Returns whether gRPC asked for the pair and kept our reader.
    """
    make, thread = socket.socketpair, threading.get_ident()
    readers: weakref.WeakSet[_Bell] = weakref.WeakSet()

    def pair(*arguments: Any, **options: Any) -> tuple[socket.socket, socket.socket]:
        reader, writer = make(*arguments, **options)
        if threading.get_ident() != thread:
            return reader, writer
        try:
            writer.setsockopt(socket.SOL_SOCKET, SO_SNDBUFFORCE, EVENTS_BYTES)
        except PermissionError:  # in a user namespace: as much as net.core.wmem_max allows
            writer.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, EVENTS_BYTES)
        bell = _Bell(fileno=reader.detach())
        readers.add(bell)
        return bell, writer

    socket.socketpair = pair
    try:
        grpc.aio.init_grpc_aio()
    finally:
        socket.socketpair = make
    return any(reader.fileno() >= 0 for reader in readers)
