"""The routes of the swarm-wide API. On a node that is no manager they are the local ones."""

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec
from aiohttp import web
from msgspec.structs import replace

from api.errors import Conflict, NotFound
from api.server.access.notes import notes_of
from api.server.authorization import AuthzMiddleware
from api.server.http import Route, query_flag
from api.types.exec import ExecResponse
from api.types.objects import Node
from api.types.remotecontainers import API_SERVICE, LOOKUP_SERVICE, ContainerLookup
from base import decoding
from daemon.features.containers.endpoints import EXEC_CREATE, FORWARDED, LIST, OF_EXECS, OF_TASKS_ONLY
from daemon.features.containers.forward import forward
from daemon.features.containers.listing import list_all
from daemon.features.containers.nodes import ContainerSearch, node_of_task
from daemon.features.containers.server import ContainerServer, match
from daemon.features.nodeservice import Nodes, NodeService
from worker.engine.containers.engine import Containers

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember

EXECS_MAX: Final = 4096


class SwarmWideApi:
    """One per daemon."""

    def __init__(self, containers: Containers, authz: AuthzMiddleware | None) -> None:
        self._containers = containers
        self._authz = authz
        self._service = NodeService("reach other nodes' containers")
        self._logged: set[str] = set()
        self._execs: dict[str, str] = {}
        """The nodes of recent execs. For any other exec, all nodes are asked."""

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""
        server = ContainerServer(self._containers, self._authz)
        try:
            await self._service.serve(member, {LOOKUP_SERVICE: server.handle_lookup, API_SERVICE: server.handle_api})
        finally:
            await server.close()

    def require_nodes(self) -> Nodes:
        """Raises Unavailable unless this node is a manager."""
        return self._service.require_nodes()

    def routes(self, local: Iterable[Route]) -> list[Route]:
        handlers = {LIST: self._list, **dict.fromkeys(FORWARDED, self._route_request)}
        return [
            replace(route, handler=partial(handler, route))
            if (handler := handlers.get((route.method, route.path)))
            else route
            for route in local
        ]

    async def _list(self, route: Route, request: web.Request) -> web.StreamResponse:
        nodes = self._service.nodes()
        if nodes is None or query_flag(request, "local"):
            return await route.handler(request)
        return await list_all(request, route.handler, ContainerSearch(nodes, self._logged))

    async def _route_request(self, route: Route, request: web.Request) -> web.StreamResponse:
        nodes = self._service.nodes()
        node = await self._find_owning_node(route, request, nodes) if nodes is not None else None
        if nodes is None or node is None:
            return await route.handler(request)
        notes_of(request).node_id = node.id
        response = await forward(request, route, nodes, node)
        if (route.method, route.path) == EXEC_CREATE and response.status == 201:
            self._remember_exec(response, node)
        return response

    async def _find_owning_node(self, route: Route, request: web.Request, nodes: Nodes) -> Node | None:
        """The other node that the request is for; None for this one. A name or whole ID wins over a prefix, and this
        node over the others."""
        is_exec = (route.method, route.path) in OF_EXECS
        ref = request.match_info["id" if is_exec else "name"]
        lookup = ContainerLookup(ref=ref, is_exec=is_exec)
        here = match(self._containers, lookup)
        if here.exact:
            return None
        known = nodes.view.get(Node, self._execs.get(ref, "")) if is_exec else node_of_task(nodes, ref)
        if known is not None or (route.method, route.path) in OF_TASKS_ONLY or (here.found and len(ref) >= 12):
            return known
        search = ContainerSearch(nodes, self._logged)
        lookup_result = await search.look_up(lookup)
        exact = [node for node, container in lookup_result if container.exact]
        owners = exact or [node for node, _ in lookup_result]
        if len(owners) > 1 or (owners and here.found and not exact):
            names = [*([nodes.own_name] if here.found and not exact else []), *(owner.shown_name for owner in owners)]
            raise Conflict(f"{ref} matches containers on several nodes ({', '.join(names)}): use the container's ID")
        if not owners and not here.found and search.failures:
            missing = "No such exec instance" if is_exec else "No such container"
            raise NotFound(f"{missing}: {ref} ({'; '.join(search.failures.values())})")
        return owners[0] if owners else None

    def _remember_exec(self, response: web.StreamResponse, node: Node) -> None:
        if isinstance(response, web.Response) and isinstance(response.body, bytes):
            try:
                created = decoding.from_json(response.body, ExecResponse)
            except msgspec.DecodeError:
                return
            self._execs.setdefault(created.id, node.id)
            if len(self._execs) > EXECS_MAX:
                del self._execs[next(iter(self._execs))]
