"""Node endpoints (v1.24 section 3.7): parse, call, reply."""

from contextlib import suppress

from aiohttp import web

from api.errors import ShoalError
from api.server.access.notes import notes_of
from api.server.backends import ClusterBackend
from api.server.convert.swarm import node_view
from api.server.http import Route, empty_response, query_filters, query_flag, read_json, reply
from api.server.queries import required_version
from api.types.swarm import NodeSpec

FILTERS = ("id", "label", "node.label", "membership", "name", "role")


def routes(backend: ClusterBackend) -> list[Route]:
    """The routes of this area."""

    async def list_nodes(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        nodes = await control.list_nodes(query_filters(request, FILTERS))
        signers = control.signers()
        return reply(request, [node_view(node, signers) for node in nodes])

    async def inspect(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        node = await control.get_node(request.match_info["id"])
        return reply(request, node_view(node, control.signers()))

    async def remove(request: web.Request) -> web.StreamResponse:
        await backend.control().remove_node(request.match_info["id"], force=query_flag(request, "force"))
        return empty_response(200)

    async def update(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        version = required_version(request)
        spec = await read_json(request, NodeSpec)
        with suppress(ShoalError):  # the update reports it
            notes_of(request).specs = (await control.get_node(request.match_info["id"])).spec, spec
        await control.update_node(request.match_info["id"], spec, version)
        return empty_response(200)

    return [
        Route("GET", "/nodes", list_nodes),
        Route("GET", "/nodes/{id}", inspect),
        Route("DELETE", "/nodes/{id}", remove),
        Route("POST", "/nodes/{id}/update", update),
    ]
