"""A node's HTTP proxy, as a visitor meets it. The product's code decides on routes, rules and holds; this module takes
the place of HAProxy. `visitors.py` has the requests of Shoal's own checks, which never wait."""

import asyncio
from dataclasses import dataclass

from tests.simulation.system import visitors

POLL_S = 0.25
CONNECT_S = 3.0
"""For this long, HAProxy repeats a refused connection."""


@dataclass
class Response:
    status: int
    container: object = None
    waited_s: float = 0.0


class Proxy:
    """Outlives the daemon, as HAProxy does."""

    def __init__(self, world):
        self._world = world
        self._holds = self._desired = None
        self._services, self._hold_ends_s = [], {}

    def apply(self, services):
        try:
            from worker.engine.networks.httpproxy.holds import Holds
        except ImportError:  # release 0.3.1
            return
        self._holds = self._holds or Holds()
        self._services, self._desired = services, None
        self._hold_ends_s = self._holds.advance(services, self._world.now_s)

    def _derive(self):
        from api.types.httpproxy import HttpListeners
        from worker.engine.networks.httpproxy.desired import derive

        if self._desired is None:
            routes = [route for service in self._services for route in service.http.served]
            users = {route.users.id: route.users.lines for route in routes if route.users is not None}
            self._desired = derive(self._services, HttpListeners(), (), users, self._hold_ends_s)
        return self._desired

    async def request(self, host_name, path):
        """For a visitor without a password. A request that waits is routed afresh each time."""
        from api.types.httpproxy import WAIT_S

        world, waited_s, refused_s = self._world, 0.0, 0.0
        while True:
            desired = self._derive()
            key = max((key for key in desired.routes if f"{host_name}{path}/".startswith(key)), key=len, default=None)
            if key is None:
                return Response(404, None, waited_s)
            pool = desired.routes[key].pool
            checks = desired.rules[pool].checks if pool in desired.rules else ""
            if "str(maintenance)" in checks or "str(basic-auth)" in checks:
                return Response(503 if "str(maintenance)" in checks else 401, None, waited_s)
            names = {desired.task_names[server] for server in desired.servers[pool]}
            for container in world.containers():
                if container.name in names and container.accepts:
                    return Response(visitors.respond(world, container), container, waited_s)
            if pool in desired.holds and world.now_s < desired.holds[pool].end_s and waited_s < WAIT_S:
                waited_s += POLL_S
            elif names and refused_s < CONNECT_S:
                refused_s += POLL_S
            else:
                return Response(503, None, waited_s)
            await asyncio.sleep(POLL_S)
