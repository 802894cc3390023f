"""The client certificates that the swarm issues (api/server/ENDPOINTS.md)."""

from collections.abc import Awaitable, Callable
from typing import Protocol

from aiohttp import web

from api.server.http import Route, empty_response, read_json, reply
from api.types.access import ClientBody, ClientView, GrantsBody, IssuedCertificate, StackNeeds


class AccessBackend(Protocol):
    async def clients(self) -> list[ClientView]: ...

    async def add(self, name: str, body: ClientBody) -> IssuedCertificate: ...

    async def change_grants(self, name: str, body: GrantsBody) -> None: ...

    async def resume(self, name: str) -> None: ...

    async def revoke(self, name: str) -> None: ...


def routes(
    backend: Callable[[], AccessBackend],
    apply: Callable[[], Awaitable[list[str]]],
    needs: Callable[[str], Awaitable[StackNeeds]],
) -> list[Route]:
    """The routes of this area. `backend` fails on a node that is no manager. `apply` puts a change into force on this
    manager, and returns what keeps clients from reaching it."""

    async def clients(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend().clients())

    async def add(request: web.Request) -> web.StreamResponse:
        issued = await backend().add(request.match_info["name"], await read_json(request, ClientBody))
        issued.warnings = await apply()
        return reply(request, issued, status=201)

    async def revoke(request: web.Request) -> web.StreamResponse:
        await backend().revoke(request.match_info["name"])
        await apply()
        return empty_response()

    async def resume(request: web.Request) -> web.StreamResponse:
        await backend().resume(request.match_info["name"])
        await apply()
        return empty_response()

    async def change_grants(request: web.Request) -> web.StreamResponse:
        await backend().change_grants(request.match_info["name"], await read_json(request, GrantsBody))
        return empty_response()

    async def needed_grants(request: web.Request) -> web.StreamResponse:
        return reply(request, await needs(request.match_info["name"]))

    return [
        Route("GET", "/swarm/stacks/{name}/grants", needed_grants),
        Route("POST", "/swarm/access/{name}/grants", change_grants),
        Route("POST", "/swarm/access/{name}/resume", resume),
        Route("GET", "/swarm/access", clients),
        Route("POST", "/swarm/access/{name}", add),
        Route("DELETE", "/swarm/access/{name}", revoke),
    ]
