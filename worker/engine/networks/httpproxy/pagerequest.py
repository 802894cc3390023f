"""Requests a page straight from a task, as the HTTP proxy would for an anonymous visitor, or as another task would."""

import asyncio
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from api.rules.rollout import pagestatus
from api.types.readiness import NO_RESPONSE, RESPONSE_S, USER_AGENT, PageRequest
from base.http import heads, pages
from worker.engine.syscalls import netns

CONNECT_S: Final = 1.5


async def request_status(namespace: Path, address: str, request: PageRequest) -> int:
    """Connects from the namespace. Returns as `follow`."""
    return await follow(request, partial(_fetch_head, namespace, address, request))


async def request_port(namespace: Path, address: str, port: int, host: str) -> int:
    """For a task without a route. Returns the status of `/`: 502 without a connection, as a proxy gives, and
    `NO_RESPONSE` if the program does not respond in HTTP. `host`: empty unless the port is known to speak HTTP."""
    try:
        streams = await _connect(namespace, address, port)
    except OSError:  # also a timeout
        return HTTPStatus.BAD_GATEWAY.value
    try:
        async with asyncio.timeout(RESPONSE_S):
            if host:
                return (await heads.exchange_http1(streams, host, "/", [("user-agent", USER_AGENT)])).status
            return (await heads.exchange_bare(streams)).status
    except OSError, ValueError:
        return NO_RESPONSE
    finally:
        streams[1].transport.abort()


async def follow(request: PageRequest, fetch: Callable[[str, str], Awaitable[heads.ResponseHead]]) -> int:
    """Returns the status at the end of the route's own redirects: 502 without a connection or a valid response, as the
    proxy gives, `NO_RESPONSE` if the task stays silent, or `pagestatus.LOOP`."""
    parts = urlsplit(request.url)
    # The proxy sends a visitor from HTTP back to HTTPS.
    origins = [f"{parts.scheme}://{parts.netloc}", *([f"http://{parts.hostname}"] if parts.scheme == "https" else ())]
    page = await pages.request_page(request.url, origins, fetch, lambda _, __, url: _is_own(request, url), RESPONSE_S)
    if page.error is not None:
        return NO_RESPONSE if isinstance(page.error, TimeoutError) else HTTPStatus.BAD_GATEWAY.value
    return pagestatus.LOOP if page.is_loop else page.final_status


def _is_own(request: PageRequest, url: str) -> bool:
    path = f"{urlsplit(url).path}/"
    prefixes = [prefix for prefix in (*request.other_paths, *request.paths) if path.startswith(prefix)]
    return max(prefixes, key=len, default="") in request.paths


async def _fetch_head(
    namespace: Path, address: str, request: PageRequest, url: str, cookies: str
) -> heads.ResponseHead:
    """The labels' checks and `base.http.pages` allow no character in a URL or a cookie that could end a line."""
    try:
        streams = await _connect(namespace, address, request.port)
    except TimeoutError:
        raise ConnectionError("no connection") from None
    origin, target = urlsplit(request.url), pages.target_of(url).removeprefix(request.prefix)
    target = target if target.startswith("/") else f"/{target}"
    headers = [*_list_headers(request, streams[1]), *([("cookie", cookies)] if cookies else ())]
    try:
        if request.h2c:
            return await heads.exchange_http2(streams, origin.scheme, origin.netloc, target, headers)
        return await heads.exchange_http1(streams, origin.netloc, target, headers)
    finally:
        streams[1].transport.abort()


async def _connect(namespace: Path, address: str, port: int) -> heads.Streams:
    client = await asyncio.to_thread(netns.call, namespace, socket.socket)
    try:
        client.setblocking(False)
        async with asyncio.timeout(CONNECT_S):
            await asyncio.get_running_loop().sock_connect(client, (address, port))
        return await asyncio.open_connection(sock=client, limit=heads.BYTES_MAX)
    except BaseException:
        client.close()
        raise


def _list_headers(request: PageRequest, writer: asyncio.StreamWriter) -> list[tuple[str, str]]:
    """Those that the proxy adds. Without them, many programs only redirect to HTTPS, and so hide their errors."""
    parts, client = urlsplit(request.url), writer.get_extra_info("sockname")[0]
    headers = [
        ("user-agent", USER_AGENT),
        ("accept", "*/*"),
        ("x-forwarded-for", client),
        ("x-real-ip", client),
        ("x-forwarded-proto", parts.scheme),
        ("x-forwarded-host", parts.netloc),
        ("x-forwarded-port", str(parts.port or (443 if parts.scheme == "https" else 80))),
    ]
    if request.prefix:
        headers.append(("x-forwarded-prefix", request.prefix))
    return headers
