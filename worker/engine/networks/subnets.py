"""Chooses the subnets of a new network: always one for IPv4, and one for IPv6 with `EnableIPv6`. Pure."""

from collections.abc import Collection
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network

from api.errors import Forbidden, InvalidArgument, NotFound, NotSupported
from api.rules.network.ipam import (
    AddressPools,
    Subnet,
    choose_local,
    choose_subnet,
    choose_subnet6,
    make_subnet,
    make_subnet6,
    parse_network,
)
from api.types.network import IPAM, IPAMConfig
from worker.engine.networks.model import PoolRecord


def _overlap_error() -> Forbidden:
    legacy_message = "Pool overlaps with other one on this address space"
    return Forbidden(f"invalid pool request: {legacy_message}", legacy_message=legacy_message)


def split(ipam: IPAM) -> tuple[IPAMConfig, IPAMConfig]:
    """The requested settings for IPv4 and for IPv6; empty settings leave the choice to the engine. Raises NotFound,
    NotSupported, InvalidArgument."""
    if ipam.driver not in ("", "default", None):
        raise NotFound(f'plugin "{ipam.driver}" not found')
    configs = ipam.config or []
    six = [config for config in configs if ":" in config.subnet]
    four = [config for config in configs if ":" not in config.subnet]
    if len({config.subnet for config in configs if config.subnet}) < sum(bool(config.subnet) for config in configs):
        raise _overlap_error()
    if len(four) > 1 or len(six) > 1:
        raise NotSupported("IPAM.Config: more than one subnet of a kind is not supported")
    config = four[0] if four else IPAMConfig()
    if not config.subnet and (config.gateway or config.ip_range or auxiliary_addresses(config)):
        raise InvalidArgument("IPAM.Config: Gateway, IPRange and AuxiliaryAddresses need a Subnet")
    return config, six[0] if six else IPAMConfig()


def auxiliary_addresses(config: IPAMConfig) -> dict[str, str]:
    """Reserved addresses that no container gets, from either of the two fields for them."""
    return dict(config.auxiliary_addresses or config.aux_address or {})


def choose_ipv4_subnet(
    config: IPAMConfig, own: Collection[Subnet[IPv4Address]], taken: Collection[IPv4Network], pools: AddressPools
) -> Subnet[IPv4Address]:
    """The requested subnet, or the first free subnet of the pools.

    Args:
        own: subnets of our other networks. The new subnet must not overlap them, even if requested.
        taken: subnets that the engine does not choose: `own`, and the destinations of the host's routes.

    Raises InvalidArgument, Forbidden, Unavailable.
    """
    if config.subnet:
        chosen = parse_network("Subnet", config.subnet)
        if any(chosen.overlaps(subnet.network) for subnet in own):
            raise _overlap_error()
    else:
        chosen = choose_subnet(pools, taken)
    subnet = make_subnet(str(chosen), config.gateway, config.ip_range, auxiliary_addresses(config))
    # Not in make_subnet: networks of earlier releases may have such a gateway, and are opened with it.
    if subnet.gateway in (subnet.network.network_address, subnet.network.broadcast_address):
        raise Forbidden(f"failed to allocate gateway ({subnet.gateway}): Address already in use")
    return subnet


def choose_ipv6_pool(
    config: IPAMConfig, own: Collection[Subnet[IPv6Address]], network_id: str, pools: AddressPools, *, enabled: bool
) -> PoolRecord | None:
    """The requested IPv6 subnet, or one of the pools, or else unique local addresses derived from the network's id;
    None for a network without IPv6. A subnet that is given without enabling IPv6 is stored unchecked, for display
    only. Raises InvalidArgument, Forbidden, Unavailable."""
    if not config.subnet:
        if not enabled:
            return None
        taken = [IPv6Network(str(subnet.network)) for subnet in own]
        config = IPAMConfig(
            subnet=str(choose_subnet6(pools, taken) if pools.bases6 else choose_local(network_id, taken))
        )
    subnet = make_subnet6(config.subnet, config.gateway, config.ip_range, auxiliary_addresses(config))
    if enabled and any(subnet.network.overlaps(other.network) for other in own):
        raise _overlap_error()
    return PoolRecord(
        subnet=str(subnet.network),
        gateway=str(subnet.gateway) if enabled else config.gateway,
        ip_range=config.ip_range,
        auxiliary=auxiliary_addresses(config),
    )
