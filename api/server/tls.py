"""The API over TLS, with half-close: needed by `docker exec -i` and `attach`, and missing in asyncio's own TLS.

A client that closes its standard input says so inside of TLS, and goes on reading; the server may do the same. So TLS
is spoken here, over buffers, and the layers above see a transport like a plain socket's.
"""

import asyncio
import logging
import ssl
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, cast

from api.errors import InvalidArgument
from base import pem

log = logging.getLogger(__name__)

HANDSHAKE_S = 10.0
READ_BYTES = 256 * 1024
Factory = Callable[[], asyncio.Protocol]
Refusal = Callable[[Sequence[bytes]], str]
"""Why the client with this verified chain (DER, its own certificate first) gets no access; empty if it does."""
REFUSAL = "refusal"
"""For `get_extra_info`: a function that returns the present refusal of the connection's client, also after its end. A
refused client completes the handshake, so that its requests are answered with the reason."""
HAS_SCOPES = "has_scopes"
"""For `get_extra_info`: `Settings.has_scopes`."""
LAST_RESPONSE_S = 0.2
"""Before the end of a connection whose client has lost its access, perhaps by its own request."""


class Settings(NamedTuple):
    context: ssl.SSLContext
    refusal: Refusal = lambda chain: ""
    has_scopes: bool = False
    """The certificates are those of `shoal access`."""


def new_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    return context


def from_files(certificate: Path, key: Path, authorities: Path | None) -> Settings:
    """With `authorities`, clients must have a certificate that one of them has signed, and not revoked.

    Raises InvalidArgument.
    """
    context = new_context()
    try:
        pem.show(context, certificate, key)
        if authorities is None:
            return Settings(context)
        from api.server.access.authorities import Authorities  # late: most daemons do without its library

        pem.trust_authorities(context, authorities)
        context.verify_mode = ssl.CERT_REQUIRED
        return Settings(context, Authorities(authorities).refusal)
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"failed to load the TLS certificate, key or CA: {error}") from None


