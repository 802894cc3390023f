"""The nftables rules of the host, as text. Pure.

Each daemon has a table of its own (`ip shoal_<suffix>`) and changes no other table. With IPv6 networks there is a
second table, `ip6 shoal_<suffix>`. The chains are the same for any number of networks: bridges and subnets are
elements of sets, published ports of maps. So a new network or container only adds elements, and packets pass as quickly
with many networks as with few. Only when the chains themselves change, one transaction replaces the whole table.

- `prerouting`/`output` send new connections to addresses of this host through the maps (dnat).
- Packets to 127.0.0.0/8 from other hosts or containers are dropped. Otherwise `route_localnet`, which our bridges need,
  would open the host's loopback to containers.
- `forward` isolates bridges from one another and from outside. Packets to published ports may pass. A routed
  network gets these packets at the container's own address, and also gets pings.
- Where this daemon turned forwarding on, `forward` also drops packets between other networks: else the host would be a
  router for its neighbours. Containers and virtual machines on other programs' bridges still get out. Packets that
  another program redirects (dnat) still arrive.
- No rule can lead from `::1` to a container: the kernel drops answers to `::1` that come in by a bridge. So packets to
  `::1` go to the proxy (`ports/proxy.py`). The proxy does not know SCTP: `refuse` rejects such packets at once, so
  clients of `localhost` try 127.0.0.1 next.
"""

import hashlib
from collections.abc import Callable, Collection, Iterable
from functools import lru_cache
from ipaddress import ip_network

import msgspec

from api.errors import InvalidArgument
from api.rules.network.ipam import parse_address6
from api.types.wireguard import LINK as WIREGUARD_LINK
from worker.engine.networks.firewall import quote
from worker.engine.networks.model import (
    OPTION_MODE,
    OPTION_MODE6,
    OPTION_SOURCE,
    OPTION_SOURCE6,
    ROUTED,
    UNPROTECTED,
    NetworkRecord,
    PublishedPort,
)

ANY, ANY6 = "0.0.0.0", "::"

Element = tuple[str, str, str]
"""(set or map, key, target). Elements of sets have no target."""


class Family(msgspec.Struct, frozen=True):
    """The differences between the rules for IPv4 and IPv6."""

    word: str
    address: str
    """The type of an address in a map."""
    icmp: int
    """The number of the protocol."""


IPV4 = Family("ip", "ipv4_addr", icmp=1)
IPV6 = Family("ip6", "ipv6_addr", icmp=58)
FAMILIES = (IPV4, IPV6)


class BridgeRules(msgspec.Struct, frozen=True):
    """A bridge network as the rules need it."""

    link: str
    subnet: str
    internal: bool = False
    icc: bool = True
    masquerade: bool = True
    source: str = ""
    """In place of the address of a packet's way out."""
    mode: str = ""
    """The network's gateway mode in this family."""

    @property
    def translated(self) -> bool:
        """Packets of the containers leave the host with an address of the host."""
        return self.masquerade and not self.internal and self.mode != ROUTED

    @property
    def name(self) -> str:
        """The link's name, quoted for rules."""
        return quote.link(self.link)

    @property
    def addresses(self) -> str:
        """The subnet, written for rules."""
        return quote.address(self.subnet)


def ipv4_bridge_rules(networks: Iterable[NetworkRecord]) -> list[BridgeRules]:
    """All networks with a bridge, for the table of IPv4; see `ipv6_bridge_rules`."""
    return [
        BridgeRules(
            record.bridge,
            record.subnet,
            record.internal,
            record.icc,
            record.masquerade,
            record.get_option(OPTION_SOURCE, ""),
            record.get_option(OPTION_MODE, ""),
        )
        if record.subnet
        else BridgeRules(record.bridge, "", internal=True, icc=record.icc)
        for record in networks
    ]


def ipv6_bridge_rules(networks: Iterable[NetworkRecord]) -> list[BridgeRules]:
    """All networks with a bridge, for the table of IPv6. On a network without IPv6, packets of a container that has
    given itself an address are dropped."""
    return [
        BridgeRules(
            record.bridge,
            record.pool6.subnet,
            record.internal,
            record.icc,
            record.masquerade,
            _ipv6_source_of(record),
            record.get_option(OPTION_MODE6, ""),
        )
        if record.ipv6 and record.pool6 is not None
        else BridgeRules(record.bridge, "", internal=True, icc=record.icc)
        for record in networks
    ]


