"""Connections to a daemon: over a unix socket, TCP with or without TLS, or SSH."""

from __future__ import annotations

import contextlib
import select
import socket
import ssl
import threading
from typing import Final, Protocol

from api.client.target import Target, Tls
from api.errors import InvalidArgument

CONNECT_S: Final = 30.0
CHUNK_BYTES: Final = 64 * 1024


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
        self._tls = _tls_context(target.tls) if target.tls is not None else None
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
        stream = socket.create_connection((url.hostname, url.port or 0), CONNECT_S)
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        if self._tls is None:
            return stream
        secure = self._tls.wrap_socket(stream, server_hostname=url.hostname)
        ours, theirs = socket.socketpair()
        threading.Thread(target=self._encrypt, args=(theirs, secure), name="tls", daemon=True).start()
        return ours

    def _encrypt(self, plain: socket.socket, secure: ssl.SSLSocket) -> None:
        with plain, secure:
            try:
                splice(plain, secure)
            except OSError as error:  # with TLS 1.3, a refused client certificate shows only after the handshake
                self._failure = str(error)

    def failure(self) -> str:
        return self._failure

    def environment(self, base: dict[str, str]) -> dict[str, str]:
        return base

    def close(self) -> None:
        """Each connection is closed by its user."""


def splice(client: socket.socket, server: socket.socket) -> None:
    """Copy in both directions until the server's output ends. The end of one side's output is passed on.

    Raises OSError.
    """
    other = {client: server, server: client}
    pending = dict.fromkeys(other, b"")  # by receiver
    reading = set(other)
    for each in other:
        each.setblocking(False)
    while server in reading:
        moved = False
        for source, sink in other.items():
            with contextlib.suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                if source in reading and not pending[sink]:
                    pending[sink], moved = source.recv(CHUNK_BYTES), True
                    if not pending[sink]:
                        reading.remove(source)
                        with contextlib.suppress(OSError):
                            socket.socket.shutdown(sink, socket.SHUT_WR)  # SSLSocket's own would stop decrypting
                if pending[sink]:
                    try:
                        pending[sink], moved = pending[sink][sink.send(pending[sink]) :], True
                    except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
                        pending[sink] = b""  # what the other side has sent still counts
                        reading.remove(source)
        if not moved:
            sources = [each for each in reading if not pending[other[each]]]
            select.select(sources, [each for each in other if pending[each]], [])


def _tls_context(tls: Tls) -> ssl.SSLContext:
    authority, certificate, key = (tls.directory / name for name in ("ca.pem", "cert.pem", "key.pem"))
    try:
        context = ssl.create_default_context(cafile=authority if authority.exists() else None)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # it refuses CAs that Docker's guide makes, and Go accepts
        if certificate.exists():
            context.load_cert_chain(certificate, key)
    except OSError as error:
        raise InvalidArgument(f"cannot read the certificates in {tls.directory}: {error}") from None
    if not tls.verify:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
