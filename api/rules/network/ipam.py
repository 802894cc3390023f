"""Pure address management: choosing a subnet for a network, and addresses within it.

Invariants: no address is handed out twice; network and broadcast address, gateway and auxiliary addresses are never
handed out; a chosen subnet overlaps no given subnet. An IPv6 subnet is never walked through: the lowest possibly free
address is remembered.
"""

from bisect import bisect_right
from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address
from itertools import accumulate
from typing import TYPE_CHECKING

import msgspec

from api.errors import Conflict, InvalidArgument, Unavailable

if TYPE_CHECKING:
    from ipaddress import _BaseNetwork


LOCAL_GLOBAL_ID_DIGITS = 10
"""Hexadecimal digits that tell one site's unique local addresses from another's (RFC 4193)."""
_SIZE_MIN = 4
"""Addresses of the smallest subnet with a gateway and a container beside its first and last address."""


class AddressPools(msgspec.Struct, frozen=True):
    """The source of subnets for networks without a given subnet: pieces of `size` bits out of each base, in order."""

    bases: tuple[tuple[IPv4Network, int], ...] = (
        *((IPv4Network(f"172.{second}.0.0/16"), 16) for second in range(17, 32)),
        (IPv4Network("192.168.0.0/16"), 20),
    )

    bases6: tuple[tuple[IPv6Network, int], ...] = ()
    """Without any, IPv6 subnets are unique local addresses."""

    def candidates(self) -> Iterator[IPv4Network]:
        for base, size in self.bases:
            yield from base.subnets(new_prefix=size)


class SubnetIndex:
    """Finds overlaps by bisection, because one request can have thousands of subnets."""

    def __init__(self, subnets: Iterable[IPv4Network]) -> None:
        ranges = sorted((int(subnet.network_address), int(subnet.broadcast_address)) for subnet in subnets)
        self._starts = [start for start, _ in ranges]
        self._highest_ends = list(accumulate((end for _, end in ranges), max))

    def overlaps(self, subnet: IPv4Network) -> bool:
        count = bisect_right(self._starts, int(subnet.broadcast_address))
        return count > 0 and self._highest_ends[count - 1] >= int(subnet.network_address)


def find_free_subnets(pools: AddressPools, taken: Iterable[IPv4Network]) -> Iterator[IPv4Network]:
    used = SubnetIndex(taken)
    return (candidate for candidate in pools.candidates() if not used.overlaps(candidate))


def take_subnet(free: Iterator[IPv4Network]) -> IPv4Network:
    """Raises Unavailable with Docker's text when none is left."""
    if (subnet := next(free, None)) is None:
        raise Unavailable(
            "could not find an available, non-overlapping IPv4 address pool among the defaults to assign to the network"
        )
    return subnet


def choose_subnet(pools: AddressPools, taken: Iterable[IPv4Network]) -> IPv4Network:
    """The first free piece. Raises Unavailable."""
    return take_subnet(find_free_subnets(pools, taken))


def choose_subnet6(pools: AddressPools, taken: Iterable[IPv6Network]) -> IPv6Network:
    """As `choose_subnet`. A taken subnet may cover billions of pieces, so the search continues after its end."""
    used = list(taken)
    for base, size in pools.bases6:
        start = int(base.network_address)
        while start <= int(base.broadcast_address):
            candidate = IPv6Network((start, size))
            ends = [int(other.broadcast_address) for other in used if candidate.overlaps(other)]
            if not ends:
                return candidate
            start = max(*ends, int(candidate.broadcast_address)) + 1
    raise Unavailable("could not find an available, non-overlapping IPv6 address pool to assign to the network")


def choose_local(digits: str, taken: Iterable[IPv6Network]) -> IPv6Network:
    """A /64 of unique local addresses (RFC 4193) by chance: `digits` are random hexadecimal digits, at least ten.
    Raises Unavailable if `taken` has all possible subnets."""
    used = list(taken)
    for start in range(len(digits) - LOCAL_GLOBAL_ID_DIGITS + 1):
        site = int("fd" + digits[start : start + LOCAL_GLOBAL_ID_DIGITS], 16)
        candidate = IPv6Network((site << 80, 64))
        if not any(candidate.overlaps(other) for other in used):
            return candidate
    raise Unavailable("could not find an available, non-overlapping IPv6 address pool to assign to the network")


