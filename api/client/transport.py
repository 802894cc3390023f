"""Connections to a daemon: over a unix socket, TCP with or without TLS, or SSH."""

import errno
import socket
import ssl
from typing import Final, Protocol

from api.client.target import Target
from api.client.tls import TlsTunnel, context_of

CONNECT_S: Final = 30.0
KEEPALIVE_S: Final = 15
KEEPALIVE_PROBES: Final = 3


class Transport(Protocol):
    def connect(self) -> socket.socket:
        """A plain socket, which can be half-closed and polled. Thread-safe. Raises OSError."""

    def failure(self) -> str:
        """Why the last connection broke, if the transport knows more than the socket's error says."""

    def environment(self, base: dict[str, str]) -> dict[str, str]:
        """For docker commands."""

    def close(self) -> None: ...


def transport_for(target: Target) -> Transport:
    """Raises InvalidArgument or NotFound."""
    if target.host.startswith("ssh://"):
        from api.client.ssh import SshTransport

        return SshTransport(target)
    return SocketTransport(target)


class SocketTransport:
    def __init__(self, target: Target) -> None:
        self._target = target
        self._tls = context_of(target.tls) if target.tls is not None else None
        self._failure = ""

    def connect(self) -> socket.socket:
        if self._target.is_local:
            stream = socket.socket(socket.AF_UNIX)
            try:
                stream.settimeout(CONNECT_S)
                stream.connect(self._target.path)
            except OSError:
                stream.close()
                raise
            return stream
        url = self._target.url
        try:
            stream = socket.create_connection((url.hostname, url.port or 0), CONNECT_S)
        except TimeoutError:
            reason = f"no connection within {CONNECT_S:.0f} s. Is the host up, and its TCP port {url.port} open?"
            raise TimeoutError(errno.ETIMEDOUT, reason) from None
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        _keep_alive(stream)
        if self._tls is None:
            return stream
        try:
            return TlsTunnel(stream, self._tls, url.hostname).start(self._record_tls_error)
        except OSError:
            stream.close()
            raise

    def _record_tls_error(self, error: OSError) -> None:
        if isinstance(error, ssl.SSLError):
            self._failure = str(error)

    def failure(self) -> str:
        return self._failure

    def environment(self, base: dict[str, str]) -> dict[str, str]:
        return base

    def close(self) -> None:
        """Each connection is closed by its user."""


def _keep_alive(stream: socket.socket) -> None:
    """A stream from a host that has lost power ends after a minute, as over SSH. The default is two hours."""
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    settings = {"TCP_KEEPIDLE": KEEPALIVE_S, "TCP_KEEPINTVL": KEEPALIVE_S, "TCP_KEEPCNT": KEEPALIVE_PROBES}
    settings["TCP_KEEPALIVE"] = KEEPALIVE_S  # macOS's name for the first
    for name, value in settings.items():
        if hasattr(socket, name):
            stream.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
