"""Endpoints that say which published ports the firewalls keep closed (api/server/ENDPOINTS.md)."""

from collections.abc import Awaitable, Callable

from aiohttp import web

from api.server.backends import ClusterBackend
from api.server.http import Route, reply
from api.types.firewall import NodeFirewall


def routes(
    backend: ClusterBackend,
    own_firewall: Callable[[], Awaitable[NodeFirewall]],
    all_firewalls: Callable[[], Awaitable[list[NodeFirewall]]],
) -> list[Route]:
    """The routes of this area."""

    async def describe_firewall(request: web.Request) -> web.StreamResponse:
        return reply(request, await own_firewall())

    async def list_firewalls(request: web.Request) -> web.StreamResponse:
        backend.control()  # raises on a node that is no manager
        return reply(request, await all_firewalls())

    return [Route("GET", "/debug/firewall", describe_firewall), Route("GET", "/swarm/firewalls", list_firewalls)]
