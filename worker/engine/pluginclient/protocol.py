"""The documented protocol of plugins: requests to a socket or an address, with JSON on both ways."""

import asyncio
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import Any

import aiohttp
import msgspec
from yarl import URL

from api.errors import Internal, NotFound
from api.types import lenient
from api.types.base import Api
from base import tlsclient

CONTENT_TYPE = "application/vnd.docker.plugins.v1.2+json"
ASK_S = 10.0
"""For questions."""
ACT_S = 120.0
"""Timeout for creating, mounting and removing storage; a plugin may have to wait for a network."""
RESPONSE_BYTES_MAX = 16 << 20


class Kind(msgspec.Struct, frozen=True):
    """A use for plugins."""

    interface: str
    """In the configuration of an installed plugin."""
    subsystem: str
    """In the handshake, and before each method."""
    words: str
    """In errors."""


VOLUME = Kind("docker.volumedriver/1.0", "VolumeDriver", "volume plugin")
LOG = Kind("docker.logdriver/1.0", "LogDriver", "logging plugin")
AUTHORIZATION = Kind("docker.authz/1.0", "authz", "authorization plugin")
KINDS = (VOLUME, LOG, AUTHORIZATION)
LOGGING = "/run/docker/logging"
"""The directory for a log driver's pipes, as seen by the plugin."""


class TLSConfig(Api):
    insecure_skip_verify: bool = False
    ca_file: str = msgspec.field(name="CAFile", default="")
    cert_file: str = ""
    key_file: str = ""


class Activation(Api):
    implements: list[str] | None = None
    err: str | None = ""


class Failure(Api):
    """The common part of all responses."""

    err: str | None = ""


class Refused(Internal):
    """The plugin answered with an error of its own."""


class PluginUnreachable(Internal):
    """Nobody listens at the plugin's address."""


class UnknownPlugin(NotFound):
    """No plugin has this name."""


class Address(msgspec.Struct, frozen=True):
    """Where a plugin listens: a unix socket, or an URL."""

    socket: Path | None = None
    url: str = ""
    tls: TLSConfig | None = None

    def __str__(self) -> str:
        return f"unix {self.socket}" if self.socket else self.url


class Plugin:
    """A program that serves the engine."""

    def __init__(
        self,
        name: str,
        address: Address,
        *,
        kind: Kind = VOLUME,
        directory: Path | None = None,
        on_host: Callable[[str], str] = lambda path: path,
        handshake: bool = True,
    ) -> None:
        """`directory`: has all of the plugin's files on the host. `on_host`: from the plugin's paths to the host's.
        `handshake`: ask for the plugin's kind first."""
        self.name = name
        self.directory = directory
        self.kind = kind
        self.on_host = on_host
        self._address = address
        self._handshake = handshake
        self._implements: list[str] | None = None
        """The response to the handshake, until a call finds nobody listening."""
        self.scope = ""
        """Of a volume plugin's volumes, once it has said so; kept as long as the handshake."""

    async def activate(self) -> bool:
        """The handshake; returns whether the plugin is of its kind. Raises Internal without a response."""
        if not self._handshake:
            return True
        if self._implements is None:
            self._implements = (await self.post("Plugin.Activate", None, ASK_S, Activation)).implements or []
        return self.kind.subsystem in self._implements

    async def check_listening(self) -> None:
        """Forget the handshake of a plugin that has stopped, without a request to one that has not."""
        if self._implements is None:
            return
        try:
            async with asyncio.timeout(ASK_S):
                if self._address.socket:
                    _, writer = await asyncio.open_unix_connection(self._address.socket)
                else:
                    url = URL(self._address.url)
                    _, writer = await asyncio.open_connection(url.host, url.port)
        except OSError:
            self._forget_activation()
        else:
            writer.close()

    def _forget_activation(self) -> None:
        self._implements = None
        self.scope = ""

    async def post[T](self, method: str, body: Any, timeout_s: float, reply: type[T]) -> T:
        """A call of the plugin protocol. Raises Internal."""
        connector = (
            aiohttp.UnixConnector(str(self._address.socket))
            if self._address.socket
            else aiohttp.TCPConnector(ssl=_make_tls_context(self._address.tls))
        )
        timeout = aiohttp.ClientTimeout(total=timeout_s)
        url = f"{self._address.url or 'http://plugin'}/{method}"
        headers = {"Accept": CONTENT_TYPE, "Content-Type": CONTENT_TYPE}
        data = msgspec.json.encode(body) if body is not None else b""
        try:
            async with (
                aiohttp.ClientSession(connector=connector, timeout=timeout) as session,
                session.post(url, data=data, headers=headers) as response,
            ):
                raw = await _read_response_body(response)
        except TimeoutError:
            self._forget_activation()
            raise Internal(
                f"plugin {self.name} at {self._address}: no response to {method} within {timeout_s:g} s"
            ) from None
        except (aiohttp.ClientError, OSError) as error:
            self._forget_activation()
            kind = PluginUnreachable if isinstance(error, aiohttp.ClientConnectorError) else Internal
            raise kind(f"error looking up {self.kind.words} {self.name}: {self._address}: {error}") from None
        return self._decode(method, response.status, raw, reply)

    def _decode[T](self, method: str, status: int, raw: bytes, kind: type[T]) -> T:
        try:
            if status == 200:
                return _read_json(raw, kind)
            message = _read_json(raw, Failure).err
        except (msgspec.MsgspecError, ValueError) as error:
            if status == 200:
                raise Internal(f"{method}: plugin {self.name} does not speak the protocol: {error}") from None
            message = raw[:1000].decode(errors="replace").strip()
        raise Refused(f"{method}: {message or f'status {status}'}")


def _read_json[T](raw: bytes, kind: type[T]) -> T:
    """A plugin's response. All fields may be absent, and null is an empty response."""
    return kind() if raw.strip() == b"null" else lenient.decode(raw, kind)


async def _read_response_body(response: aiohttp.ClientResponse) -> bytes:
    data = bytearray()
    async for chunk in response.content.iter_chunked(1 << 16):
        data += chunk
        if len(data) > RESPONSE_BYTES_MAX:
            raise aiohttp.ClientPayloadError(f"a response of more than {RESPONSE_BYTES_MAX} bytes")
    return bytes(data)


def _make_tls_context(tls: TLSConfig | None) -> ssl.SSLContext | bool:
    """Raises Internal for unusable files."""
    if tls is None:
        return True
    try:
        return tlsclient.context_of_files(tls.ca_file, tls.cert_file, tls.key_file, verify=not tls.insecure_skip_verify)
    except (OSError, ValueError) as error:
        raise Internal(f"TLS with a plugin: {error}") from None
