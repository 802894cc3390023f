"""`shoald open`: a web UI of an engine and its swarm, in a browser.

The web UI is served from here, on loopback, until Ctrl-C; the daemon needs no setting. `--key` asks a daemon with a
page of its own (`--ui`) for a link instead.
"""

from __future__ import annotations

import asyncio
import getpass
import importlib
import os
import signal
import socket
import sys
from collections.abc import Sequence

from api.client.client import Client
from api.client.target import local
from api.errors import Conflict
from api.wire.hosts import DEFAULT_HOST
from base import logsetup, privileges
from cli import output
from cli.parser import Parser

ADDRESS = "127.0.0.1"
ASK_S = 5.0


def main(words: Sequence[str]) -> str:
    """Returns after Ctrl-C, or with the link of `--key`. Raises InvalidArgument, Unavailable (no daemon answers),
    Conflict (the port is taken)."""
    parser = Parser(
        "open",
        examples=["", "--read-only --port 8090"],
        description="Serve the web UI on loopback until Ctrl-C, and print a login link.",
    )
    parser.add_argument("-H", "--host", help="unix socket of the daemon (default: DOCKER_HOST if it is one)")
    parser.add_argument("--port", type=int, default=0, help="port on loopback (default: a free one)")
    parser.add_argument("--read-only", action="store_true", help="make the web UI read-only")
    parser.add_argument("--key", action="store_true", help="only print a login link for the daemon's own web UI (--ui)")
    given = parser.parse(words)
    user = os.environ.get("SUDO_USER") or getpass.getuser()
    with Client(local(given.host or _default_host()), version="", timeout_s=ASK_S) as client:
        if given.key:
            found = client.post("/ui/keys", dict[str, str], {"User": user})
            return link(found["Address"], found["Key"])
        client.request("GET", "/version")
    logsetup.set_up("info")
    try:
        listener = socket.create_server((ADDRESS, given.port))
    except (OSError, OverflowError) as error:
        raise Conflict(f"failed to listen on {ADDRESS}:{given.port}: {error}") from None
    asyncio.run(_serve(client.target.path, listener, user, read_only=given.read_only))
    return ""


def _default_host() -> str:
    if (named := os.environ.get("DOCKER_HOST") or DEFAULT_HOST).startswith("unix://"):
        return named
    output.warn("DOCKER_HOST is not a unix socket, so this is the web UI of this host's daemon")
    return DEFAULT_HOST


def link(address: str, key: str) -> str:
    """The key is in a part of the address that browsers keep to themselves."""
    return f"{address}#key={key}"


async def _serve(path: str, listener: socket.socket, user: str, *, read_only: bool) -> None:
    from daemon.ui.backend import UiBackend  # late: `--key` and `--help` do without
    from daemon.ui.server import UiServer, read_files

    importlib.import_module("encodings.idna")  # the last late import: files of other users can't be read any more
    privileges.keep((), for_good=True)
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGINT, signal.SIGTERM):
        loop.add_signal_handler(number, stop.set)
    backend = UiBackend(path, read_only=read_only)
    page = UiServer(backend.dial, read_files(), names=("localhost",))
    try:
        page.app.add_listener(await loop.create_server(page.app.protocol_factory(), sock=listener))
        address = f"http://{ADDRESS}:{listener.getsockname()[1]}/"
        sys.stdout.write(f"{link(address, backend.sessions.new_key(user))}\n")
        sys.stdout.flush()
        sys.stderr.write("This login link works once. Press Ctrl-C to stop the web UI.\n")
        await stop.wait()
    finally:
        await page.close()
        await backend.close()
