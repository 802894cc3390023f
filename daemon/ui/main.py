"""The web UI's server as an unprivileged process: it serves browsers, and has the backend in the daemon do the rest."""

import socket
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from api.server import tls
from api.server.process import serve
from base import decoding
from base.ipc.socketpairs import dial
from daemon.ui.server import UiServer, read_files


class Options(msgspec.Struct):
    """From the daemon."""

    names: list[str]
    """Host names of this machine."""
    certificate: str = ""
    """With TLS: files."""
    key: str = ""
    authorities: str = ""
    """If clients need a certificate."""


def prepare(startup: dict[str, Any]) -> Callable[[socket.socket, Sequence[socket.socket]], Coroutine[Any, Any, None]]:
    """See `base/unprivileged_main.py`."""
    options = decoding.convert(startup, Options)
    files, security = read_files(), None
    if options.certificate:
        authorities = Path(options.authorities) if options.authorities else None
        security = tls.from_files(Path(options.certificate), Path(options.key), authorities)

    async def run(daemon: socket.socket, listening: Sequence[socket.socket]) -> None:
        page = UiServer(partial(dial, daemon), files, names=options.names, secure=security is not None)
        await serve(page.app, daemon, listening, security)

    return run
