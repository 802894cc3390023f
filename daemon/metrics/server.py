"""The metrics' server as an unprivileged process: it serves `GET /metrics`, and the daemon makes the text."""

import socket
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from aiohttp import web

from api.errors import Unavailable
from api.server.app import App
from api.server.http import Route
from api.server.process import serve
from base.ipc.channel import Channel
from base.ipc.socketpairs import dial

TYPE = "text/plain; version=0.0.4; charset=utf-8"


def prepare(options: dict[str, Any]) -> Callable[[socket.socket, Sequence[socket.socket]], Coroutine[Any, Any, None]]:
    """See `base/unprivileged_main.py`. `options` has the `names` of this machine."""

    async def run(daemon: socket.socket, listening: Sequence[socket.socket]) -> None:
        async def respond(request: web.Request) -> web.StreamResponse:
            del request
            try:
                line = await Channel.over(await dial(daemon))
                try:
                    text = await line.receive(bytes)
                finally:
                    line.close()
            except OSError as error:
                raise Unavailable(f"the daemon does not respond: {error}") from None
            return web.Response(body=text, headers={"Content-Type": TYPE})

        app = App([Route("GET", "/metrics", respond)], server_name="Shoal", names=options["names"])
        await serve(app, daemon, listening)

    return run
