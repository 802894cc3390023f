"""Whether a service may have the published ports that it asks for. Pure."""

from collections.abc import Iterable

from api.errors import InvalidArgument
from api.rules.network import pools
from api.types.access import ACCESS_PORT, ApiClient
from api.types.objects import Node, Service
from api.types.swarm import ServiceSpec
from base.hostport import split
from manager.store.view import View


def check_free(services: Iterable[Service], spec: ServiceSpec, service_id: str) -> None:
    """Raises InvalidArgument if another service has one of the ports. Services may share ports of mode host: their
    tasks go to different nodes."""
    requested = spec.endpoint_spec.ports if spec.endpoint_spec is not None else []
    wanted = {(port.protocol, port.published_port): port.on_host for port in requested if port.published_port}
    if wanted:
        for other in services:
            theirs = other.spec.endpoint_spec.ports if other.spec.endpoint_spec is not None else []
            # The allocator frees any other port of the endpoint before it gives that to another service.
            unnumbered = {(port.protocol, port.target_port) for port in theirs if not port.published_port}
            allocated = other.endpoint.ports if other.endpoint is not None else []
            held = [port for port in allocated if (port.protocol, port.target_port) in unnumbered]
            for port in [*theirs, *held]:
                on_host = wanted.get((port.protocol, port.published_port))
                if other.id != service_id and on_host is not None and not (on_host and port.on_host):
                    raise InvalidArgument(
                        f"port '{port.published_port}' is already in use by service '{other.spec.name}' ({other.id}) "
                        f"as {'a host-published' if port.on_host else 'an ingress'} port"
                    )


def check_not_reserved(view: View, spec: ServiceSpec, before: ServiceSpec | None) -> None:
    """Raises InvalidArgument for a new ingress port that would take the swarm's own traffic on every node."""
    cluster = view.cluster()
    reserved = {("udp", (cluster.wire.port if cluster is not None else 0) or pools.PORT): "overlay networks"}
    if view.all(ApiClient):
        reserved["tcp", ACCESS_PORT] = "managers, for shoal access"
    for node in view.all(Node):
        if node.manager_status is not None and node.manager_status.addr:
            reserved["tcp", int(split(node.manager_status.addr)[1])] = "managers"
    for protocol, number in sorted((_ingress_ports(spec) - _ingress_ports(before)) & reserved.keys()):
        raise InvalidArgument(f"port '{number}/{protocol}' is in use by the swarm's {reserved[protocol, number]}")


def check_access_port(view: View) -> None:
    """Raises InvalidArgument if a service would get the connections of `shoal access`."""
    for service in view.all(Service):
        if ("tcp", ACCESS_PORT) in _ingress_ports(service.spec):
            raise InvalidArgument(
                f"clients need TCP port {ACCESS_PORT} of the managers, which service '{service.spec.name}' publishes"
            )


def _ingress_ports(spec: ServiceSpec | None) -> set[tuple[str, int]]:
    ports = spec.endpoint_spec.ports if spec is not None and spec.endpoint_spec is not None else []
    return {(port.protocol, port.published_port) for port in ports if not port.on_host}
