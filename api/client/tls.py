"""TLS behind a plain socket, which callers can poll and half-close.

The end of a command's input is a TLS close_notify, after which output still arrives. `ssl.SSLSocket` cannot do that.
"""

import contextlib
import socket
import ssl
import threading
from collections.abc import Callable
from typing import Final

from api.client.target import Tls
from api.errors import InvalidArgument

CHUNK_BYTES: Final = 64 * 1024


def context_of(tls: Tls) -> ssl.SSLContext:
    """Raises InvalidArgument."""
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


class TlsTunnel:
    def __init__(self, raw: socket.socket, context: ssl.SSLContext, hostname: str | None) -> None:
        """Makes the handshake. Raises OSError."""
        self._raw, self._incoming, self._outgoing = raw, ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=hostname)
        self._lock = threading.Lock()
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                self._tls.do_handshake()
                break
            raw.sendall(self._outgoing.read())
            if not self._incoming.write(raw.recv(CHUNK_BYTES)):
                raise ConnectionResetError("the connection ended during the TLS handshake")
        raw.sendall(self._outgoing.read())
        raw.settimeout(None)

    def start(self, on_failure: Callable[[OSError], None]) -> socket.socket:
        """The plain socket. With TLS 1.3, a refused client certificate shows only later, through `on_failure`."""
        ours, theirs = socket.socketpair()
        threading.Thread(target=self._receive, args=(theirs, on_failure), name="tls-receive", daemon=True).start()
        return ours

    def _receive(self, plain: socket.socket, on_failure: Callable[[OSError], None]) -> None:
        sender = threading.Thread(target=self._send, args=(plain,), name="tls-send", daemon=True)
        with plain, self._raw:
            try:
                data, ended = self._decrypt(b"")
                sender.start()
                plain.sendall(data)
                while not ended and (received := self._raw.recv(CHUNK_BYTES)):
                    data, ended = self._decrypt(received)
                    plain.sendall(data)
            except OSError as error:
                on_failure(error)
            for stream in (plain, self._raw):
                with contextlib.suppress(OSError):
                    stream.shutdown(socket.SHUT_RDWR)
            if sender.is_alive():
                sender.join()

    def _decrypt(self, received: bytes) -> tuple[bytes, bool]:
        """The plain text, and whether the server has ended. Leaves nothing unread, which `unwrap` would refuse."""
        data = b""
        with self._lock:
            self._incoming.write(received)
            try:
                while piece := self._tls.read(CHUNK_BYTES):
                    data += piece
            except ssl.SSLWantReadError:
                return data, False
            except ssl.SSLZeroReturnError:
                pass
        return data, True

    def _send(self, plain: socket.socket) -> None:
        data = b"-"
        with contextlib.suppress(OSError):  # the receiver notices the end too
            while data:
                data = plain.recv(CHUNK_BYTES)
                with self._lock:
                    if data:
                        self._tls.write(data)
                    else:
                        with contextlib.suppress(ssl.SSLWantReadError):
                            self._tls.unwrap()
                    encrypted = self._outgoing.read()
                self._raw.sendall(encrypted)
