"""Endpoints with which a deployment looks at the hosts (api/server/ENDPOINTS.md)."""

from collections.abc import Awaitable, Callable

from aiohttp import web

from api.server.backends import ClusterBackend
from api.server.http import Route, read_json, reply
from api.types.objects import Service
from api.types.readiness import ComposeContainers, NodeListeners, PortRequest, PortResponse, UrlResponse


def routes(
    backend: ClusterBackend,
    listeners: Callable[[], Awaitable[list[NodeListeners]]],
    responses: Callable[[Service], Awaitable[list[UrlResponse]]],
    closed_ports: Callable[[Service], Awaitable[list[int]]],
    port_responses: Callable[[Service, PortRequest], Awaitable[list[PortResponse]]],
    changing_tasks: Callable[[Service], Awaitable[list[str]]],
    compose_containers: Callable[[str], Awaitable[ComposeContainers]],
    is_data_untouched: Callable[[Service], Awaitable[bool]],
) -> list[Route]:
    """The routes of this area."""

    async def list_listeners(request: web.Request) -> web.StreamResponse:
        backend.control()  # raises on a node that is no manager
        return reply(request, await listeners())

    async def request_urls(request: web.Request) -> web.StreamResponse:
        return reply(request, await responses(await backend.control().get_service(request.match_info["id"])))

    async def try_ports(request: web.Request) -> web.StreamResponse:
        return reply(request, await closed_ports(await backend.control().get_service(request.match_info["id"])))

    async def request_ports(request: web.Request) -> web.StreamResponse:
        service = await backend.control().get_service(request.match_info["id"])
        body = await read_json(request, PortRequest)
        return reply(request, await port_responses(service, body))

    async def find_data_changes(request: web.Request) -> web.StreamResponse:
        return reply(request, await changing_tasks(await backend.control().get_service(request.match_info["id"])))

    async def check_untouched_data(request: web.Request) -> web.StreamResponse:
        return reply(request, await is_data_untouched(await backend.control().get_service(request.match_info["id"])))

    async def find_compose_containers(request: web.Request) -> web.StreamResponse:
        backend.control()
        return reply(request, await compose_containers(request.match_info["name"]))

    return [
        Route("GET", "/swarm/stacks/{name}/compose-containers", find_compose_containers),
        Route("GET", "/swarm/listeners", list_listeners),
        Route("POST", "/services/{id}/responses", request_urls),
        Route("POST", "/services/{id}/closed-ports", try_ports),
        Route("POST", "/services/{id}/port-responses", request_ports),
        Route("POST", "/services/{id}/data-changes", find_data_changes),
        Route("POST", "/services/{id}/untouched-data", check_untouched_data),
    ]
