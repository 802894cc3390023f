"""Serves an `App` in an unprivileged process (`base/unprivileged.py`)."""

import asyncio
import socket
from collections.abc import Sequence

from api.server import tls
from api.server.app import App

BACKLOG = 1024


async def serve(
    app: App, daemon: socket.socket, listening: Sequence[socket.socket], security: tls.Settings | None = None
) -> None:
    """Until the daemon ends. `daemon`: the connection to it, over which the daemon itself says nothing."""
    loop, ended = asyncio.get_running_loop(), asyncio.Event()
    daemon.setblocking(False)
    loop.add_reader(daemon.fileno(), ended.set)
    factory: tls.Factory = app.protocol_factory()
    if security is not None:
        factory = tls.ServerTls(security).wrap_protocol(factory)
    for listener in listening:
        app.add_listener(await loop.create_server(factory, sock=listener, backlog=BACKLOG))
    await ended.wait()
