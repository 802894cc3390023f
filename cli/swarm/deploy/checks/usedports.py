"""Finds published ports that would take the connections of a host's own program, such as those of SSH."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_address

from api.client.client import Client
from api.rules.labels import publishing
from api.types.readiness import Listener, NodeListeners
from api.types.swarm import PortConfig, ServiceSpec
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.checks.differences import uses_host_network
from cli.swarm.deploy.model import Stack
from cli.swarm.deploy.refusals import refusal
from cli.swarm.deploy.swarm import Deployed

NODES_MAX = 3
ALLOW = "--allow-used-ports"


def check(client: Client, stack: Stack, current: Mapping[str, Deployed], *, is_allowed: bool) -> list[str]:
    """Raises InvalidArgument for such a port, unless it `is_allowed`. Returns the warnings in that case."""
    used = find_refusals(client, stack, current)
    if used and not is_allowed:
        advice = (
            "A published port opens on every node. Publish another port, or one with mode: host. To take the "
            f"program's connections on purpose, pass {ALLOW}, or list the port in the label {publishing.TAKE_PORTS}"
        )
        raise refusal(", because these ports are in use", used, advice)
    return [f"{text}. That is reported as a fault until the label {publishing.TAKE_PORTS} lists it" for text in used]


def find_refusals(client: Client, stack: Stack, current: Mapping[str, Deployed]) -> list[str]:
    """Only for new ports, so that what already runs keeps deploying."""
    present = {entry for service in current.values() for entry in _iter_mesh_ports(service.spec)}
    new = {service.spec.name: set(_iter_mesh_ports(service.spec)) - present for service in stack.services}
    for name, before in current.items():
        if uses_host_network(before.spec) and name in new:  # the program is its own task, which the update replaces
            new[name] = set()
    if not any(new.values()):
        return []
    nodes = call_with_retries(lambda: client.get("/swarm/listeners", list[NodeListeners]))
    return [
        text for service in stack.services for text in describe_collisions(service.spec, new[service.spec.name], nodes)
    ]


def _iter_mesh_ports(spec: ServiceSpec) -> Iterator[tuple[str, int, str]]:
    """The protocol, number and addresses of each port of the mesh. A task with a port of its host fails by itself."""
    if uses_host_network(spec):  # its ports have no effect
        return
    ports: Sequence[PortConfig] = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    addresses = publishing.values_by_port(spec.labels)
    for port in ports:
        if port.published_port and not port.on_host:
            yield port.protocol or "tcp", port.published_port, addresses.get(port.published_port, "")


def describe_collisions(
    spec: ServiceSpec, entries: Iterable[tuple[str, int, str]], nodes: Sequence[NodeListeners]
) -> Iterator[str]:
    taken = publishing.taken_ports(spec.labels)
    for protocol, number, addresses in sorted(entries):
        users = [
            node.node
            for node in nodes
            if any(
                (listener.protocol, listener.port) == (protocol, number) and _overlaps_addresses(listener, addresses)
                for listener in node.listeners
            )
        ]
        if users and number not in taken:
            more = f" and {len(users) - NODES_MAX} more" if len(users) > NODES_MAX else ""
            yield f"{spec.name}: a program listens on port {number}/{protocol} on {', '.join(users[:NODES_MAX])}{more}"


def _overlaps_addresses(listener: Listener, addresses: str) -> bool:
    """`addresses`: as in the label; empty for all. Only a node knows the addresses of an interface."""
    address = ip_address(listener.address)
    if address.is_unspecified:
        return True
    if not addresses or publishing.is_everywhere(addresses):
        return address.version == 4 or listener.protocol == "tcp"  # the mesh has no UDP over IPv6
    return any(
        publishing.is_address(word) and ip_address(word) == address for word in publishing.split_words(addresses)
    )
