"""Requests through the proxy of the daemon's environment (`HTTP_PROXY`, `HTTPS_PROXY`, `NO_PROXY`)."""

import asyncio
import os
import socket
from typing import Any
from urllib.request import getproxies

import aiohttp
from aiohttp.client_proto import ResponseHandler
from yarl import URL

from base.http import socks
from base.http.noproxy import bypasses_proxy
from base.http.urls import exact_url

_SOCKS = ("socks5", "socks5h")
_SOCKS_PORT = 1080


def make_session(
    *, socket_factory: aiohttp.SocketFactoryType | None = None, cookies: bool = False, **settings: Any
) -> aiohttp.ClientSession:
    """A session that uses the proxies, and sends URLs as they are written, also those of redirects.

    aiohttp's own `trust_env` also reads `~/.netrc`, and would send root's logins to every host that an image or a
    Dockerfile names.

    `cookies`: send cookies back. An API may take a client with its cookie for a browser: Harbor then refuses each write
    without a CSRF token.
    """
    connector = _Connector(socket_factory=socket_factory)
    jar = aiohttp.CookieJar() if cookies else aiohttp.DummyCookieJar()
    return aiohttp.ClientSession(
        connector=connector, cookie_jar=jar, request_class=_Request, requote_redirect_url=False, **settings
    )


class _Request(aiohttp.ClientRequest):
    def __init__(self, method: str, url: URL, **settings: Any) -> None:
        try:
            address = exact_url(str(url))
        except ValueError as error:
            raise aiohttp.InvalidURL(str(url), str(error)) from None
        proxy = _proxy_for(url)
        self.socks = proxy if proxy is not None and proxy.scheme in _SOCKS else None
        settings["proxy"] = None if self.socks else proxy
        super().__init__(method, address, **settings)


class _Connector(aiohttp.TCPConnector):
    """Adds SOCKS5, for which aiohttp has no public hook."""

    async def _create_connection(
        self, req: aiohttp.ClientRequest, traces: list[Any], timeout: aiohttp.ClientTimeout
    ) -> ResponseHandler:
        assert isinstance(req, _Request)
        if req.socks is None:
            return await super()._create_connection(req, traces, timeout)
        failed = f"SOCKS5 proxy {req.socks.host_port_subcomponent}"
        try:
            async with asyncio.timeout(timeout.sock_connect):
                connection = await self._open_tunnel(req.socks, req.url)
        except TimeoutError:
            raise aiohttp.ClientConnectionError(f"{failed}: timeout") from None
        except (socks.SocksError, OSError) as error:
            number = getattr(error, "errno", None) or 0
            reason = os.strerror(number).lower() if number > 0 else str(error)
            raise aiohttp.ClientConnectionError(f"{failed}: {reason}") from error
        tls = self._get_ssl_context(req)
        name = (req.url.raw_host or "").rstrip(".") if tls else None
        try:
            _, protocol = await self._wrap_existing_connection(
                self._factory, req=req, timeout=timeout, sock=connection, ssl=tls, server_hostname=name
            )
        except BaseException:
            connection.close()
            raise
        return protocol

    async def _open_tunnel(self, proxy: URL, target: URL) -> socket.socket:
        """Tries each address of the proxy. Raises SocksError, OSError."""
        loop = asyncio.get_running_loop()
        addresses = await loop.getaddrinfo(proxy.raw_host, proxy.port or _SOCKS_PORT, type=socket.SOCK_STREAM)
        while True:
            address = addresses.pop(0)
            connection = self._socket_factory(address) if self._socket_factory else socket.socket(*address[:3])
            try:
                connection.setblocking(False)
                await loop.sock_connect(connection, address[4])
                await socks.connect(connection, proxy, target.raw_host or "", target.port or 0)
            except BaseException as error:
                connection.close()
                if not (addresses and isinstance(error, OSError)):
                    raise
            else:
                return connection


def _proxy_for(url: URL) -> URL | None:
    """Also after a redirect, which may lead to a host without a proxy. A proxy that can't be used is an error: the
    request must not bypass it."""
    proxies = getproxies()
    text = proxies.get(url.scheme, "")
    if not text or bypasses_proxy(url, proxies.get("no", "")):
        return None
    try:
        proxy = URL(text if "://" in text else f"http://{text}")
        if proxy.host and proxy.scheme in ("http", "https", *_SOCKS):
            return proxy
    except ValueError:
        pass
    # Without the value, which may contain a password.
    raise aiohttp.ClientError(
        f"invalid {url.scheme}-proxy ({url.scheme.upper()}_PROXY): use http://, https:// or socks5:// with HOST[:PORT]"
    )
