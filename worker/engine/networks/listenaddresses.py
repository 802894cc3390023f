"""The addresses of this host on which a service's published port listens. Pure.

IPv4 connections are redirected by rules. IPv6 connections have no way to tasks, whose addresses on the ingress network
are IPv4. So they end in the proxy, as do the connections that need a PROXY protocol header.
"""

from collections.abc import Mapping
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.rules.labels import publishing
from api.types.dataplane import Overlay, OverlayPort
from worker.engine.networks.firewall.rules import ANY, ANY6

_PORT_BITS: Final = 16
_IPV6: Final = 1 << 128
ListenAddress = tuple[str, int]
"""(address of the host, port)"""


class HostAddresses(NamedTuple):
    """Without those that only this host can use."""

    by_interface: Mapping[str, tuple[str, ...]] = {}
    ipv6: bool = False
    """Whether other hosts can reach this one by IPv6."""


def resolve_addresses(port: OverlayPort, ingress: Overlay, host: HostAddresses) -> tuple[str, ...]:
    """The addresses at which the port answers, ANY and ANY6 for all. A named address may still be on its way to this
    host."""
    if not port.at:
        return (ANY, ANY6) if host.ipv6 else (ANY,)
    at = publishing.resolve_node_labels(port.at, ingress.node_labels)
    return publishing.resolve_addresses(at, lambda name: host.by_interface.get(name, ()))


def find_absent(port: OverlayPort, ingress: Overlay, host: HostAddresses) -> list[str]:
    """The addresses, interfaces and node labels of the port that stand for no address of this host."""
    present = {ip_address(address) for on_interface in host.by_interface.values() for address in on_interface}

    def is_here(word: str) -> bool:
        addresses = map(ip_address, resolve_addresses(replace(port, at=word), ingress, host))
        return any(address in present or address.is_loopback or address.is_unspecified for address in addresses)

    return [word for word in publishing.split_words(port.at) if not is_here(word)]


def listener_number(listener: ListenAddress) -> int:
    """The proxy's number for its listening socket: for ANY the port, as in earlier releases."""
    address, port = listener
    return _address_number(address) << _PORT_BITS | port


def listen_address(number: int) -> ListenAddress:
    """The reverse of `number`."""
    return _decode_address(number >> _PORT_BITS), number & ((1 << _PORT_BITS) - 1)


@lru_cache(maxsize=256)
def _address_number(address: str) -> int:
    return int(IPv6Address(address)) | _IPV6 if ":" in address else int(IPv4Address(address))


@lru_cache(maxsize=256)
def _decode_address(number: int) -> str:
    return str(IPv6Address(number ^ _IPV6) if number & _IPV6 else IPv4Address(number))