def _ipv6_source_of(record: NetworkRecord) -> str:
    """Earlier releases kept this option unread, so a stored network may have any text there."""
    try:
        return str(parse_address6(OPTION_SOURCE6, record.get_option(OPTION_SOURCE6, "")))
    except InvalidArgument:
        return ""


def table_name(data_root: str) -> str:
    """The daemon's own table. Daemons on one host have different data roots."""
    return "shoal_" + hashlib.sha256(data_root.encode()).hexdigest()[:8]


def port_element(port: PublishedPort) -> Element:
    """The element of a published port."""
    target = f"{quote.address(port.container_ip)} . {port.container_port}"
    if port.direct:
        return f"{port.protocol}_open", target, ""
    if port.host_ip in (ANY, ANY6):
        return f"{port.protocol}_any", str(port.host_port), target
    return f"{port.protocol}_at", f"{quote.address(port.host_ip)} . {port.host_port}", target


def family_of(port: PublishedPort) -> Family:
    return IPV6 if ":" in port.container_ip else IPV4


def publish(table: str, ports: Iterable[PublishedPort]) -> str:
    """Commands that add ports to the maps."""
    return _render_by_family(add, table, ports)


def unpublish(table: str, ports: Iterable[PublishedPort]) -> str:
    """Commands that remove ports from the maps. The ports are added first, so removing a missing port is no error."""
    ports = list(ports)
    return "\n".join((publish(table, ports), _render_by_family(delete, table, ports)))


def _render_by_family(
    write: Callable[[str, Family, Iterable[Element]], str], table: str, ports: Iterable[PublishedPort]
) -> str:
    ports = list(ports)
    scripts = (
        write(table, family, [port_element(port) for port in ports if family_of(port) is family]) for family in FAMILIES
    )
    return "\n".join(filter(None, scripts))


def add(table: str, family: Family, elements: Iterable[Element]) -> str:
    """Commands that add elements to sets and maps."""
    return _render_elements(
        "add", table, family, ((name, f"{key} : {target}" if target else key) for name, key, target in elements)
    )


def delete(table: str, family: Family, elements: Iterable[Element]) -> str:
    """Commands that delete existing elements from sets and maps."""
    return _render_elements("delete", table, family, ((name, key) for name, key, _ in elements))


def _render_elements(verb: str, table: str, family: Family, elements: Iterable[tuple[str, str]]) -> str:
    texts: dict[str, list[str]] = {}
    for name, text in sorted(elements):
        texts.setdefault(name, []).append(text)
    return "\n".join(
        f"{verb} element {family.word} {table} {name} {{ {', '.join(element_texts)} }}"
        for name, element_texts in texts.items()
    )


def remove_table(table: str, family: Family = IPV4) -> str:
    """Commands that remove the table, if it exists."""
    return f"add table {family.word} {table}\ndelete table {family.word} {table}"


def render_chains(
    table: str, bridges: Iterable[BridgeRules], family: Family = IPV4, outward: Collection[str] | None = None
) -> str:
    """A family's table without elements, as one transaction that replaces the old table. Of the bridges, only their
    `source` counts here.

    Args:
        outward: bridges by which the host reaches its neighbours, if packets between other networks are to be dropped.
    """
    if family is IPV4:
        special = render_chain("guard", "type filter hook prerouting priority -300; policy accept;", _guard_rules())
    else:
        special = render_chain("refuse", "type filter hook output priority 0; policy accept;", _refuse_rules())
    return "\n".join(
        (
            remove_table(table, family),
            f"table {family.word} {table} {{",
            *_render_sets(family),
            render_chain("publish", "", _publish_rules(family)),
            special,
            render_chain(
                "prerouting", "type nat hook prerouting priority -100; policy accept;", _prerouting_rules(family)
            ),
            render_chain("output", "type nat hook output priority -100; policy accept;", _output_rules(family)),
            render_chain(
                "postrouting", "type nat hook postrouting priority 100; policy accept;", _source_rules(bridges, family)
            ),
            render_chain("within", "", _intra_bridge_rules()),
            render_chain(
                "forward",
                "type filter hook forward priority 0; policy accept;",
                (*_forward_rules(family), *(_stranger_rules(outward) if outward is not None else ())),
            ),
            "}",
        )
    )


