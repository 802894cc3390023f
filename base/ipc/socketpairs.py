"""Connections between two processes without an address: each is a socket pair, and one end goes to the other process
over a connection that both have already."""

import asyncio
import socket
from collections.abc import Callable, Coroutine
from typing import Any

from base.supervise import TaskOwner

AGAIN_S = 0.005
"""Pause while the other process has not taken earlier connections."""


async def dial(control: socket.socket) -> socket.socket:
    """A new connection to the process at the other end of `control`. Raises OSError."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_STREAM)
    with theirs:
        try:
            while True:
                try:
                    socket.send_fds(control, [b"."], [theirs.fileno()])
                    break
                except BlockingIOError:
                    await asyncio.sleep(AGAIN_S)
        except BaseException:
            ours.close()
            raise
    ours.setblocking(False)
    return ours


class PairServer:
    """The other side: runs `serve` for each connection. `serve` closes its socket."""

    def __init__(self, name: str, serve: Callable[[socket.socket], Coroutine[Any, Any, None]], most: int) -> None:
        """`most`: connections at a time. Others are closed at once."""
        self._serve = serve
        self._most = most
        self._owner = TaskOwner(name)

    def listen(self, control: socket.socket) -> None:
        """Take connections from `control`, which does not block, until its other end is closed."""
        asyncio.get_running_loop().add_reader(control.fileno(), self._on_readable, control)

    def take(self, connection: socket.socket) -> None:
        """Serve this one. The socket does not block."""
        if len(self._owner.names()) >= self._most:
            connection.close()
        else:
            self._owner.spawn(self._serve(connection), name="connection")

    async def close(self) -> None:
        await self._owner.close()

    def _on_readable(self, control: socket.socket) -> None:
        try:
            data, descriptors, _, _ = socket.recv_fds(control, 1, 1)
        except BlockingIOError:
            return
        except OSError:
            data, descriptors = b"", []
        for descriptor in descriptors:
            connection = socket.socket(fileno=descriptor)
            connection.setblocking(False)
            if (connection.family, connection.type) == (socket.AF_UNIX, socket.SOCK_STREAM):
                self.take(connection)
            else:
                connection.close()
        if not data:
            asyncio.get_running_loop().remove_reader(control.fileno())
