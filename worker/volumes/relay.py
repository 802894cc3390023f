"""Connects a child's socket to a peer stream."""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress

from worker.peers.stream import CHUNK_BYTES, PeerStream

Counted = Callable[[int], None]
"""Gets the size of each chunk."""


def ignore_size(size: int) -> None:
    pass


async def to_stream(source: socket.socket, stream: PeerStream, counted: Counted = ignore_size) -> None:
    loop = asyncio.get_running_loop()
    source.setblocking(False)
    with suppress(ConnectionError):  # the child has ended
        while data := await loop.sock_recv(source, CHUNK_BYTES):
            counted(len(data))
            await stream.write(data)


async def from_stream(stream: PeerStream, target: socket.socket, counted: Counted = ignore_size) -> None:
    loop = asyncio.get_running_loop()
    target.setblocking(False)
    target.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 * CHUNK_BYTES)
    try:
        while data := await stream.read():
            counted(len(data))
            await loop.sock_sendall(target, data)
    except ConnectionError:  # the child has ended, and its exit code says why
        pass
    finally:
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)
