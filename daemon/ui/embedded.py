"""The web UI that the daemon itself serves (`--ui`).

Its server is an unprivileged process (`main.py`). The backend is in the daemon, and reaches the API through a unix
socket of its own, like any client.
"""

import contextlib
import logging
import os
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from api.errors import NotFound
from api.server import tls
from api.server.app import App
from api.server.routers.ui import UiKey
from api.wire.hosts import split_host
from base import pem
from base.unprivileged import Unprivileged, User
from daemon.config.settings import Config
from daemon.listeners import listen_privately, open_sockets
from daemon.swarm.addresses import interface_addresses
from daemon.ui.sessions import Grant

if TYPE_CHECKING:
    from daemon.ui.backend import UiBackend

log = logging.getLogger(__name__)
SOCKET = "ui.sock"


class EmbeddedUi:
    """Satisfies `api.server.routers.ui.UiKeyBackend`."""

    def __init__(self, config: Config, names: Iterable[str]) -> None:
        """`names`: host names of this machine."""
        self._config = config
        self._names = names
        self._backend: UiBackend | None = None
        self._server: Unprivileged | None = None
        self._certified: list[str] = []
        """Names that the web UI's certificate is valid for."""

    async def start(self, api: App, stack: contextlib.AsyncExitStack) -> None:
        """Serve the web UI until `stack` is closed, if the configuration has `--ui`. Raises Conflict for an address in
        use."""
        if not self._config.ui:
            return
        from daemon.servernames import LOOPBACK, names_in_certificate  # late: most daemons do without
        from daemon.ui.backend import UiBackend

        config = self._config
        path = config.exec_root / SOCKET
        await listen_privately(api, path)
        stack.callback(path.unlink, missing_ok=True)
        os.chown(path, User.STACKS, 0)  # the docker CLI uses the socket, too
        _, address, port = split_host(f"tcp://{config.ui}")
        options: dict[str, object] = {}
        if config.tls or config.tlsverify:
            clients = config.tlscacert if config.tlsverify else None
            tls.from_files(config.tlscert, config.tlskey, clients)  # the process reads them too, but cannot refuse
            self._certified = names_in_certificate(pem.read(config.tlscert, pem.CERTIFICATE))
            options = {"certificate": str(config.tlscert), "key": str(config.tlskey), "authorities": str(clients or "")}
        elif address not in LOOPBACK:
            log.warning("the web UI is served without TLS, so an eavesdropper can hijack a session address=%s", address)
        backend = UiBackend(str(path), read_only=config.ui_read_only, cli_user=User.STACKS)
        stack.push_async_callback(backend.close)
        server = Unprivileged(User.PAGE, "daemon.ui.main", config.exec_root, backend.answering.listen)
        stack.push_async_callback(server.close)
        names = [*self._names, address, *self._certified]
        server.start(await open_sockets(address, port), {"names": names, **options})
        self._backend, self._server = backend, server
        log.info("page address=%s", self._format_url())

    def reload_tls(self) -> None:
        """The server can read files only at its start. Its connections end, and the sessions stay."""
        if self._server is not None:
            self._server.kill()

    def new_key(self, user: str, refusal: Callable[[], str], *, is_reader: bool) -> UiKey:
        if self._backend is None:
            raise NotFound("this daemon serves no web UI: start it with --ui ADDRESS:PORT, or use `shoal open`")
        key = self._backend.sessions.new_key(user, Grant(is_reader, refusal))
        return UiKey(address=self._format_url(), key=key, reader=is_reader)

    def _format_url(self) -> str:
        from daemon.servernames import choose_link_host

        _, address, port = split_host(f"tcp://{self._config.ui}")
        own = "::1" if address == "::" else next(iter(interface_addresses().candidates.values()), "127.0.0.1")
        address = choose_link_host(address, own, self._certified)
        scheme = "https" if self._config.tls or self._config.tlsverify else "http"
        return f"{scheme}://{f'[{address}]' if ':' in address else address}:{port}/"
