"""From a container's request to the record of a sandbox, and from a sandbox's record to the next record.

Pure but for the allocation of addresses in the catalog's subnets. On failure the allocation is undone.
"""

from collections.abc import Iterable, Sequence
from ipaddress import ip_address, ip_network
from pathlib import Path

from msgspec.structs import replace

from api.errors import Conflict, Forbidden, InvalidArgument, NotFound
from api.types.endpoint import EndpointSettings
from api.types.labels import INTERNAL_ONLY
from base.ids import hex_id
from worker.engine.interfaces import NetworkRequest
from worker.engine.networks import addresses
from worker.engine.networks.endpoints import make_endpoint
from worker.engine.networks.model import (
    BRIDGE,
    CONTAINER,
    GATEWAY_NETWORK,
    HOST,
    INGRESS_SANDBOX,
    NONE,
    EndpointRecord,
    NetworkRecord,
    SandboxRecord,
)
from worker.engine.networks.ports import allocator as port_allocator
from worker.engine.networks.store import NetworkStore

_DEFAULT = ("", "default", BRIDGE)
"""Modes of the default bridge."""


def kind_of(mode: str) -> str:
    """host, none, container or bridge (any bridge network)."""
    if mode in (HOST, NONE):
        return mode
    return CONTAINER if mode.startswith("container:") else BRIDGE


def wanted_networks(request: NetworkRequest, catalog: NetworkStore) -> list[NetworkRecord]:
    """The networks to join, the mode's own first. Raises NotFound, Conflict (host or none beside more
    networks)."""
    kind = kind_of(request.mode)
    if kind == CONTAINER or request.alone:
        return []
    absent = _DEFAULT if catalog.find_by_name(BRIDGE) is None else ()
    requested = [ref for ref in (request.mode or BRIDGE, *sorted(request.endpoints)) if ref not in absent]
    networks = list({network.id: network for network in map(catalog.resolve, requested)}.values())
    if any(network.config_only for network in networks):
        raise _config_only()
    if len(networks) > 1 and any(not network.joinable for network in networks):
        raise Conflict("container cannot be connected to the networks host or none together with others")
    gateway = catalog.find_by_name(GATEWAY_NETWORK)
    if gateway is not None and any(_leads_out(network, request, catalog) for network in networks):
        networks.append(gateway)
    return networks


def _leads_out(network: NetworkRecord, request: NetworkRequest, catalog: NetworkStore) -> bool:
    """Whether an overlay brings the gateway bridge along. Without it, the mesh reaches a task over the ingress network,
    as it reaches those of other nodes."""
    if not network.is_overlay or network.internal:
        return False
    return not (network.ingress and INTERNAL_ONLY in (settings_for(network, request, catalog).driver_opts or {}))


def settings_for(network: NetworkRecord, request: NetworkRequest, catalog: NetworkStore) -> EndpointSettings:
    """The request's settings for a network. Of several references to it, its name counts."""
    for ref in sorted(request.endpoints, key=lambda ref: ref != network.name):
        if (found := catalog.find(ref)) is not None and found.id == network.id:
            return request.endpoints[ref]
    return EndpointSettings()


def plan_sandbox(
    request: NetworkRequest, networks: Sequence[NetworkRecord], catalog: NetworkStore, directory: Path, files_of: str
) -> SandboxRecord:
    """The record of a new sandbox, without ports. On failure no address stays allocated."""
    kind = kind_of(request.mode)
    identity = hex_id()
    if request.join is not None and kind == CONTAINER:
        netns = str(request.join)
    else:
        netns = "" if kind in (HOST, CONTAINER) else str(directory / identity[:12])
    record = SandboxRecord(
        id=identity,
        container_id=request.container_id,
        container_name=request.container_name.lstrip("/"),
        mode=kind,
        netns=netns,
        owned=kind in (BRIDGE, NONE),
        directory=str(request.directory),
        hostname=request.hostname,
        domainname=request.domainname,
        extra_hosts=tuple(request.extra_hosts),
        dns=tuple(request.dns),
        dns_search=tuple(request.dns_search),
        dns_options=tuple(request.dns_options),
        exposed=tuple(dict.fromkeys(map(port_allocator.normalize_port, (*request.exposed, *request.ports)))),
        ports={key: tuple(bindings) for key, bindings in request.ports.items()},
        publish_all=request.publish_all,
        without_ipv6=request.without_ipv6,
        gateway_dns=request.gateway_dns,
        no_outbound=request.no_outbound,
        link_prefix=request.link_prefix,
        files_of=files_of,
    )
    requests = [(network, settings_for(network, request, catalog)) for network in networks]
    if requests and not requests[0][1].mac_address:  # the container's own MAC address is for its first network
        requests[0] = networks[0], replace(requests[0][1], mac_address=request.mac_address)
    record = _add_endpoints(record, requests, catalog)
    if (
        request.mode in _DEFAULT and not request.alone and catalog.find_by_name(BRIDGE) is None
    ):  # without a default bridge the container is alone
        alone = EndpointRecord(id="", network_id="", network_name=BRIDGE)
        record = replace(record, endpoints=(*record.endpoints, alone))
    return record


