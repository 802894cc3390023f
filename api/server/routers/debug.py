"""Operators' endpoints, no part of Docker's API, for `shoal debug` and `shoal ca`."""

from typing import Protocol

from aiohttp import web

from api.server.http import Route, reply
from api.types.debug import NetworkCheck, NodeCheck, RootCaStatus, ServiceMoves


class DebugBackend(Protocol):
    def node(self) -> NodeCheck: ...

    async def network_check(self) -> NetworkCheck: ...

    async def network_rekey(self) -> NetworkCheck: ...

    async def rebalance(self) -> list[ServiceMoves]: ...

    async def root_ca(self) -> RootCaStatus: ...

    async def rotate_root_ca(self) -> None: ...


def routes(backend: DebugBackend) -> list[Route]:
    """The routes of this area."""

    async def network_check(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.network_check())

    async def network_rekey(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.network_rekey())

    async def rebalance(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.rebalance())

    async def root_ca(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.root_ca())

    async def rotate_root_ca(request: web.Request) -> web.StreamResponse:
        await backend.rotate_root_ca()
        return reply(request, await backend.root_ca())

    async def node(request: web.Request) -> web.StreamResponse:
        return reply(request, backend.node())

    return [
        Route("GET", "/debug/node", node),
        Route("POST", "/debug/root-ca", root_ca),
        Route("POST", "/debug/rotate-root-ca", rotate_root_ca),
        Route("POST", "/debug/network-check", network_check),
        Route("POST", "/debug/network-rekey", network_rekey),
        Route("POST", "/debug/rebalance", rebalance),
    ]
