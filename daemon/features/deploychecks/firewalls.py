"""The published ports that each node's firewall keeps closed."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from api.rules.labels import httplabels, publishing
from api.types.firewall import FIREWALL_SERVICE, FirewallRequest, NodeFirewall
from api.types.objects import Node, Service
from daemon.features.nodeservice import NodeService, ask_all

if TYPE_CHECKING:
    from daemon.engine import Engine
    from daemon.swarm.node import SwarmMember
    from manager.store.view import View
    from worker.peers.stream import PeerStream


class SwarmFirewalls:
    """One per daemon."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._service = NodeService("try the firewall")

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""

        async def handle(stream: PeerStream) -> None:
            request = await stream.receive(FirewallRequest)
            await stream.send(await self._engine.networks.describe_firewall(request.ports))

        await self._service.serve(member, {FIREWALL_SERVICE: handle})

    async def list_all(self, planned_ports: Sequence[str] = ()) -> list[NodeFirewall]:
        """Sorted by name. `planned_ports` count as published. Raises Unavailable."""
        nodes = self._service.require_nodes()
        mesh_ports = [*_list_mesh_ports(nodes.view), *planned_ports]
        has_routes = any(httplabels.routes(service.spec.labels) for service in nodes.view.all(Service))

        async def ask(node: Node) -> NodeFirewall:
            proxy_ports = _list_proxy_ports(nodes.view, node) if has_routes else []
            firewall = await try_ports(node, [*mesh_ports, *proxy_ports])
            for filtered in firewall.filtered:
                if filtered.port in proxy_ports[:1]:
                    filtered.redirects_to = proxy_ports[1]
            return firewall

        async def try_ports(node: Node, ports: list[str]) -> NodeFirewall:
            if node.id == nodes.own_id:
                return await self._engine.networks.describe_firewall(ports)
            async with nodes.connect(node, FIREWALL_SERVICE) as stream:
                await stream.send(FirewallRequest(ports=ports))
                return await stream.receive(NodeFirewall)

        responses = await ask_all(nodes.view.all(Node), ask)
        firewalls = [replace(response, node=node.shown_name) for node, response in responses.results]
        firewalls += [NodeFirewall(node=node.shown_name, unchecked=reason) for node, reason in responses.failures]
        return sorted(firewalls, key=lambda firewall: firewall.node)


def _list_proxy_ports(view: View, node: Node) -> list[str]:
    """For HTTP and for HTTPS. A deployment requests its URLs from within the swarm, so their responses say nothing
    about the firewall."""
    from manager.httpproxy.routes import listeners_of  # a host without a swarm does not load the manager

    listeners = listeners_of(view, node)
    return [] if listeners is None else [f"{listeners.http_port}/tcp", f"{listeners.https_port}/tcp"]


def _list_mesh_ports(view: View) -> list[str]:
    """Those on all addresses. Only a node knows what the others' labels mean on its host."""
    ports = []
    for service in view.all(Service):
        if service.endpoint is None:
            continue
        addresses = publishing.values_by_port(service.spec.labels)
        for port in service.endpoint.ports:
            address = addresses.get(port.published_port, "")
            if port.published_port and not port.on_host and (not address or publishing.is_everywhere(address)):
                ports.append(f"{port.published_port}/{port.protocol}")
    return ports