def with_network(
    sandbox: SandboxRecord, network: NetworkRecord, settings: EndpointSettings, catalog: NetworkStore
) -> SandboxRecord:
    """The sandbox of a running container with `network` added. An overlay brings the container's way to the world
    along. On failure no address stays allocated.

    Raises:
        Forbidden: the container can't join any network, can't join `network`, or has joined `network` already.
        Conflict, InvalidArgument, Unavailable: no address, or not the requested address.
    """
    _refuse_shared(sandbox)
    if network.config_only:
        raise _config_only()
    if network.name == NONE and not sandbox.endpoints:
        return _add_endpoints(replace(sandbox, mode=NONE), [(network, settings)], catalog)
    if not network.joinable:
        raise Forbidden(f"container cannot be connected to network {network.name}")
    if not network.is_overlay:
        addresses.parse_request(network, settings, catalog)
    if any(endpoint.network_id == network.id for endpoint in sandbox.endpoints):
        raise Forbidden(f"endpoint with name {sandbox.container_name} already exists in network {network.name}")
    requests = [(network, replace(settings, mac_address=""))]  # as dockerd, which heeds the address only at a start
    gateway = catalog.find_by_name(GATEWAY_NETWORK)
    if gateway is not None and network.is_overlay and not network.internal and sandbox.way_out is None:
        requests.append((gateway, EndpointSettings()))
    return _add_endpoints(sandbox, requests, catalog)


def without_network(sandbox: SandboxRecord, network: NetworkRecord, catalog: NetworkStore) -> SandboxRecord:
    """The sandbox of a running container without `network`. With the last overlay goes the container's way to the
    world. A container that leaves `none` may join others. Raises NotFound, Forbidden, InvalidArgument."""
    left = next((endpoint for endpoint in sandbox.endpoints if endpoint.network_id == network.id), None)
    if left is None:
        raise NotFound(f"container {sandbox.container_id} is not connected to network {network.name}")
    if sandbox.mode == HOST:
        raise InvalidArgument(
            "cannot disconnect container from host network - container was created in host network mode"
        )
    if sandbox.mode == NONE:
        return replace(sandbox, mode=BRIDGE, endpoints=())
    _refuse_shared(sandbox)
    others = [endpoint for endpoint in sandbox.endpoints if endpoint is not left]
    # The catalog may lack a network of the container's: an ingress network can be removed before the tasks have ended.
    internal = {network.id for network in catalog.networks.values() if network.internal}
    if left.overlay and not any(endpoint.overlay and endpoint.network_id not in internal for endpoint in others):
        others = [endpoint for endpoint in others if endpoint.network_name != GATEWAY_NETWORK]
    return replace(sandbox, endpoints=tuple(others))


def subtract(record: SandboxRecord, other: SandboxRecord | None) -> SandboxRecord:
    """The sandbox with only the endpoints and published ports that `other` lacks. None lacks all."""
    if other is None:
        return record
    known = set(other.published)
    return replace(
        record,
        endpoints=tuple(endpoint for endpoint in record.endpoints if endpoint not in other.endpoints),
        published=tuple(port for port in record.published if port not in known),
    )


def needs_dns(sandbox: SandboxRecord, catalog: NetworkStore) -> bool:
    """Whether the container is on a network of the user's, where the embedded DNS answers."""
    networks = (catalog.networks.get(endpoint.network_id) for endpoint in sandbox.endpoints)
    return any(network is not None and not network.predefined for network in networks)


def _add_endpoints(
    sandbox: SandboxRecord, requests: Iterable[tuple[NetworkRecord, EndpointSettings]], catalog: NetworkStore
) -> SandboxRecord:
    """The sandbox with an endpoint more for each requested network. On failure no address stays allocated."""
    record = sandbox
    try:
        for network, settings in requests:
            _check_gateway(network, catalog)
            record = replace(record, endpoints=(*record.endpoints, make_endpoint(network, settings, record, catalog)))
    except BaseException:
        addresses.release(subtract(record, sandbox).endpoints, catalog)
        raise
    served = needs_dns(record, catalog) and record.container_id != INGRESS_SANDBOX
    return replace(record, embedded_dns=record.embedded_dns or served)


def _check_gateway(network: NetworkRecord, catalog: NetworkStore) -> None:
    """With the gateway's address in an overlay's subnet, a container reaches neither its peers nor other hosts. A
    larger subnet does no harm, because the bridge's route is more specific. Raises Conflict."""
    bridge = catalog.find_by_name(GATEWAY_NETWORK)
    if not network.checks_gateway or bridge is None or not bridge.gateway or network.internal or network.ingress:
        return
    for subnet in (ip_network(text) for text, _ in network.pools):
        if ip_address(bridge.gateway) in subnet and subnet.prefixlen >= ip_network(bridge.subnet).prefixlen:
            raise Conflict(
                f"the subnet {subnet} of network {network.name} overlaps {bridge.subnet} of this node's "
                f"{GATEWAY_NETWORK}. Create the network with another subnet"
            )


def _config_only() -> Forbidden:
    return Forbidden("cannot create endpoint on configuration-only network")


def _refuse_shared(sandbox: SandboxRecord) -> None:
    """Raises Forbidden unless the container has a namespace of its own, with bridges."""
    if sandbox.mode in (HOST, CONTAINER):
        raise Forbidden(
            "container sharing network namespace with another container or host cannot be connected "
            "to any other network"
        )
    if sandbox.mode == NONE:
        raise Forbidden(
            "container cannot be connected to multiple networks with one of the networks in private (none) mode"
        )
