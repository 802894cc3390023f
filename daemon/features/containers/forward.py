"""Forwards a request about a container to its node, and the response back."""

import asyncio
from contextlib import nullcontext, suppress
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from aiohttp import web

from api.client.exchange import Exchange
from api.errors import Forbidden, ShoalError, Unavailable
from api.server.hijack import RawStream
from api.server.http import MULTIPLEXED, Route, certificate_of, hijack, is_admin, read_cached_body
from api.server.requestkeys import HEADERS, IDENTITY, STREAMING
from api.server.routers.container import PATH_STAT
from api.types.access import CERTIFICATE_HEADER, CLIENT_HEADER, ROLE_HEADER
from api.types.objects import Node
from api.types.remotecontainers import API_SERVICE
from base.supervise import run_alongside
from daemon.features.containers.endpoints import HIJACKING, UPLOAD
from daemon.features.nodeservice import Nodes

if TYPE_CHECKING:
    from worker.peers.stream import PeerStream

_RETURNED: Final = ("Content-Type", PATH_STAT)
"""The response headers that a node determines."""


async def forward(request: web.Request, route: Route, nodes: Nodes, node: Node) -> web.StreamResponse:
    """Raises Unavailable naming the node."""
    endpoint = route.method, route.path
    # The content type goes along unchanged: the node refuses a body that authorization plugins could not see.
    headers = {name: request.headers[name] for name in ("Content-Type",) if name in request.headers}
    headers |= role_headers(request)
    if certificate := certificate_of(request):
        headers[CERTIFICATE_HEADER] = certificate
    if endpoint in HIJACKING:
        headers |= {"Connection": "Upgrade", "Upgrade": "tcp"}
    body = None if endpoint == UPLOAD else await read_cached_body(request)
    try:
        async with nodes.connect(node, API_SERVICE) as stream:
            exchange = Exchange(stream)
            await exchange.request(request.method, request.rel_url.raw_path_qs, headers, body)
            async with (
                run_alongside(_upload_request_body(request, exchange, stream)) if body is None else nullcontext()
            ):
                await exchange.read_head()
            if exchange.status == 101 and endpoint in HIJACKING:
                connection = await hijack(request, framed=exchange.headers.get("content-type") == MULTIPLEXED)
                await _copy_both_ways(connection, stream, exchange.after_head)
                return connection.response
            return await _relay_response(request, exchange)
    except (Unavailable, Forbidden) as error:
        raise Unavailable(f"failed to reach the container on node {node.shown_name}: {error.message}") from None


def role_headers(request: web.Request) -> dict[str, str]:
    """With them the node applies the client's role."""
    if is_admin(request):
        return {}
    who = request[IDENTITY]
    return {ROLE_HEADER: who.role.value, CLIENT_HEADER: quote(who.user, errors="replace")}


async def _upload_request_body(request: web.Request, exchange: Exchange, stream: PeerStream) -> None:
    try:
        await exchange.upload(request.content.iter_any())
    except Exception:
        await stream.end()  # the client is gone: the node must not wait for the rest
        raise


async def _relay_response(request: web.Request, exchange: Exchange) -> web.StreamResponse:
    """A response that the node did not stream is read whole, so that authorization plugins see it."""
    headers = {name: exchange.headers[name.lower()] for name in _RETURNED if name.lower() in exchange.headers}
    if request.method == "HEAD" or not exchange.streams:
        body = b"" if request.method == "HEAD" else await exchange.body()
        return web.Response(status=exchange.status, headers=headers, body=body or None)
    response = request[STREAMING] = web.StreamResponse(status=exchange.status, headers=headers | request[HEADERS])
    await response.prepare(request)
    try:
        async for data in exchange.pieces():
            await response.write(data)
    except ShoalError, ConnectionError:
        if request.transport is not None:
            request.transport.close()  # without the last chunk, so that the client sees a broken stream
    return response


async def _copy_both_ways(connection: RawStream, stream: PeerStream, first_output: bytes) -> None:
    """Copy both ways until the process has ended, or the client or the node is gone."""

    async def up() -> None:
        while data := await connection.read():
            await stream.write(data)
        await stream.end()

    async def down() -> None:
        with suppress(ShoalError, OSError):
            if first_output:
                await connection.write(first_output)
            while data := await stream.read():
                await connection.write(data)

    async with run_alongside(up()), run_alongside(down()) as output, run_alongside(connection.wait_lost()) as lost:
        await asyncio.wait((output, lost), return_when=asyncio.FIRST_COMPLETED)
    await connection.close()