class ServerTls:
    """The TLS of some sockets, and their open connections."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.connections: set[_Front] = set()
        self.is_held = False
        self._chains: dict[bytes, list[bytes]] = {}
        """By client certificate. OpenSSL has no chain for a resumed session."""

    def wrap_protocol(self, factory: Factory) -> Factory:
        """Makes the protocol of an accepted connection: TLS, with the protocol of `factory` inside."""
        return lambda: _Front(factory, self)

    def update(self, settings: Settings) -> None:
        """Also ends the open connections for which the refusal has changed."""
        self.settings = settings
        for connection in list(self.connections):
            if connection.first_refusal not in (None, self.refusal(connection.chain)):
                connection.end()

    def hold(self, is_held: bool) -> None:
        """While held, connections stay open, but no data passes in either direction."""
        if is_held != self.is_held:
            self.is_held = is_held
            for connection in list(self.connections):
                connection.apply_flow()
                connection.advance()

    def refusal(self, chain: Sequence[bytes]) -> str:
        return self.settings.refusal(chain)

    def chain_of(self, tls: ssl.SSLObject) -> list[bytes]:
        """After the handshake. Empty without a client certificate."""
        certificate = tls.getpeercert(binary_form=True)
        if certificate is None:
            return []
        if verified := tls.get_verified_chain():
            self._chains[certificate] = verified
        return self._chains.get(certificate, [])


class _Front(asyncio.Protocol):
    """Between the socket and the protocol within."""

    def __init__(self, factory: Factory, server: ServerTls) -> None:
        self._factory = factory
        self.server = server
        self.chain: list[bytes] = []
        self.first_refusal: str | None = None
        """None until the protocol within has begun."""
        self._is_full = self._has_paused_inner = self._has_handshake = self._has_eof = False
        self._is_mute = False
        """It has lost its access during a hold, so it does not get what was held back."""
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = server.settings.context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._inner: _Transport | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self.closes = False
        """The socket is closed once the output has been sent."""
        self._ended = False
        """The client will send no more."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.socket = cast(asyncio.Transport, transport)
        self._deadline = asyncio.get_running_loop().call_later(HANDSHAKE_S, self.socket.abort)

    def data_received(self, data: bytes) -> None:
        self._incoming.write(data)
        self.advance()

    def eof_received(self) -> bool:
        self._has_eof = True  # OpenSSL is not told: without a close_notify, it would refuse to send the response
        self.advance()
        return self._inner is not None and not self.socket.is_closing()

    def connection_lost(self, error: Exception | None) -> None:
        self.server.connections.discard(self)
        if self._deadline is not None:
            self._deadline.cancel()
        if self._inner is not None:
            self._inner.protocol.connection_lost(error)

    def pause_writing(self) -> None:
        self._is_full = True
        self.apply_flow()

    def resume_writing(self) -> None:
        self._is_full = False
        self.apply_flow()

    def apply_flow(self) -> None:
        """Both sides pause during a hold, so that nothing piles up in the buffers."""
        inner, is_held = self._inner, self.server.is_held
        if not self.socket.is_closing():
            if is_held or (inner is not None and not inner.reading):
                self.socket.pause_reading()
            elif not self._has_eof:
                self.socket.resume_reading()
        pauses = is_held or self._is_full
        if inner is not None and pauses != self._has_paused_inner:
            self._has_paused_inner = pauses
            if pauses:
                inner.protocol.pause_writing()
            else:
                inner.protocol.resume_writing()

    def end(self) -> None:
        """Nothing more is read from now on."""
        self.server.connections.discard(self)
        self._ended, self._is_mute = True, self.server.is_held
        asyncio.get_running_loop().call_later(LAST_RESPONSE_S, self.socket.abort)

    def advance(self) -> None:
        """Process the received bytes as far as possible."""
        if not (self._has_handshake or self._is_handshake_done()) or self.server.is_held:
            return
        inner = self._inner or self._begin()
        while inner.reading and not self._ended and not inner.is_closing():
            try:
                data = self.tls.read(READ_BYTES)
            except ssl.SSLWantReadError:
                if not self._has_eof:
                    break
                data = b""
            except ssl.SSLZeroReturnError:  # a close_notify
                data = b""
            except ssl.SSLError as error:
                log.info("TLS connection from a client failed error=%s", error)
                inner.close()
                break
            if data:
                inner.protocol.data_received(data)
                continue
            self._ended = True
            if not inner.protocol.eof_received():
                inner.close()
        self.flush()

    def _is_handshake_done(self) -> bool:
        """Whether the handshake is done."""
        try:
            self.tls.do_handshake()
        except ssl.SSLWantReadError:
            self.flush()
            return False
        except ssl.SSLError as error:
            log.info("a client was refused by TLS error=%s", error)
            self.flush()  # sends the alert with the reason
            self.socket.close()
            return False
        if self._deadline is not None:
            self._deadline.cancel()
        self.flush()
        self.chain = self.server.chain_of(self.tls)
        self._has_handshake = True
        self.server.connections.add(self)
        self.apply_flow()
        return True

    def _begin(self) -> _Transport:
        self.first_refusal = self.server.refusal(self.chain)
        protocol = self._factory()
        self._inner = _Transport(self, protocol)
        protocol.connection_made(self._inner)
        return self._inner

    def flush(self) -> None:
        if self._is_mute or (self._has_handshake and self.server.is_held):
            return
        if self._outgoing.pending and not self.socket.is_closing():
            self.socket.write(self._outgoing.read())
        if self.closes:
            self.socket.close()


class _Transport(asyncio.Transport):
    """The inner protocol's view of its connection."""

    def __init__(self, front: _Front, protocol: asyncio.Protocol) -> None:
        super().__init__()
        self._front = front
        self.protocol = protocol
        self.reading = True
        self._sent_end = False

    def write(self, data: Any) -> None:
        if self._sent_end or self.is_closing() or not data:
            return
        self._front.tls.write(data)
        self._front.flush()

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        if self._sent_end or self.is_closing():
            return
        self._sent_end = True
        try:
            self._front.tls.unwrap()
        except ssl.SSLError:
            pass  # waits for the client's own end, which may come much later
        self._front.flush()

    def close(self) -> None:
        self.write_eof()
        self._front.closes = True
        self._front.flush()

    def abort(self) -> None:
        self._front.socket.abort()

    def is_closing(self) -> bool:
        return self._front.closes or self._front.socket.is_closing()

    def pause_reading(self) -> None:
        self.reading = False
        self._front.apply_flow()

    def resume_reading(self) -> None:
        if self.reading or self.is_closing():
            return
        self.reading = True
        self._front.apply_flow()
        asyncio.get_running_loop().call_soon(self._front.advance)  # for bytes decrypted already

    def is_reading(self) -> bool:
        return self.reading

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        assert isinstance(protocol, asyncio.Protocol)
        self.protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self.protocol

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name == "peercert":
            return self._front.tls.getpeercert()
        if name == REFUSAL:
            return partial(self._front.server.refusal, self._front.chain)
        if name == HAS_SCOPES:
            return self._front.server.settings.has_scopes
        if name == "ssl_object":
            return self._front.tls
        return self._front.socket.get_extra_info(name, default)

    def get_write_buffer_size(self) -> int:
        return self._front.socket.get_write_buffer_size()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._front.socket.set_write_buffer_limits(high, low)
