"""WireGuard between nodes: the swarm's setting, each node's plan and report, and the API (docs/design/wireguard.md)."""

from __future__ import annotations

import enum
from ipaddress import IPv4Network
from typing import Final

from api.errors import InvalidArgument
from api.types.base import Api, Record

CONFIG_ID: Final = "wireguard"
LINK: Final = "shoal-wg"
PORT: Final = 51820
SUBNET: Final = "198.18.0.0/16"
"""Reserved for benchmarks (RFC 2544), so neither the internet nor providers' private networks use it."""
PREFIX_LENGTHS: Final = range(8, 25)


def checked_subnet(text: str) -> IPv4Network:
    """Raises InvalidArgument."""
    try:
        subnet = IPv4Network(text)
    except ValueError as error:
        raise InvalidArgument(f"invalid Subnet: it must be an IPv4 subnet such as {SUBNET} ({error})") from None
    if subnet.prefixlen not in PREFIX_LENGTHS or not subnet.is_private or subnet.is_loopback or subnet.is_reserved:
        raise InvalidArgument(f"invalid Subnet {subnet}: it must be private, with a prefix length from 8 to 24")
    return subnet


def is_part_of(subnet: IPv4Network, destination: IPv4Network) -> bool:
    """Whether the subnet would take addresses from the network that a host's route leads to. No private range is wider
    than /8. Wider routes, such as 0.0.0.0/1 and 128.0.0.0/1 of VPN clients, are default routes in effect."""
    return destination.prefixlen >= PREFIX_LENGTHS.start and subnet.subnet_of(destination)


def check_port(port: int) -> None:
    """Raises InvalidArgument."""
    if not 0 < port < 1 << 16:
        raise InvalidArgument(f"invalid Port {port}: it must be from 1 to 65535")


def firewall_hint(port: int) -> str:
    return f"firewalls must allow UDP port {port}, and all packets that arrive on {LINK}"


class Phase(enum.IntEnum):
    """Nodes in neighboring phases reach each other."""

    OFF = 0
    PREPARED = 1
    """The link is up, and overlays do not use it."""
    USED = 2
    """Overlay packets are sent through the link, and accepted from anywhere."""
    ENFORCED = 3


class WireGuardMember(Record, frozen=True, kw_only=True):
    """The leader's choices for a node."""

    address: str
    phase: Phase


class WireGuardReport(Record, frozen=True, kw_only=True):
    """In a node's description."""

    public_key: str = ""
    """Empty until the link works."""
    behind_nat: bool = False
    applied: str = ""
    """The `version` of the plan that is in force."""
    error: str = ""
    checking: bool = False
    """The link is new, and not all peers have had their time to respond."""
    silent: list[str] = []
    """The addresses in the tunnel that did not respond to their last check."""


class WireGuardPeer(Record, frozen=True, kw_only=True):
    public_key: str
    endpoint: str = ""
    """An IP address. Empty for a peer behind NAT, which has to send first."""
    addresses: list[str]
    """Its own in the tunnel, and then those that it relays."""


class WireGuardPlan(Record, frozen=True, kw_only=True):
    """For one node."""

    phase: Phase = Phase.OFF
    version: str = ""
    address: str = ""
    """With the prefix length."""
    endpoint: str = ""
    """The address at which the managers see this node."""
    port: int = PORT
    data_port: int = 0
    peers: list[WireGuardPeer] = []
    check: dict[str, str] = {}
    """Names by address: the nodes that must respond through the link before the plan counts as applied."""
    checks_routes: bool = False
    """As `WireGuardConfig.checks_routes`."""


class WireGuardChange(Api, kw_only=True):
    """The body of `POST /swarm/wireguard`."""

    enabled: bool
    subnet: str = ""
    port: int = 0


class WireGuardNode(Api, kw_only=True):
    node_id: str
    node: str
    address: str
    endpoint: str
    behind_nat: bool
    state: str
    """`ready`, `pending`, `failed` or `down`."""
    error: str


class WireGuardStatus(Api, kw_only=True):
    """The response of `GET /swarm/wireguard`."""

    state: str = "off"
    """`off`, `turning on`, `on` or `turning off`."""
    phase: str = ""
    """`prepared`, `used` or `enforced`. Empty when off, and in earlier releases."""
    subnet: str = ""
    port: int = 0
    checks_routes: bool = False
    """A host that joins refuses a subnet within one of its networks."""
    relay: str = ""
    """The manager that forwards for nodes behind NAT."""
    nodes: list[WireGuardNode] = []
