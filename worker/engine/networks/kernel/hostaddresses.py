"""The addresses of this host's interfaces."""

import socket
import struct
from collections.abc import Iterable
from contextlib import suppress
from fcntl import ioctl
from ipaddress import IPv4Interface, IPv6Interface
from typing import NamedTuple

from worker.engine.networks.kernel.rtnl import RouteSocket

_ADDRESS, _NETMASK = 0x8915, 0x891B
"""SIOCGIFADDR and SIOCGIFNETMASK."""


class AddressSeen(NamedTuple):
    interface: str
    address: str
    ours: bool
    """Whether the interface was made by this engine."""


def host_addresses(owner: str) -> list[AddressSeen]:
    """All addresses that other hosts could use. `owner`: this engine, as named by the links that it makes. Blocks.
    Raises OSError."""
    seen: list[AddressSeen] = []
    with RouteSocket() as route:
        addresses = route.addresses()
        for index in dict.fromkeys(index for index, _ in addresses):
            with suppress(OSError):  # the link has just gone
                name, ours = socket.if_indextoname(index), route.owner(index) == owner
                seen += [AddressSeen(name, address, ours) for on, address in addresses if on == index]
    return seen


def address_of(link: str) -> IPv4Interface | None:
    """The first IPv4 address of a link; None without a link or an address."""
    request = struct.pack("256s", link.encode()[:15])
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asker:
        try:
            address, mask = (socket.inet_ntoa(ioctl(asker, what, request)[20:24]) for what in (_ADDRESS, _NETMASK))
        except OSError:
            return None
    return IPv4Interface(f"{address}/{mask}")


def addresses_of(link: str) -> list[IPv4Interface | IPv6Interface]:
    """The addresses of a link; none if there is no such link. Blocks."""
    try:
        index = socket.if_nametoindex(link)
    except OSError:
        return []
    with RouteSocket() as route:
        return route.list_subnets(index)


def group_by_interface(addresses: Iterable[AddressSeen]) -> dict[str, tuple[str, ...]]:
    grouped: dict[str, tuple[str, ...]] = {}
    for entry in addresses:
        grouped[entry.interface] = (*grouped.get(entry.interface, ()), entry.address)
    return grouped
