"""The API of single containers, served through tunnels to the clients of managers."""

import asyncio
import socket
from weakref import WeakSet

from aiohttp import web

from api.errors import Forbidden
from api.server.app import App
from api.server.authorization import AuthzMiddleware
from api.server.http import Handler, Route
from api.server.requestkeys import LINGER_S
from api.server.routers import container
from api.server.routers import exec as exec_router
from daemon.engine import Engine
from daemon.swarm import portforward

LINGER_MAX_S = 3600.0
"""The manager closes a tunnel once its client, however slow, has read all output."""
OPEN = frozenset(
    {
        ("GET", "/containers/{name}/json"),
        ("GET", "/containers/{name}/logs"),
        ("GET", "/containers/{name}/stats"),
        ("GET", "/containers/{name}/top"),
        ("POST", "/containers/{name}/attach"),
        ("POST", "/containers/{name}/resize"),
        ("POST", "/containers/{name}/exec"),
        ("POST", "/exec/{id}/start"),
        ("POST", "/exec/{id}/resize"),
        ("GET", "/exec/{id}/json"),
    }
)


class TunnelApi:
    """All of one engine."""

    def __init__(self, engine: Engine, authz: AuthzMiddleware | None) -> None:
        """`authz`: this host's own, which authorizes tunneled requests, too."""
        self._authz = authz
        self._execs = engine.containers.execs
        routes = [*container.routes(engine.containers), *exec_router.routes(self._execs)]
        self._routes = [route for route in routes if (route.method, route.path) in OPEN]
        self._routes += portforward.routes(engine.containers.inspect)
        self._apps: WeakSet[App] = WeakSet()
        """One a connection, and gone with it."""

    async def reach(self, container_id: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """A connection on which only this container can be asked for."""
        app = App(
            [
                Route(route.method, route.path, self._restrict_to_container(route.handler, container_id))
                for route in self._routes
            ],
            server_name="Shoal",
        )
        app.authz = self._authz
        self._apps.add(app)
        ours, theirs = socket.socketpair()
        await asyncio.get_running_loop().connect_accepted_socket(app.protocol_factory(), theirs)
        return await asyncio.open_unix_connection(sock=ours)

    async def close(self) -> None:
        for app in list(self._apps):
            await app.close()

    def _restrict_to_container(self, handler: Handler, container_id: str) -> Handler:
        async def guarded_handler(request: web.Request) -> web.StreamResponse:
            requested = request.match_info.get("name") or self._execs.inspect(request.match_info["id"]).container_id
            if requested != container_id:
                raise Forbidden("this connection is for another container")
            request[LINGER_S] = LINGER_MAX_S
            return await handler(request)

        return guarded_handler
