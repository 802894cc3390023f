"""How many addresses of a network's subnets are in use (`Status` of a network, since API 1.52). Pure."""

from collections.abc import Iterable
from ipaddress import ip_address, ip_network

from api.types.network import IPAMStatus, Network, NetworkStatus, SubnetStatus

COUNT_MAX = (1 << 64) - 1


def compute_status(network: Network, assigned: Iterable[str] = ()) -> NetworkStatus:
    """`assigned`: addresses besides those of the network's containers, with or without a prefix length."""
    own = [
        text for container in network.containers.values() for text in (container.ipv4_address, container.ipv6_address)
    ]
    used = {ip_address(text.partition("/")[0]) for text in (*own, *assigned) if text}
    subnets = {}
    for config in network.ipam.config or []:
        if not config.subnet:
            continue
        subnet = ip_network(config.subnet, strict=False)
        dynamic = ip_network(config.ip_range, strict=False) if config.ip_range else subnet
        reserved = [config.gateway, *(config.auxiliary_addresses or {}).values()]
        taken = {address for address in (*used, *map(ip_address, filter(None, reserved))) if address in subnet}
        if subnet.num_addresses > 2:
            taken |= {subnet.network_address, subnet.broadcast_address} if subnet.version == 4 else {subnet[0]}
        free = dynamic.num_addresses - sum(address in dynamic for address in taken)
        subnets[config.subnet] = SubnetStatus(in_use=len(taken), available=min(free, COUNT_MAX))
    return NetworkStatus(ipam=IPAMStatus(subnets=subnets))
