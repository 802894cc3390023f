"""The network settings as the engine takes them, and the checks that involve several of them. Pure."""

from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Interface, IPv4Network, IPv6Interface, IPv6Network, ip_address, ip_interface

from api.errors import InvalidArgument
from api.rules.network.ipam import make_subnet, make_subnet6
from worker.engine.networks.config import NetworkConfig

MTUS = range(68, 65536)
"""What the kernel accepts for a bridge."""
IPV6_MTU_MIN = 1280


def check(config: NetworkConfig) -> None:
    """Raises InvalidArgument, naming the settings, for a default bridge that could not be made on any host."""
    config.validate()
    if config.mtu not in MTUS:
        raise InvalidArgument(f"mtu: must be from {MTUS[0]} to {MTUS[-1]}")
    for base, size in config.pools.bases6:
        with name_keys_in_errors("default-address-pools"):
            make_subnet6(str(next(base.subnets(new_prefix=size))))
    if config.bridge == "none":
        return
    if config.ipv6 and config.mtu < IPV6_MTU_MIN:
        raise InvalidArgument(f"mtu: must be at least {IPV6_MTU_MIN} with ipv6")
    if config.bip:
        address = IPv4Interface(config.bip)
        with name_keys_in_errors("bip, fixed-cidr" if config.fixed_cidr else "bip"):
            make_subnet(str(address.network), str(address.ip), config.fixed_cidr)
        _check_gateway("default-gateway", config.default_gateway, address)
    elif not config.bridge:  # otherwise the link may have an address
        with name_keys_in_errors("fixed-cidr" if config.fixed_cidr else "default-address-pools"):
            make_subnet(config.fixed_cidr or str(next(config.pools.candidates())))
        if config.fixed_cidr:
            _check_gateway("default-gateway", config.default_gateway, _first_address(IPv4Network(config.fixed_cidr)))
    if config.bip6:
        address6 = IPv6Interface(config.bip6)
        with name_keys_in_errors("bip6, fixed-cidr-v6" if config.fixed_cidr_v6 else "bip6"):
            make_subnet6(str(address6.network), str(address6.ip), config.fixed_cidr_v6)
        _check_gateway("default-gateway-v6", config.default_gateway_v6, address6)
    elif config.fixed_cidr_v6:
        with name_keys_in_errors("fixed-cidr-v6"):
            make_subnet6(config.fixed_cidr_v6)
        if not config.bridge:
            _check_gateway(
                "default-gateway-v6", config.default_gateway_v6, _first_address(IPv6Network(config.fixed_cidr_v6))
            )


def _first_address(network: IPv4Network | IPv6Network) -> IPv4Interface | IPv6Interface:
    return ip_interface(f"{network[1]}/{network.prefixlen}")


def _check_gateway(key: str, gateway: str, bridge: IPv4Interface | IPv6Interface) -> None:
    network = bridge.network
    reserved = (bridge.ip, network.network_address, network.broadcast_address)
    if gateway and (ip_address(gateway) not in network or ip_address(gateway) in reserved):
        raise InvalidArgument(f"{key}: {gateway} is not another host on the default bridge, which has {bridge}")


@contextmanager
def name_keys_in_errors(keys: str) -> Iterator[None]:
    try:
        yield
    except InvalidArgument as error:
        raise InvalidArgument(f"{keys}: {error.message}") from None
