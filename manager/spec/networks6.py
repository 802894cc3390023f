"""IPv6 on networks of the swarm: validation, a network's subnet, and the addresses. Pure.

There is no second account of addresses: an IPv6 address follows from its IPv4 address
(`api.rules.network.ipam.paired_ipv6_address`), has the same holder, and is free again together with it.
"""

from collections.abc import Iterable
from hashlib import sha256
from ipaddress import IPv4Address, IPv6Address, IPv6Network

import msgspec

from api.errors import Forbidden, InvalidArgument, NotSupported
from api.rules.network.ipam import PAIRED_PREFIX_MAX, choose_local, make_subnet6, paired_ipv6_address
from api.types.network import OPTION_MTU
from api.types.objects import SwarmNetwork
from api.types.swarm import IPAMPool, NetworkSpec
from manager.spec.driveroptions import inner_mtu

MTU_MIN = 1280
"""Where less fits into a packet, the kernel has no IPv6."""


def ipv4_pools_of(spec: NetworkSpec) -> list[IPAMPool]:
    """The requested IPv4 pools."""
    return [pool for pool in spec.ipam_options.configs if ":" not in pool.subnet]


def ipv6_pools_of(spec: NetworkSpec) -> list[IPAMPool]:
    """The requested IPv6 pools."""
    return [pool for pool in spec.ipam_options.configs if ":" in pool.subnet]


def check(spec: NetworkSpec) -> None:
    """Raises InvalidArgument, NotSupported for impossible requests."""
    requests = ipv6_pools_of(spec)
    if not spec.ipv6:
        if requests:
            raise InvalidArgument(f"IPAM.Config: the subnet {requests[0].subnet} needs EnableIPv6")
        return
    if spec.ingress:
        raise NotSupported("EnableIPv6: the ingress network supports only IPv4")
    if len(requests) > 1:
        raise NotSupported("IPAM.Config: more than one IPv6 subnet is not supported")
    if (mtu := inner_mtu(spec)) < MTU_MIN:
        raise InvalidArgument(f"invalid {OPTION_MTU}: it leaves {mtu} bytes to containers, and IPv6 needs {MTU_MIN}")
    for pool in requests:
        subnet = make_subnet6(pool.subnet, pool.gateway, pool.range, pool.auxiliary)
        if subnet.range.prefixlen > PAIRED_PREFIX_MAX:
            raise NotSupported(
                f"IPAM.Config: {subnet.range} is too small: an overlay's IPv6 addresses contain the IPv4 ones, which "
                f"needs a /{PAIRED_PREFIX_MAX} or larger"
            )


def check_free(spec: NetworkSpec, networks: Iterable[SwarmNetwork]) -> None:
    """Raises Forbidden for a subnet that overlaps with another network's."""
    taken = _used_subnets(networks)
    if any(IPv6Network(pool.subnet).overlaps(other) for pool in ipv6_pools_of(spec) for other in taken):
        raise Forbidden("invalid pool request: Pool overlaps with other one on this address space")


def allocate(network: SwarmNetwork, others: Iterable[SwarmNetwork]) -> IPAMPool | None:
    """The subnet asked for, or unique local addresses drawn from the network's id; None for a network without IPv6.
    Raises InvalidArgument, Unavailable."""
    if not network.spec.ipv6:
        return None
    pool = next(iter(ipv6_pools_of(network.spec)), IPAMPool())
    chosen = pool.subnet or str(choose_local(sha256(network.id.encode()).hexdigest(), _used_subnets(others)))
    subnet = make_subnet6(chosen, pool.gateway, pool.range, pool.auxiliary)
    return msgspec.structs.replace(pool, subnet=str(subnet.network), gateway=str(subnet.gateway))


def _used_subnets(networks: Iterable[SwarmNetwork]) -> list[IPv6Network]:
    return [IPv6Network(network.pool6.subnet) for network in networks if network.pool6 is not None]


def paired_ipv6_addresses(network: SwarmNetwork, address: str) -> list[str]:
    """The IPv6 address beside an IPv4 address, with its prefix length; none on a network without IPv6."""
    pool = network.pool6
    if pool is None:
        return []
    return [
        f"{paired_ipv6_address(address.partition('/')[0], pool.subnet, pool.range)}/{pool.subnet.partition('/')[2]}"
    ]


def reserved_addresses(network: SwarmNetwork) -> set[str]:
    """Reserved IPv4 addresses: their IPv6 addresses belong to the gateway, or to a device."""
    pool = network.pool6
    if pool is None:
        return set()
    reserved = {str(IPv6Address(text)) for text in (pool.gateway, *pool.auxiliary.values())}
    pairs = {str(IPv4Address(IPv6Address(text).packed[-4:])) for text in reserved}
    return {address for address in pairs if paired_ipv6_address(address, pool.subnet, pool.range) in reserved}
