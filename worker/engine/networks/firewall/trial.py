"""Tries whether the host's firewall lets a stranger reach a port.

A connection from the host itself would prove nothing. So a packet from an unused address arrives on the host's uplink
by the gate's return path, and a temporary table notes whether it has passed all input chains. That table drops the
packet, and any refusal of the firewall: nothing reaches a program or leaves the host. Only IPv4 is tried. Blocking.
"""

import secrets
import socket
import struct
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from typing import Final, NamedTuple

import msgspec

from api.errors import Internal
from worker.engine.networks.firewall import gaterules
from worker.engine.networks.firewall.foreign import read_gateway_links
from worker.engine.networks.firewall.gaterules import HostPort
from worker.engine.networks.firewall.rules import ANY, remove_table, render_chain
from worker.engine.networks.kernel.nft import Context
from worker.engine.networks.kernel.rtnl import RouteSocket

STRANGERS: Final = IPv4Network("198.51.100.0/24")
"""Reserved for documentation (RFC 5737). Each packet has another address, so that no limit per client is reached."""
SOURCE_PORT: Final = 1
ARRIVAL_S: Final = 2.0
_PROTOCOLS: Final = {"tcp": socket.IPPROTO_TCP, "udp": socket.IPPROTO_UDP}
_ETHERNET_HEADER: Final = bytes(12) + b"\x08\x00"


class Attempt(NamedTuple):
    port: HostPort
    link: str
    source: IPv4Address
    destination: IPv4Address


def find_filtered(table: str, ports: Collection[HostPort], outside: Mapping[str, int]) -> dict[HostPort, str]:
    """The ports that a stranger does not reach, each with the interface. Raises Internal, OSError.

    Args:
        table: the name for the temporary table.
        outside: the indexes of the interfaces that have a return path, by name.
    """
    with RouteSocket() as route:
        with_address = {index for index, _ in route.addresses()}
        addresses = {
            name: [address for address in route.list_subnets(index) if isinstance(address, IPv4Interface)]
            for name, index in outside.items()
            if index in with_address
        }
    attempts = list(plan_attempts(ports, addresses, read_gateway_links(), secrets.randbelow(254)))
    if not attempts:
        return {}
    with Context() as context:
        context.run(_render_table(table, {attempt.source for attempt in attempts}))
        try:
            with socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_CLOEXEC) as sender:
                sender.bind(("lo", 0))
                for number, attempt in enumerate(attempts, 1):
                    mark = gaterules.mark_of(outside[attempt.link])
                    sender.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, struct.pack("=I", mark))
                    sender.sendto(_ETHERNET_HEADER + _build_packet(attempt, number), ("lo", 0x0800))
            passed = _wait_for_results(context, table, len(attempts))
        finally:
            with suppress(Internal):
                context.run(remove_table(table))
    return {attempt.port: attempt.link for number, attempt in enumerate(attempts, 1) if number not in passed}


def plan_attempts(
    ports: Collection[HostPort], addresses: Mapping[str, list[IPv4Interface]], gateways: Collection[str], offset: int
) -> Iterator[Attempt]:
    """One for each port. Pure. `addresses`: by interface. `gateways`: the interfaces that have a gateway."""
    # An uplink with a public address comes first, because providers give private networks a gateway too.
    candidates = sorted(
        ((link, address) for link, link_addresses in addresses.items() for address in link_addresses),
        key=lambda candidate: (candidate[0] not in gateways, not candidate[1].ip.is_global),
    )
    for number, port in enumerate(sorted(port for port in ports if port.protocol in _PROTOCOLS), offset):
        for link, address in candidates:
            if port.address in (ANY, str(address.ip)):
                source = STRANGERS[1 + number % 254]
                if link not in gateways and address.network.num_addresses > 2:
                    # Reverse path filtering lets only neighbors in.
                    source = address.network[-2 if address.ip != address.network[-2] else -3]
                yield Attempt(port, link, source, address.ip)
                break


def _render_table(table: str, sources: Collection[IPv4Address]) -> str:
    """The packets have their numbers as their IP IDs."""
    ours = f"ip saddr @sources th sport {SOURCE_PORT}"
    chains = {
        "arrive": ("filter hook prerouting priority -450", [f"{ours} meta mark set 0 add @arrived {{ ip id }}"]),
        "hold": ("nat hook prerouting priority -103", [f"{ours} dnat to ip daddr"]),
        "note": (
            f"filter hook input priority {gaterules.ADMIT_PRIORITY - 1}",
            [f"{ours} add @passed {{ ip id }}", f"{ours} drop"],
        ),
        "mute": (
            "filter hook output priority -450",
            [
                f"ip daddr @sources tcp dport {SOURCE_PORT} drop",
                "ip daddr @sources icmp type destination-unreachable drop",
            ],
        ),
    }
    return "\n".join(
        (
            remove_table(table),
            f"table ip {table} {{",
            f"  set sources {{ type ipv4_addr; elements = {{ {', '.join(map(str, sorted(sources)))} }}; }}",
            *(f"  set {name} {{ typeof ip id; size 65535; flags dynamic; }}" for name in ("arrived", "passed")),
            *(render_chain(name, f"type {head}; policy accept;", rules) for name, (head, rules) in chains.items()),
            "}",
        )
    )


def _wait_for_results(context: Context, table: str, count: int) -> set[int]:
    """The kernel usually handles a packet within `send`, but a busy one does so later."""

    def read(name: str) -> set[int]:
        entries = msgspec.json.decode(context.run(f"list set ip {table} {name}", json=True))["nftables"]
        return {number for entry in entries for number in entry.get("set", {}).get("elem", ())}

    deadline_s = time.monotonic() + ARRIVAL_S
    while len(read("arrived")) < count and time.monotonic() < deadline_s:
        time.sleep(0.02)
    return read("passed")


def _build_packet(attempt: Attempt, number: int) -> bytes:
    """A TCP SYN, or an empty datagram. Conntrack ignores a packet with a wrong checksum."""
    protocol, ports = _PROTOCOLS[attempt.port.protocol], struct.pack("!HH", SOURCE_PORT, attempt.port.number)
    ends = attempt.source.packed + attempt.destination.packed
    if protocol == socket.IPPROTO_TCP:
        start = ports + struct.pack("!IIBBH", secrets.randbits(32), 0, 5 << 4, 0x02, 65535)
        payload = start + _checksum(ends + struct.pack("!HH", protocol, 20) + start) + bytes(2)
    else:
        payload = ports + struct.pack("!HH", 8, 0)
    start = struct.pack("!BBHHHBB", 0x45, 0, 20 + len(payload), number & 0xFFFF, 0, 64, protocol)
    return start + _checksum(start + ends) + ends + payload


def _checksum(data: bytes) -> bytes:
    """RFC 1071."""
    return struct.pack("!H", -int.from_bytes(data, "big") % 0xFFFF)
