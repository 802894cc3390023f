"""Refuses a new port that would open a database to everyone. Files from development often publish one."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from api.rules.labels import publishing
from api.types.firewall import NodeFirewall
from api.types.mountsharing import repository_of
from api.types.swarm import PortConfig, ServiceSpec
from cli.swarm.deploy.checks.differences import uses_host_network
from cli.swarm.deploy.model import DATABASE_IMAGES, Stack

ANY_DYNAMIC: Final = 30_000
"""Stands for a port whose number the swarm has yet to choose."""


def find_refusals(
    stack: Stack, present: Iterable[ServiceSpec], try_ports: Callable[[list[str]], Sequence[NodeFirewall]]
) -> Iterator[str]:
    """`try_ports`: asks the nodes' firewalls about ports such as `5432/tcp`."""
    known = {(port.published_port, port.target_port) for spec in present for port in _list_open_ports(spec)}
    new = [
        (service.spec.name, port)
        for service in stack.services
        if repository_of(service.spec.task_template) in DATABASE_IMAGES and not uses_host_network(service.spec)
        for port in _ports_of(service.spec)
        if (port.published_port, port.target_port) not in known
        and port.published_port not in publishing.values_by_port(service.spec.labels)
    ]
    nodes = try_ports([_name_of(port) for _, port in new]) if new else []
    for name, port in new:
        # A node that was not checked may have no firewall.
        admitting = [node.node for node in nodes if not node.error and not _filters(node, port)]
        if admitting or not nodes:
            numbers = f"{port.published_port or port.target_port}:{port.target_port}"
            yield (
                f"{name}: its port {port.target_port} would open a database to everyone on "
                f"{admitting[0] if admitting else 'the nodes'}. Other services need no published port, so remove it, "
                f"or write 127.0.0.1:{numbers}. To open it on purpose, write 0.0.0.0:{numbers}"
            )


def _filters(node: NodeFirewall, port: PortConfig) -> bool:
    return any(filtered.port == _name_of(port) for filtered in node.filtered)


def _name_of(port: PortConfig) -> str:
    return f"{port.published_port or ANY_DYNAMIC}/{port.protocol}"


def _list_open_ports(spec: ServiceSpec) -> list[PortConfig]:
    """A port on chosen addresses is not open to everyone yet."""
    values = publishing.values_by_port(spec.labels)
    limited = {number for number, value in values.items() if not publishing.is_everywhere(value)}
    return [port for port in _ports_of(spec) if port.published_port not in limited]


def _ports_of(spec: ServiceSpec) -> list[PortConfig]:
    return spec.endpoint_spec.ports if spec.endpoint_spec is not None else []