@dataclass
class Subnet[A: (IPv4Address, IPv6Address)]:
    """A network's addresses of a family. Changed by `allocate` and `release` only."""

    network: _BaseNetwork[A]
    gateway: A
    range: _BaseNetwork[A]
    """The source of automatic addresses; within `network`."""
    reserved: Mapping[str, A] = field(default_factory=dict)
    """Auxiliary addresses: device name to address."""
    used: set[A] = field(default_factory=set)
    _from: int = 0
    """No address of the range below this address is free."""

    def __post_init__(self) -> None:
        self._never = {self.gateway, *self.reserved.values()}
        if self.network.num_addresses >= _SIZE_MIN:
            self._never.add(self.network.network_address)
            if self.gateway.version == 4:  # IPv6 has no broadcast address
                self._never.add(self.network.broadcast_address)
        self._from = int(self.range.network_address)

    def allocate(self, wanted: A | None = None, promised: Container[object] = ()) -> A:
        """`wanted`, or else the lowest free address that is not `promised` to another user. Raises Conflict (in use),
        InvalidArgument (outside), Unavailable."""
        if wanted is not None:
            return self._take_address(wanted)
        base = int(self.network.network_address)
        for number in range(self._from, int(self.range.broadcast_address) + 1):
            address = self.network[number - base]
            is_free = address not in self._never and address not in self.used
            if is_free and address in promised:
                continue  # `_from` stays below it, because the promise can end
            if number == self._from:
                self._from = number + 1
            if is_free:
                self.used.add(address)
                return address
        raise Unavailable(f"no available IPv{self.gateway.version} addresses on this network's address pools")

    def _take_address(self, wanted: A) -> A:
        if wanted not in self.network:
            raise InvalidArgument(f"invalid address {wanted}: It does not belong to any of this network's subnets")
        if wanted in self.used or wanted in self._never:
            raise Conflict("Address already in use")
        self.used.add(wanted)
        return wanted

    def release(self, address: A) -> None:
        """Make the address free again; idempotent."""
        self.used.discard(address)
        if address in self.range:
            self._from = min(self._from, int(address))


def make_subnet(
    subnet: str, gateway: str = "", ip_range: str = "", reserved: Mapping[str, str] | None = None
) -> Subnet[IPv4Address]:
    """From a user's texts (v1.24 "Create a network", IPAM.Config). Raises InvalidArgument naming the field."""
    network = parse_network("Subnet", subnet)
    return _validate_subnet(
        network,
        parse_network("IPRange", ip_range) if ip_range else network,
        parse_address("Gateway", gateway) if gateway else None,
        {name: parse_address("AuxiliaryAddresses", text) for name, text in (reserved or {}).items()},
    )


def make_subnet6(
    subnet: str, gateway: str = "", ip_range: str = "", reserved: Mapping[str, str] | None = None
) -> Subnet[IPv6Address]:
    """The same for IPv6."""
    network = parse_network6("Subnet", subnet)
    first = network.network_address
    if first.is_link_local or first.is_multicast or first.is_loopback or first.is_unspecified or first.ipv4_mapped:
        raise InvalidArgument(f"invalid Subnet {subnet}: no addresses for a network of containers")
    return _validate_subnet(
        network,
        parse_network6("IPRange", ip_range) if ip_range else network,
        parse_address6("Gateway", gateway) if gateway else None,
        {name: parse_address6("AuxiliaryAddresses", text) for name, text in (reserved or {}).items()},
    )


