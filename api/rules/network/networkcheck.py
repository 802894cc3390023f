"""What no network can be: checked before anything else is known of the network. Pure."""

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address, IPv4Interface, IPv6Address, IPv6Interface, ip_address, ip_interface

from api.errors import Forbidden, InvalidArgument
from api.types.network import IPAM, IPAMConfig

NEED_IPV4 = "EnableIPv4: only bridge networks can disable IPv4"
Interface = IPv4Interface | IPv6Interface


def is_family_enabled(field: bool | None, options: Mapping[str, str], name: str) -> bool | None:
    """`EnableIPv4` or `EnableIPv6`, or else the driver's option for it; None without both. Raises InvalidArgument."""
    if field is not None or name not in options:
        return field
    if options[name].lower() not in ("0", "1", "f", "t", "false", "true"):
        raise InvalidArgument(f'driver-opt "{name}" is not a valid bool')
    return options[name].lower() in ("1", "t", "true")


def check_name(name: str) -> None:
    """Raises Forbidden for names of the networks that each engine has."""
    if name in ("bridge", "host", "none", "default"):
        raise Forbidden(f"operation is not permitted on predefined {name} network")


def check_ipam(ipam: IPAM | None, *, ipv6: bool) -> None:
    """Raises InvalidArgument with all faults of the requested addresses, in dockerd's words. IPv6 addresses count only
    with `ipv6`."""
    wrong = [message for config in (ipam and ipam.config) or () for message in _find_errors(config, ipv6=ipv6)]
    if wrong:
        mark = "* " if len(wrong) > 1 else ""
        raise InvalidArgument("\n".join(["invalid network config:", *(f"{mark}{message}" for message in wrong)]))


def _find_errors(config: IPAMConfig, *, ipv6: bool) -> Iterator[str]:
    subnet = _parse_cidr(config.subnet)
    if subnet is None:
        yield f"invalid subnet {config.subnet}: invalid CIDR block notation"
        return
    if subnet.version == 6 and not ipv6:
        return
    if subnet.ip != subnet.network.network_address:
        yield f"invalid subnet {subnet}: it should be {subnet.network}"
    if config.ip_range:
        yield from (
            f"invalid ip-range {config.ip_range}: {message}" for message in _check_range(config.ip_range, subnet)
        )
    if config.gateway and (reason := _check_address(config.gateway, subnet)):
        yield f"invalid gateway {config.gateway}: {reason}"
    for name, address in (config.auxiliary_addresses or config.aux_address or {}).items():
        if reason := _check_address(address, subnet):
            yield f"invalid auxiliary address {name}: {reason}"


def _check_range(text: str, subnet: Interface) -> Iterator[str]:
    block = _parse_cidr(text)
    if block is None:
        yield "invalid CIDR block notation"
        return
    if block.version != subnet.version:
        yield f"parent subnet is an IPv{subnet.version} block"
        return
    if block.network.prefixlen < subnet.network.prefixlen:
        yield f"CIDR block is bigger than its parent subnet {subnet}"
    if block.ip != block.network.network_address:
        yield f"it should be {block.network}"
    if not block.network.overlaps(subnet.network):
        yield f"parent subnet {subnet} doesn't contain ip-range"


def _check_address(text: str, subnet: Interface) -> str:
    try:
        address: IPv4Address | IPv6Address = ip_address(text)
    except ValueError:
        return "invalid address"
    if address.version != subnet.version:
        return f"parent subnet is an IPv{subnet.version} block"
    return "" if address in subnet.network else f"parent subnet {subnet} doesn't contain this address"


def _parse_cidr(text: str) -> Interface | None:
    try:
        return ip_interface(text) if "/" in text else None
    except ValueError:
        return None
