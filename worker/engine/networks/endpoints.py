"""The record of a container's endpoint on a network. Pure but for the allocation of addresses in the catalog."""

from collections.abc import Iterable
from ipaddress import IPv4Network

from msgspec.structs import replace

from api.errors import Conflict, Forbidden
from api.rules.network.ipam import mac_of, paired_ipv6_address, parse_address
from api.types.endpoint import EndpointIPAMConfig, EndpointSettings
from api.types.network import OPTION_INTERFACE
from base.ids import hex_id, short_id
from worker.engine.networks import addresses, endpointoptions, macvlan
from worker.engine.networks.model import (
    AUXILIARY_GATEWAY,
    AUXILIARY_GATEWAY6,
    GATEWAY_NETWORK,
    OPTION_MODE,
    OPTION_MODE6,
    ROUTED,
    EndpointRecord,
    NetworkRecord,
    SandboxRecord,
)
from worker.engine.networks.store import NetworkStore


def make_endpoint(
    network: NetworkRecord, settings: EndpointSettings, sandbox: SandboxRecord, catalog: NetworkStore
) -> EndpointRecord:
    """A new endpoint of `sandbox`. Raises Conflict (address in use), InvalidArgument, Unavailable."""
    if network.is_overlay:
        return overlay_endpoint(network, settings, sandbox)
    identity = hex_id()
    if not network.joinable:
        return EndpointRecord(id=identity, network_id=network.id, network_name=network.name)
    mac = addresses.check_mac(settings.mac_address) if settings.mac_address else ""
    interface = _choose_interface(network, settings, sandbox.endpoints)
    # Earlier releases took aliases on the default bridge, and containers that have these must start.
    requested = addresses.parse_request(network, replace(settings, aliases=None), catalog)
    addresses.check_mac_is_free(network, mac, catalog)
    address, address6 = addresses.allocate(network, requested, catalog, without_ipv6=sandbox.without_ipv6)
    mac = mac or addresses.choose_mac(network, address, catalog, is_fixed=requested.address is not None)
    catalog.macs.add((network.id, mac))
    subnet = catalog.subnets.get(network.id)
    subnet6 = None if sandbox.without_ipv6 else catalog.subnets6.get(network.id)
    outward = not network.internal and network.parent != macvlan.dummy_link_name(network.id)
    other = network.auxiliary.get(AUXILIARY_GATEWAY, "") if network.bridge else ""
    other6 = network.pool6.auxiliary.get(AUXILIARY_GATEWAY6, "") if network.bridge and network.pool6 else ""
    aliases: tuple[str, ...] = ()
    if network.name != GATEWAY_NETWORK:
        # As with dockerd, the short id and the host name are aliases on the networks where names count.
        extra = () if network.predefined else (short_id(sandbox.container_id), sandbox.hostname)
        aliases = tuple(dict.fromkeys(name for name in (*(settings.aliases or ()), *extra) if name))
    return EndpointRecord(
        id=identity,
        network_id=network.id,
        network_name=network.name,
        address=str(address or ""),
        prefix_len=subnet.network.prefixlen if subnet is not None else 0,
        gateway=(other or str(subnet.gateway)) if subnet is not None and outward else "",
        host=str(subnet.gateway) if subnet is not None and other else "",
        mac=mac,
        interface=interface,
        link="" if network.parent else _link_name(sandbox, identity),
        parent=network.parent,
        names=() if network.name == GATEWAY_NETWORK else _dns_names(sandbox, aliases),
        aliases=aliases,
        requested_aliases=tuple(settings.aliases or ()),
        links=tuple(settings.links or ()),
        requested_address=str(requested.address or ""),
        address6=str(address6 or ""),
        prefix_len6=subnet6.network.prefixlen if subnet6 is not None else 0,
        gateway6=(other6 or str(subnet6.gateway)) if subnet6 is not None and outward else "",
        requested_address6=str(requested.address6 or ""),
        link_local=requested.link_local,
        driver_options=dict(settings.driver_opts or {}),
        gw_priority=settings.gw_priority,
        routed=address is not None and network.get_option(OPTION_MODE, "") == ROUTED,
        routed6=address6 is not None and network.get_option(OPTION_MODE6, "") == ROUTED,
    )


def _link_name(sandbox: SandboxRecord, identity: str) -> str:
    return (sandbox.link_prefix + identity)[:14]


def overlay_endpoint(network: NetworkRecord, settings: EndpointSettings, sandbox: SandboxRecord) -> EndpointRecord:
    """An endpoint at the address from the managers. Raises Forbidden without an address."""
    ipam = settings.ipam_config or EndpointIPAMConfig()
    if not ipam.ipv4_address:
        raise not_attachable_error(network)
    address = parse_address("IPv4Address", ipam.ipv4_address)
    own = next((pool for pool in network.pools if address in IPv4Network(pool[0])), None)
    if own is None:
        raise not_attachable_error(network)
    identity = hex_id()
    aliases = tuple(settings.aliases or ())
    six = None if sandbox.without_ipv6 else network.pool6
    return EndpointRecord(
        id=identity,
        network_id=network.id,
        network_name=network.name,
        address=str(address),
        prefix_len=IPv4Network(own[0]).prefixlen,
        address6=paired_ipv6_address(str(address), six.subnet, six.ip_range) if six is not None else "",
        prefix_len6=int(six.subnet.partition("/")[2]) if six is not None else 0,
        mac=mac_of(address),
        interface=_choose_interface(network, settings, sandbox.endpoints),
        driver_options=dict(settings.driver_opts or {}),
        gw_priority=settings.gw_priority,
        link=_link_name(sandbox, identity),
        names=_dns_names(sandbox, aliases),
        aliases=aliases,
        requested_aliases=aliases,
        requested_address=str(address),
        overlay=True,
        ingress=network.ingress,
        routes=tuple((subnet, own[1]) for subnet, _ in network.pools if subnet != own[0]),
    )


def not_attachable_error(network: NetworkRecord) -> Forbidden:
    return Forbidden(f"Could not attach to network {network.name}: network {network.name} not manually attachable")


def rename_sandbox(sandbox: SandboxRecord, name: str) -> SandboxRecord:
    """The sandbox under the container's new name. An alias stays, even if the alias is the old name."""
    sandbox = replace(sandbox, container_name=name)
    ends = (
        replace(endpoint, names=_dns_names(sandbox, endpoint.aliases) if endpoint.names else ())
        for endpoint in sandbox.endpoints
    )
    return replace(sandbox, endpoints=tuple(ends))


def _dns_names(sandbox: SandboxRecord, aliases: Iterable[str]) -> tuple[str, ...]:
    """Names of a container on a network; the container's own name is the first."""
    return tuple(dict.fromkeys((sandbox.container_name.lstrip("/"), short_id(sandbox.container_id), *aliases)))


def _choose_interface(network: NetworkRecord, settings: EndpointSettings, others: Iterable[EndpointRecord]) -> str:
    """The user's name for the link, or the lowest free ethN, or the network's own prefix in place of `eth`. Raises
    Conflict."""
    used, prefix = {endpoint.interface for endpoint in others}, network.interface_prefix
    if requested := endpointoptions.interface_name_in(settings.driver_opts or {}):
        if requested in used or requested == "lo":
            raise Conflict(f"{OPTION_INTERFACE}: the container has another link named {requested}")
        return requested
    return next(f"{prefix}{number}" for number in range(len(used) + 1) if f"{prefix}{number}" not in used)
