"""Endpoints of WireGuard between nodes (api/server/ENDPOINTS.md)."""

from aiohttp import web

from api.server.backends import ClusterBackend
from api.server.http import Route, empty_response, read_json, reply
from api.types.wireguard import WireGuardChange


def routes(backend: ClusterBackend) -> list[Route]:
    async def status(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.control().wireguard_status())

    async def update(request: web.Request) -> web.StreamResponse:
        await backend.control().update_wireguard(await read_json(request, WireGuardChange))
        return empty_response(200)

    return [Route("GET", "/swarm/wireguard", status), Route("POST", "/swarm/wireguard", update)]
