"""A node's networks: it keeps what the managers send, and touches no kernel."""

import base64
from collections import Counter
from types import SimpleNamespace

from api.errors import NotFound
from api.types import usage
from api.types.wireguard import WireGuardReport
from tests.simulation.system import visitors
from tests.simulation.system.proxy import Proxy

HANGS = "hangs"


class Networks:
    in_swarm = True

    def __init__(self, host, world):
        self._host, self._world = host, world
        self._requests, self._counted_s = {}, 0.0
        self.overlays, self.services = {}, {}
        self.proxy = Proxy(world)
        self.wireguard_plan = None
        self.refresh_description = None

    async def apply(self, change):
        if change.complete:
            self.overlays, self.services = {}, {}
        for network_id in change.remove:
            self.overlays.pop(network_id, None)
        self.overlays |= {overlay.id: overlay for overlay in change.update}
        self.services |= {service.key: service for service in change.update_services}
        self.services = {
            key: service
            for key, service in self.services.items()
            if key not in change.remove_services and service.network_id in self.overlays
        }
        if change.complete or change.wireguard is not None:
            before, self.wireguard_plan = self.wireguard_report(), change.wireguard
            if self.wireguard_plan is not None and self.wireguard_plan.address:
                self._host.network.tunnels[self.wireguard_plan.address.partition("/")[0]] = self._host
            if self.wireguard_report() != before:
                self.refresh_description()
        self.proxy.apply(self.routed())
        self._world.observer.routes_changed(self._host)
        return True

    def wireguard_report(self):
        if self.wireguard_plan is None or not self.wireguard_plan.phase:
            return WireGuardReport()
        key = base64.b64encode(self._host.address.encode().ljust(32)).decode()
        return WireGuardReport(public_key=key, applied=self.wireguard_plan.version)

    def routed(self):
        """The services that this node's HTTP proxy serves."""
        return [service for service in self.services.values() if service.http is not None]

    async def announce_departure(self):
        """No load balancer is simulated."""

    def http_proxy_usage(self):
        """Clients send one request a second to each route of each node."""
        now_s = self._host.network.loop.time()
        requests, self._counted_s = int(now_s) - int(self._counted_s), now_s
        if not self.routed():
            return None
        if not hasattr(usage, "RouteTraffic"):  # release 0.3.1, against which the checkers are tried
            return usage.ProxyUsage()
        routes = [
            self._count(service, route.name, requests) for service in self.routed() for route in service.http.served
        ]
        refusing = [service.id for service in self.routed() if self._refuses_connections(service)]
        return usage.ProxyUsage(routes=routes, unreachable=refusing)

    def _count(self, service, route, requests):
        """The main route also has long polls, and visitors who leave them."""
        counts = self._requests.setdefault((service.id, route), Counter())
        trouble = HANGS if self._world.site_hangs else self._world.failing_routes.get(route, 0)
        if any(task.serving for task in service.tasks):
            if trouble == HANGS:
                counts["abandoned"] += requests
            else:
                counts.update(errors=requests * trouble, answered=requests * (1 - trouble))
                counts.update(polls=0 if route else requests / 50, abandoned=0 if route else requests / 5)
        elif self._world.has_visitors_without_tasks:
            counts["errors"] += requests  # the proxy responds with 503
        return usage.RouteTraffic(
            service_id=service.id,
            route=route,
            answered=int(counts["answered"]),
            errors=int(counts["errors"]),
            slow={} if route else {45: int(counts["polls"]) + int(counts["answered"] > 0)},
            abandoned={4: int(counts["abandoned"])},
            waiting={} if route else {8: 1, 45: 1},
        )

    def _refuses_connections(self, service):
        """Whether the proxy has tasks for it, and all of them have ended."""
        names = {task.name for task in service.tasks if task.serving}
        return bool(names) and not any(container.name in names for container in self._world.containers())

    async def closed_port(self, container_id, ports):
        from api.types.readiness import ClosedPort, Listener  # the simulation also runs release 0.3.1

        container = self._host.containers.get(container_id)
        if visitors.accepts_at(container, ports[0]):
            return None
        if container.accepts:
            return ClosedPort(ports[0], [Listener(protocol="tcp", address="0.0.0.0", port=80)])
        is_local = container.env.get("LISTENS") == "loopback"
        own = [Listener(protocol="tcp", address="127.0.0.1", port=80)] if is_local else []
        return ClosedPort(ports[0], own)

    async def request_status(self, address, request):
        from base.http.heads import ResponseHead
        from worker.engine.networks.httpproxy import pagerequest

        async def fetch(url, cookies):
            status = self._respond(address, request, url)
            return ResponseHead(await visitors.delay(status), visitors.locate(status, url))

        return await pagerequest.follow(request, fetch)

    async def request_port(self, container_id, address, port, host=""):
        status = self._respond(address, SimpleNamespace(port=port), "")
        return 0 if status == visitors.HANGS else status

    def _respond(self, address, request, url):
        services = self.services.values()
        names = {task.name for service in services for task in service.tasks if task.address == address}
        container = next((found for found in self._world.containers() if found.name in names), None)
        if container is None or not visitors.accepts_at(container, request.port):
            return 502
        if container.env.get("FAILS") in visitors.ONLY_FOR_VISITORS and not any(
            task.serving for service in services for task in service.tasks if task.name == container.name
        ):
            return 200
        is_reachable = container.host is self._host or self._host.network.passes(self._host, container.host)
        return visitors.respond(self._world, container, url) if is_reachable else 502

    async def tcp_listeners(self, container_id):
        from api.types.readiness import Listener

        container = self._host.containers.get(container_id)
        if not container.has_port:
            return []
        return [Listener(protocol="tcp", address="0.0.0.0" if container.accepts else "127.0.0.1", port=80)]

    def unreachable_nodes(self):
        """What the probes between nodes find."""
        network = self._host.network
        backends = {task.node for service in self.services.values() for task in service.tasks}
        others = {address: network.node_at(address) for address in sorted(backends)}
        return [address for address, other in others.items() if other and not network.passes(self._host, other)]

    def network_usage(self):
        return usage.NetworkUsage()

    async def require_encryption(self, network_ids):
        """The workload has no encrypted network."""

    def expect_dns(self):
        """No DNS process is simulated."""

    async def made_for_swarm(self):
        return []

    async def unmake(self, network_id):
        """The node has made no network of its own."""

    async def forget_swarm(self):
        self.overlays, self.services = {}, {}

    def list(self, filters):
        return []

    def inspect(self, ref):
        raise NotFound(f"network {ref} not found")
