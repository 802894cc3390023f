"""`shoal open`: a web UI of an engine and its swarm, in a browser.

The web UI is served from here, on loopback, until Ctrl-C; the daemon may be remote, and needs no setting. `--key` asks
a daemon with a page of its own (`--ui`) for a link instead.
"""

import asyncio
import getpass
import importlib
import os
import signal
import socket
import sys
from collections.abc import Sequence
from contextlib import nullcontext
from typing import Any

from api.client.client import Client
from api.client.relay import open_relay_socket
from api.client.target import resolve
from api.errors import Conflict, Forbidden, NotSupported, ShoalError
from api.types.access import READER, ROLE_HEADER, ROLE_LABEL, STACK
from base import interpreter, logsetup
from base.hostsocket import DEFAULT_HOST
from cli import output
from cli.parser import Parser
from cli.swarm.common.connection import connect
from daemon.ui.sessions import Grant
lazy from daemon.ui.backend import UiBackend
lazy from daemon.ui.server import UiServer, read_files

ADDRESS = "127.0.0.1"
ASK_S = 30.0
NO_READERS = "the daemon runs a release whose web UI has no reader role: upgrade it"


def main(words: Sequence[str]) -> str:
    """Returns after Ctrl-C, or with the link of `--key`. Raises InvalidArgument, Unavailable (no daemon answers),
    Conflict (the port is taken)."""
    parser = Parser(
        "open",
        examples=["", "--context prod --port 8090", "--key --reader"],
        description="Serve the web UI on loopback until Ctrl-C, and print a login link.",
    )
    parser.add_target()
    parser.add_argument("--port", type=int, default=0, help="port on loopback (default: a free one)")
    parser.add_argument("--read-only", action="store_true", help="no changes or terminals, but secret values are shown")
    parser.add_argument("--reader", action="store_true", help="the reader role: no changes, and no secret values")
    parser.add_argument("--key", action="store_true", help="only print a login link for the daemon's own web UI (--ui)")
    args = parser.parse(words)
    user = os.environ.get("SUDO_USER") or getpass.getuser()
    if not args.host and not args.context:
        args.host = _own_daemon()
    with connect(args, changes=True, is_for_one_host=args.key) as client:
        client.version, client.timeout_s = "", ASK_S
        if args.key:
            # The daemon's own web UI has no read-only links, and a link must not give more than was asked for.
            return _link_of_daemon(client, user, is_reader=args.reader or args.read_only)
        is_reader = _is_reader(client, wanted=args.reader)
        client.disconnect()
        _open_web_ui(client, args.port, user, Grant(is_reader=is_reader), read_only=args.read_only)
    return ""


def _own_daemon() -> str | None:
    """A host with a daemon opens that one's web UI, whatever docker's context is: a login link must not lead to another
    swarm by surprise. None on any other computer."""
    named = os.environ.get("DOCKER_HOST", "")
    if named.startswith("unix://"):
        return named
    if not os.path.exists(DEFAULT_HOST.removeprefix("unix://")):
        return None
    if named:
        output.warn("DOCKER_HOST is not a unix socket, so this is the web UI of this host's daemon")
    elif context := _current_context():
        output.warn(f"this is the web UI of this host's daemon. For the current context, pass --context {context}")
    return DEFAULT_HOST


def _current_context() -> str:
    """Its name, if other commands would reach another daemon than this host's."""
    try:
        target = resolve()
    except ShoalError:  # then it leads nowhere, and this host's daemon does not need it
        return ""
    return target.context if target.host != DEFAULT_HOST else ""


def _link_of_daemon(client: Client, user: str, *, is_reader: bool) -> str:
    response = client.post("/ui/keys", dict[str, Any], {"User": user} | ({"Reader": True} if is_reader else {}))
    if is_reader and not response.get("Reader"):
        raise NotSupported(NO_READERS)
    return link(response["Address"], response["Key"])


def _is_reader(client: Client, *, wanted: bool) -> bool:
    """Whether the daemon will serve the session as a reader."""
    info = client.get("/info", dict[str, Any], {ROLE_HEADER: READER} if wanted else None)
    labels = info.get("Labels") or ()
    if f"{ROLE_LABEL}={STACK}" in labels:  # each of its pages would be refused
        raise Forbidden("the web UI shows all stacks, so it needs an administrator's or a reader's certificate")
    is_reader = f"{ROLE_LABEL}={READER}" in labels
    if wanted and not is_reader:
        raise NotSupported(NO_READERS)
    return is_reader


def _open_web_ui(client: Client, port: int, user: str, grant: Grant, *, read_only: bool) -> None:
    logsetup.set_up("info")
    try:
        listener = socket.create_server((ADDRESS, port))
    except (OSError, OverflowError) as error:
        raise Conflict(f"failed to listen on {ADDRESS}:{port}: {error}") from None

    async def serve() -> None:
        async with (
            nullcontext(client.target.path) if client.target.is_local else open_relay_socket(client.transport) as path
        ):
            await _serve_web_ui(path, listener, user, grant, read_only=read_only)

    asyncio.run(serve())


def link(address: str, key: str) -> str:
    """The key is in a part of the address that browsers keep to themselves."""
    return f"{address}#key={key}"


async def _serve_web_ui(path: str, listener: socket.socket, user: str, grant: Grant, *, read_only: bool) -> None:
    if sys.platform == "linux":
        from base import privileges

        # Without capabilities, root cannot read an installation in another user's home directory.
        importlib.import_module("encodings.idna")
        interpreter.import_eagerly()
        privileges.keep_only_capabilities((), for_good=True)
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGINT, signal.SIGTERM):
        loop.add_signal_handler(number, stop.set)
    backend = UiBackend(path, read_only=read_only)
    page = UiServer(backend.dial, read_files(), names=("localhost",))
    try:
        page.app.add_listener(await loop.create_server(page.app.protocol_factory(), sock=listener))
        address = f"http://{ADDRESS}:{listener.getsockname()[1]}/"
        sys.stdout.write(f"{link(address, backend.sessions.new_key(user, grant))}\n")
        sys.stdout.flush()
        sys.stderr.write("This login link works once. Press Ctrl-C to stop the web UI.\n")
        await stop.wait()
    finally:
        await page.close()
        await backend.close()
