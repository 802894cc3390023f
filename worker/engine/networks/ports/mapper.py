"""The ports of the host that lead to a container. Ports are published while a network of the container allows
publishing."""

from collections.abc import Iterable, Iterator, Sequence
from functools import partial

from msgspec.structs import replace

from api.errors import NotSupported
from worker.engine.networks import model
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.firewall.rules import ANY, ANY6
from worker.engine.networks.model import EndpointRecord, PublishedPort, SandboxRecord
from worker.engine.networks.ports.allocator import PortInUse, PortRequest, list_bindings, port_requests
from worker.engine.networks.ports.proxy import publishes_on_ipv6
from worker.engine.networks.sandbox.netns import SandboxKernel
from worker.engine.networks.store import NetworkStore


def with_ports(
    record: SandboxRecord, catalog: NetworkStore, kernel: SandboxKernel, config: NetworkConfig
) -> SandboxRecord:
    """Reserve the requested ports of the host, unless ports are reserved already or no network allows publishing.
    Raises PortInUse in Docker's words; nothing is reserved then."""
    ends = record.publishing if record.ports or record.publish_all else ()
    if not ends or record.on_host:
        return record
    first = _primary_endpoint(ends)
    default_ip = catalog.networks[first.network_id].get_option(model.OPTION_HOST_BINDING, config.ip)
    if not first.address:
        default_ip = ANY6
    requested = port_requests(
        record.ports,
        record.exposed,
        record.publish_all,
        default_ip,
        ipv6=any(endpoint.address6 for endpoint in ends),
        carried=publishes_on_ipv6(config),
    )
    if not first.address and (
        four := next((port_request.host_ip for port_request in requested if ":" not in port_request.host_ip), "")
    ):
        raise NotSupported(f"publishing a port on the IPv4 address {four} needs a network with IPv4")
    try:
        reserved = kernel.take_ports(_select_nat_requests(requested, ends), partial(_target_address, ends))
    except PortInUse as error:
        raise PortInUse(
            f"driver failed programming external connectivity on endpoint {record.container_name} "
            f"({first.id}): {error.message}"
        ) from None
    return replace(record, published=_with_direct(record, reserved))


def retarget_ports(record: SandboxRecord) -> SandboxRecord:
    """Lead published ports to the endpoint of the default route: by that the responses leave. Ports for which no
    endpoint remains are left out. Pure."""
    ends = record.publishing
    led = (replace(port, container_ip=_target_address(ends, port.protocol, port.host_ip)) for port in record.on_host)
    return replace(record, published=_with_direct(record, (port for port in led if port.container_ip)))


def _target_address(ends: Sequence[EndpointRecord], protocol: str, host_ip: str) -> str:
    """The container's address for a port at this address of the host. Empty if the port can't lead there."""
    if ":" not in host_ip:
        return next((endpoint.address for endpoint in ends if endpoint.address and not endpoint.routed), "")
    if any(endpoint.address6 for endpoint in ends):
        return next((endpoint.address6 for endpoint in ends if endpoint.address6 and not endpoint.routed6), "")
    return _primary_endpoint(ends).address if ends and protocol != "sctp" else ""


def _select_nat_requests(
    requested_items: Iterable[PortRequest], ends: Sequence[EndpointRecord]
) -> Iterator[PortRequest]:
    """The requests without the host's addresses of a routed family: no port of the host is taken there."""
    for requested in requested_items:
        if host_ips := [
            host_ip for host_ip in requested.host_ips if _target_address(ends, requested.protocol, host_ip)
        ]:
            yield replace(requested, host_ip=host_ips[0], twin="".join(host_ips[1:]))


def _with_direct(record: SandboxRecord, on_host: Iterable[PublishedPort]) -> tuple[PublishedPort, ...]:
    """All published ports. Clients expect a port's IPv4 binding first."""
    direct = _direct_ports(record)
    return tuple(sorted((*on_host, *direct), key=lambda port: ":" in port.host_ip) if direct else on_host)


def _direct_ports(record: SandboxRecord) -> list[PublishedPort]:
    """The requested ports at the container's own addresses, where a routed network has the default route. Of a binding
    only the family of its address counts, as with dockerd."""
    ends = record.publishing
    four = next((endpoint.address if endpoint.routed else "" for endpoint in ends if endpoint.address), "")
    six = next((endpoint.address6 if endpoint.routed6 else "" for endpoint in ends if endpoint.address6), "")
    if not (four or six):
        return []
    direct = (
        PublishedPort(protocol=protocol, host_ip=every, host_port=0, container_ip=address, container_port=number)
        for number, protocol, binding in list_bindings(record.ports, record.exposed, record.publish_all)
        for every, address in ((ANY, four), (ANY6, six))
        if address and (not binding.host_ip or (":" in binding.host_ip) == (":" in every))
    )
    return list(dict.fromkeys(direct))


def _primary_endpoint(ends: Sequence[EndpointRecord]) -> EndpointRecord:
    """The endpoint for ports at IPv4 addresses of the host; any other if no network has IPv4."""
    return next((endpoint for endpoint in ends if endpoint.address), ends[0])