def render_forwarding_filter(table: str, family: Family, outward: Collection[str]) -> str:
    """Replaces the table with one that only keeps the host from being a router. `outward`: see `render_chains`."""
    chain = render_chain("forward", "type filter hook forward priority 0; policy accept;", _stranger_rules(outward))
    return "\n".join((remove_table(table, family), f"table {family.word} {table} {{", chain, "}"))


def bridge_set_elements(bridges: Iterable[BridgeRules], family: Family = IPV4) -> frozenset[Element]:
    """The elements of all sets of bridges and subnets."""
    bridges = list(bridges)
    elements = []
    for bridge in bridges:
        elements += [("bridges", bridge.name), ("same", f"{bridge.name} . {bridge.name}")]
        if bridge.icc:
            elements.append(("talking", bridge.name))
        if bridge.internal:
            elements.append(("internal", bridge.name))
        else:
            elements.append(("own", f"{bridge.addresses} . {bridge.name}"))
            if bridge.mode == UNPROTECTED:
                elements.append(("unprotected", bridge.name))
            elif bridge.mode == ROUTED:
                elements.append(("routed", bridge.name))
    masqueraded = [bridge for bridge in bridges if bridge.translated and not bridge.source]
    elements += [("masqueraded", subnet) for subnet in _without_nested_subnets(masqueraded)]
    if family is IPV6:
        elements += [("subnets", subnet) for subnet in _without_nested_subnets(bridges)]
    return frozenset((name, key, "") for name, key in elements)


def _without_nested_subnets(bridges: Iterable[BridgeRules]) -> list[str]:
    """The subnets, without those inside another: the kernel refuses sets of subnets that overlap, and the operator may
    give the default bridge any address (`bip`)."""
    outermost: list[str] = []
    end = -1
    for _, minus_last, text in sorted(_subnet_bounds(bridge.addresses) for bridge in bridges if bridge.subnet):
        if -minus_last > end:
            outermost.append(text)
            end = -minus_last
    return outermost


@lru_cache(4096)
def _subnet_bounds(subnet: str) -> tuple[int, int, str]:
    """(first address, minus last address, subnet): sorted so, a subnet comes before those inside."""
    network = ip_network(subnet)
    return int(network.network_address), -int(network.broadcast_address), subnet


def render_chain(name: str, head: str, rules: Iterable[str]) -> str:
    return "\n".join((f"  chain {name} {{", *([f"    {head}"] if head else ()), *(f"    {r}" for r in rules), "  }"))


def _render_sets(family: Family) -> Iterable[str]:
    for name in ("bridges", "internal", "talking", "unprotected", "routed"):
        yield f"  set {name} {{ type ifname; }}"
    yield "  set same { type ifname . ifname; }"
    yield f"  set own {{ type {family.address} . ifname; flags interval; }}"
    for name in ("masqueraded", "subnets") if family is IPV6 else ("masqueraded",):
        yield f"  set {name} {{ type {family.address}; flags interval; }}"
    for protocol in ("tcp", "udp", "sctp"):
        yield f"  set {protocol}_open {{ type {family.address} . inet_service; }}"
        for suffix, key_type in (("any", "inet_service"), ("at", f"{family.address} . inet_service")):
            yield f"  map {protocol}_{suffix} {{ type {key_type} : {family.address} . inet_service; }}"


def _publish_rules(family: Family) -> Iterable[str]:
    word = family.word
    for protocol in ("tcp", "udp", "sctp"):
        yield f"meta l4proto {protocol} dnat {word} to {word} daddr . {protocol} dport map @{protocol}_at"
        yield f"meta l4proto {protocol} dnat {word} to {protocol} dport map @{protocol}_any"


def _guard_rules() -> Iterable[str]:
    yield "iifname @bridges ip daddr 127.0.0.0/8 drop"


def _refuse_rules() -> Iterable[str]:
    yield "ip6 saddr ::1 ip6 daddr @subnets ct status dnat reject"


