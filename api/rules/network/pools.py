"""Address pools and the port between nodes for a new swarm's networks. Pure."""

from collections.abc import Sequence
from ipaddress import IPv4Network

from api.errors import InvalidArgument
from api.rules.network.ipam import AddressPools
from api.types.objects import Wire

POOLS, SUBNET_SIZE = ("10.0.0.0/8",), 24
"""Docker's."""
CLOUD_POOL = "10.252.0.0/14"
"""The default of `shoal node add`. Private networks of clouds usually begin at 10.0.0.0, and a host has no route by
which to notice them. It contains the usual ingress network, and lists that trust 10.0.0.0/8 cover it."""
SUBNET_SIZE_MAX = 29
PORT = 4789
_PORTS = range(1024, 49152)


def parse_pool_settings(pools: Sequence[str], subnet_size: int, port: int) -> Wire:
    """The user's choice. Raises InvalidArgument with Docker's words."""
    size = subnet_size or SUBNET_SIZE
    if size > SUBNET_SIZE_MAX:
        raise InvalidArgument(f"subnet size is out of range: {size}")
    subnets: list[IPv4Network] = []
    for text in pools:
        try:
            pool = IPv4Network(text, strict=False)
        except ValueError:
            raise InvalidArgument(f"invalid base pool {text}: invalid CIDR address: {text}") from None
        if pool.prefixlen > size:
            raise InvalidArgument(f'invalid CIDR: "{text}". Subnet size is too small for pool: {size}')
        for other in subnets:
            if pool.overlaps(other):
                raise InvalidArgument(f"DefaultAddrPool: {pool} overlaps {other}")
        subnets.append(pool)
    if port and port not in _PORTS:
        raise InvalidArgument(f"Datapath port number is not in valid range (1024-49151) : {port}")
    return Wire(
        pools=[str(pool) for pool in subnets], subnet_size=size if subnets else 0, port=port if port != PORT else 0
    )


def address_pools(wire: Wire) -> AddressPools:
    """Where networks without a subnet get theirs."""
    return AddressPools(tuple((IPv4Network(pool), wire.subnet_size or SUBNET_SIZE) for pool in wire.pools or POOLS))