def _validate_subnet[A: (IPv4Address, IPv6Address)](
    network: _BaseNetwork[A], within: _BaseNetwork[A], gateway: A | None, extra: Mapping[str, A]
) -> Subnet[A]:
    if network.num_addresses < _SIZE_MIN:
        raise InvalidArgument(f"invalid subnet {network}: too small for a gateway and a container")
    if within.network_address not in network or within.prefixlen < network.prefixlen:
        raise InvalidArgument(f"invalid ip-range {within}: it is not within the subnet {network}")
    first = gateway if gateway is not None else _first_free(within, set(extra.values()), network)
    for label, address in (("gateway", first), *(("auxiliary address", address) for address in extra.values())):
        if address not in network:
            raise InvalidArgument(f"invalid {label} {address}: it is not within the subnet {network}")
    if first in extra.values():
        raise InvalidArgument(f"invalid auxiliary address {first}: it is the gateway")
    return Subnet(network, first, within, extra)


def _first_free[A: (IPv4Address, IPv6Address)](within: _BaseNetwork[A], taken: set[A], network: _BaseNetwork[A]) -> A:
    never = taken | {network.network_address, network.broadcast_address}
    for address in within:
        if address not in never:
            return address
    raise InvalidArgument(f"invalid ip-range {within}: no address is left for the gateway")


def parse_network(name: str, text: str) -> IPv4Network:
    """A CIDR whose host bits are zero. Raises InvalidArgument naming the field."""
    try:
        network = IPv4Network(text, strict=False)
    except ValueError:
        raise InvalidArgument(f"invalid {name} {text!r}: not an IPv4 CIDR block") from None
    _check_host_bits(name, text, network)
    return network


def parse_network6(name: str, text: str) -> IPv6Network:
    """The same for IPv6."""
    try:
        network = IPv6Network(text, strict=False)
    except ValueError:
        network = None
    if network is None or network.network_address.scope_id is not None:
        raise InvalidArgument(f"invalid {name} {text!r}: not an IPv6 CIDR block")
    _check_host_bits(name, text, network)
    return network


def _check_host_bits(name: str, text: str, network: IPv4Network | IPv6Network) -> None:
    if ip_address(text.partition("/")[0]) != network.network_address:
        raise InvalidArgument(f"invalid {name} {text}: it should be {network}")


def parse_address(name: str, text: str) -> IPv4Address:
    """Raises InvalidArgument naming the field."""
    try:
        return IPv4Address(text.partition("/")[0])
    except ValueError:
        raise InvalidArgument(f"invalid {name} {text!r}: not an IPv4 address") from None


def parse_address6(name: str, text: str) -> IPv6Address:
    """Raises InvalidArgument naming the field."""
    try:
        address = IPv6Address(text.partition("/")[0])
    except ValueError:
        address = None
    if address is None or address.scope_id is not None:
        raise InvalidArgument(f"invalid {name} {text!r}: not an IPv6 address")
    return address


def mac_of(address: IPv4Address | IPv6Address) -> str:
    """Docker's scheme: 02:42 and the four bytes of the address; for an IPv6 address (`paired_ipv6_address`) its last
    four."""
    return ":".join(f"{byte:02x}" for byte in (0x02, 0x42, *address.packed[-4:]))


PAIRED_PREFIX_MAX = 96
"""Longest prefix with space for an IPv4 address."""


def paired_ipv6_address(address: str, subnet: str, ip_range: str = "") -> str:
    """The IPv6 address beside this IPv4 address on a network of a swarm. Both end in the same four bytes: so nobody has
    to keep a second account of addresses, and the MAC address follows from either."""
    return str(IPv6Network(ip_range or subnet).network_address + int(IPv4Address(address)))


def parse_routes(text: str) -> list[tuple[str, IPv4Network]]:
    """(interface, destination) of each line of /proc/net/route, default routes left out."""
    subnets = []
    for line in text.splitlines()[1:]:
        fields = line.split()
        if len(fields) < 8 or fields[1] == "00000000":
            continue
        destination = IPv4Address(int.from_bytes(bytes.fromhex(fields[1]), "little"))
        mask = IPv4Address(int.from_bytes(bytes.fromhex(fields[7]), "little"))
        if int(mask):
            subnets.append((fields[0], IPv4Network(f"{destination}/{mask}")))
    return subnets