_LINK_LOCAL = "ip6 saddr fe80::/10 meta l4proto { tcp, udp } return"
"""A packet from such an address cannot be routed to a container. The userland proxy takes it."""


def _prerouting_rules(family: Family) -> Iterable[str]:
    if family is IPV4:
        yield "ip daddr 127.0.0.0/8 return"
    else:
        yield _LINK_LOCAL
    yield "fib daddr type local jump publish"


def _output_rules(family: Family) -> Iterable[str]:
    if family is IPV6:
        yield "ip6 daddr ::1 meta l4proto { tcp, udp } return"
        yield _LINK_LOCAL
    yield "fib daddr type local jump publish"


def _source_rules(bridges: Iterable[BridgeRules], family: Family) -> Iterable[str]:
    word = family.word
    yield "oifname @internal accept"
    if family is IPV4:
        yield "ip saddr 127.0.0.0/8 oifname @bridges masquerade"
    # A container may reach its own network by the host's address. The response must then take the same way back.
    yield f"{word} saddr . oifname @own ct status dnat masquerade"
    yield f"{word} saddr . oifname @own accept"
    for bridge in bridges:
        if bridge.source and bridge.translated:
            yield f"{word} saddr {bridge.addresses} snat to {quote.address(bridge.source)}"
    yield f"{word} saddr @masqueraded masquerade"


def _intra_bridge_rules() -> Iterable[str]:
    """Of packets between containers of a bridge, which the kernel shows to firewalls with br_netfilter."""
    yield "ct state established,related accept"
    yield "ct status dnat accept"
    yield "iifname @talking accept"
    yield "drop"


def _forward_rules(family: Family) -> Iterable[str]:
    yield "iifname . oifname @same goto within"
    yield "iifname @internal drop"
    yield "oifname @internal drop"
    # Bridges have the MTU 1500 whatever the uplink's is, and many networks drop the ICMP errors that would tell a peer.
    # The kernel takes the lower MTU of both directions, and never raises the segment size.
    for direction in ("iifname", "oifname"):
        yield f"{direction} @bridges tcp flags syn tcp option maxseg size set rt mtu"
    yield "oifname @bridges ct state established,related accept"
    yield "oifname @bridges ct status dnat accept"
    yield "iifname != @bridges oifname @unprotected accept"
    for protocol in ("tcp", "udp", "sctp"):
        yield f"oifname @routed {family.word} daddr . {protocol} dport @{protocol}_open accept"
    yield f"oifname @routed meta l4proto {family.icmp} accept"
    yield "oifname @bridges drop"
    yield "iifname @bridges accept"


def _stranger_rules(outward: Collection[str]) -> Iterable[str]:
    names = [quote.link(name) for name in outward]
    for name in names:  # frames between two ports of a bridge, where the kernel shows these to firewalls
        yield f"iifname {name} oifname {name} accept"
    yield f"iifname {quote.link(WIREGUARD_LINK)} oifname {quote.link(WIREGUARD_LINK)} accept"
    yield "ct status dnat accept"
    yield 'meta iifkind "bridge" ' + (f"iifname != {{ {', '.join(names)} }} " if names else "") + "accept"
    yield 'meta oifkind "bridge" ct state established,related accept'
    yield "drop"


RESOLVER_TABLE = "shoal_dns"


def resolver_table(udp_port: int, tcp_port: int, gateway: str = "") -> str:
    """Inside a container's namespace: 127.0.0.11:53 leads to the embedded DNS server's free ports. So does port 53 of
    `gateway`, also for the packets that the container forwards. Replaces itself."""

    def redirects(*addresses: str) -> list[str]:
        return [
            f"ip daddr {address} {protocol} dport 53 dnat to 127.0.0.11:{port}"
            for address in filter(None, addresses)
            for protocol, port in (("udp", udp_port), ("tcp", tcp_port))
        ]

    chains = [
        render_chain("output", "type nat hook output priority -100; policy accept;", redirects("127.0.0.11", gateway))
    ]
    if gateway:
        chains.append(
            render_chain("prerouting", "type nat hook prerouting priority -100; policy accept;", redirects(gateway))
        )
    return "\n".join((remove_table(RESOLVER_TABLE), f"table ip {RESOLVER_TABLE} {{", *chains, "}"))
