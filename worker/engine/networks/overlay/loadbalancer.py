"""The nftables rules for load balancing, as text: VIPs in a container's namespace, and published ports on the host and
in the ingress sandbox of the routing mesh. Pure.

Each service has its own chain, which a verdict map selects. So a change of one service's backends is one small
transaction, however many services exist. Source addresses stay, except in the ingress sandbox: answers must come back
to the ingress sandbox. Connections to a VIP or port without a backend are refused at once.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from ipaddress import ip_address

from worker.engine.networks.firewall import quote

TABLE = "shoal_lb"
INGRESS_SANDBOX = "shoal_gate"

Backends = Mapping[str, Sequence[str]]
"""Addresses of the serving tasks by VIP."""
Target = tuple[str, int]
"""(address, port)"""
Entrance = tuple[str, int] | tuple[str, int, str]
"""(protocol, port), and the IPv4 address of the host if the port answers on this address alone."""
Publications = Mapping[Entrance, Sequence[Target]]
"""Targets by entrance. Connections to an entrance without targets are refused."""


def _spread(targets: Sequence[str]) -> str:
    """A rule that sends each new connection to a random target."""
    if len(targets) == 1:
        return f"dnat to {quote.address(targets[0])}"
    elements = ", ".join(f"{number} : {quote.address(target)}" for number, target in enumerate(targets))
    return f"dnat to numgen random mod {len(targets)} map {{ {elements} }}"


def _spread_ports(targets: Sequence[Target]) -> str:
    if len(targets) == 1:
        return f"dnat to {quote.address(targets[0][0])}:{targets[0][1]}"
    elements = ", ".join(
        f"{number} : {quote.address(address)} . {port}" for number, (address, port) in enumerate(targets)
    )
    return f"dnat ip to numgen random mod {len(targets)} map {{ {elements} }}"


def chain_of(vip: str) -> str:
    return f"v{ip_address(vip).packed.hex()}"


def family(vip: str) -> str:
    """The family of the table for a VIP."""
    return "ip6" if ":" in vip else "ip"


def whole_client(backends: Backends, *, ipv6: bool = False) -> str:
    """Commands that replace the tables of a container's namespace in one transaction. Without `ipv6`, the IPv6 table
    stays as it is."""
    return "\n".join(line for word in (("ip", "ip6") if ipv6 else ("ip",)) for line in _client_table(word, backends))


def _client_table(word: str, all_backends: Backends) -> Iterable[str]:
    backends = {vip: targets for vip, targets in all_backends.items() if family(vip) == word}
    jumps = ", ".join(f"{vip} : jump {chain_of(vip)}" for vip, targets in backends.items() if targets)
    dead = ", ".join(quote.address(vip) for vip, targets in backends.items() if not targets)
    kind, unreachable = ("ipv6_addr", "icmpv6") if word == "ip6" else ("ipv4_addr", "icmp")
    return (
        f"add table {word} {TABLE}",
        f"delete table {word} {TABLE}",
        f"table {word} {TABLE} {{",
        *(f"  chain {chain_of(vip)} {{ {_spread(targets)}; }}" for vip, targets in backends.items() if targets),
        f"  map vips {{ type {kind} : verdict; {_elements(jumps)} }}",
        f"  set dead {{ type {kind}; {_elements(dead)} }}",
        f"  chain output {{ type nat hook output priority -90; policy accept; {word} daddr vmap @vips; }}",
        "  chain refuse { type filter hook output priority 0; policy accept;",
        f"    {word} daddr @dead meta l4proto tcp reject with tcp reset",
        f"    {word} daddr @dead reject with {unreachable} type port-unreachable",
        "  }",
        "}",
    )


def _elements(text: str) -> str:
    return f"elements = {{ {text} }};" if text else ""


def change_client(before: Backends, after: Backends) -> str:
    """Commands for the differences between two states of a container's table."""
    lines: list[str] = []
    for vip, targets in after.items():
        had = before.get(vip)
        if had is not None and list(had) == list(targets):
            continue
        if had is not None:
            lines += _take_out(vip, had)
        if targets:
            chain = chain_of(vip)
            lines.append(f"add chain {family(vip)} {TABLE} {chain}")
            lines.append(f"add rule {family(vip)} {TABLE} {chain} {_spread(targets)}")
            lines.append(f"add element {family(vip)} {TABLE} vips {{ {vip} : jump {chain} }}")
        else:
            lines.append(f"add element {family(vip)} {TABLE} dead {{ {quote.address(vip)} }}")
    for vip, had in before.items():
        if vip not in after:
            lines += _take_out(vip, had)
    return "\n".join(lines)


def _take_out(vip: str, had: Sequence[str]) -> list[str]:
    table = f"{family(vip)} {TABLE}"
    if not had:
        return [f"delete element {table} dead {{ {vip} }}"]
    chain = chain_of(vip)
    return [f"delete element {table} vips {{ {vip} }}", f"flush chain {table} {chain}", f"delete chain {table} {chain}"]


def whole_mesh(table: str, publications: Publications) -> str:
    """Commands that replace the host's table of the routing mesh in one transaction.

    This table has priority over the table with the containers' own published ports. The two are separate, so each can
    be restored alone.
    """
    return "\n".join(
        (
            f"add table ip {table}",
            f"delete table ip {table}",
            f"table ip {table} {{",
            *_publication_parts(publications),
            *_placed_parts(publications),
            "  chain publish {",
            "    ip daddr . tcp dport vmap @at_tcp",
            "    ip daddr . udp dport vmap @at_udp",
            "    tcp dport vmap @by_tcp",
            "    udp dport vmap @by_udp",
            "  }",
            "  chain prerouting { type nat hook prerouting priority -101; policy accept;",
            "    ip daddr 127.0.0.0/8 return",
            "    fib daddr type local jump publish",
            "  }",
            "  chain output { type nat hook output priority -101; policy accept; fib daddr type local jump publish; }",
            "  chain input { type filter hook input priority -1; policy accept;",
            "    tcp dport @refused_tcp ct state new reject with tcp reset",
            "    udp dport @refused_udp reject with icmp type port-unreachable",
            "    ip daddr . tcp dport @refused_at_tcp ct state new reject with tcp reset",
            "    ip daddr . udp dport @refused_at_udp reject with icmp type port-unreachable",
            "  }",
            "}",
        )
    )


def whole_ingress_sandbox(publications: Publications, outward: str) -> str:
    """The table of the ingress sandbox's namespace: from the host's side to the backends, by the ingress network
    `outward`."""
    return "\n".join(
        (
            f"add table ip {INGRESS_SANDBOX}",
            f"delete table ip {INGRESS_SANDBOX}",
            f"table ip {INGRESS_SANDBOX} {{",
            *_publication_parts(publications),
            "  chain prerouting { type nat hook prerouting priority -100; policy accept;",
            f'    iifname != "{outward}" tcp dport vmap @by_tcp',
            f'    iifname != "{outward}" udp dport vmap @by_udp',
            "  }",
            "  chain postrouting { type nat hook postrouting priority 100; policy accept;",
            f'    oifname "{outward}" ct status dnat masquerade',
            "  }",
            "  chain input { type filter hook input priority -1; policy accept;",
            "    tcp dport @refused_tcp ct state new reject with tcp reset",
            "    udp dport @refused_udp reject with icmp type port-unreachable",
            "  }",
            "}",
        )
    )


def change_publications(table: str, before: Publications, after: Publications) -> str:
    """Commands for the differences between two states of the host's or the ingress sandbox's table."""
    lines: list[str] = []
    for key, targets in after.items():
        had = before.get(key)
        if had is not None and list(had) == list(targets):
            continue
        if had and targets:
            lines += [f"flush chain ip {table} {_to(key)}", _publication_rule(table, key, targets)]
            continue
        if had is not None:
            lines += _unpublish(table, key, had)
        lines += _publish(table, key, targets)
    for key, had in before.items():
        if key not in after:
            lines += _unpublish(table, key, had)
    return "\n".join(lines)


def _to(key: Entrance) -> str:
    """The chain of a published port."""
    return f"to_{key[0]}{key[1]}" if len(key) == 2 else f"to_{key[0]}{key[1]}_{ip_address(key[2]).packed.hex()}"


def _element(key: Entrance) -> str:
    """In the maps and sets below."""
    return str(key[1]) if len(key) == 2 else f"{key[2]} . {key[1]}"


def _served(key: Entrance) -> str:
    """The map of ports with targets."""
    return f"by_{key[0]}" if len(key) == 2 else f"at_{key[0]}"


def _refused(key: Entrance) -> str:
    """The set of ports without targets."""
    return f"refused_{key[0]}" if len(key) == 2 else f"refused_at_{key[0]}"


def _publication_rule(table: str, key: Entrance, targets: Sequence[Target]) -> str:
    return f"add rule ip {table} {_to(key)} meta l4proto {key[0]} {_spread_ports(targets)}"


def _publish(table: str, key: Entrance, targets: Sequence[Target]) -> list[str]:
    if not targets:
        return [f"add element ip {table} {_refused(key)} {{ {_element(key)} }}"]
    return [
        f"add chain ip {table} {_to(key)}",
        _publication_rule(table, key, targets),
        f"add element ip {table} {_served(key)} {{ {_element(key)} : jump {_to(key)} }}",
    ]


def _unpublish(table: str, key: Entrance, had: Sequence[Target]) -> list[str]:
    if not had:
        return [f"delete element ip {table} {_refused(key)} {{ {_element(key)} }}"]
    return [
        f"delete element ip {table} {_served(key)} {{ {_element(key)} }}",
        f"flush chain ip {table} {_to(key)}",
        f"delete chain ip {table} {_to(key)}",
    ]


def _publication_parts(publications: Publications) -> Iterable[str]:
    """The chains of all ports, and the maps and sets of ports that answer on all addresses."""
    for key, targets in publications.items():
        if targets:
            yield f"  chain {_to(key)} {{ meta l4proto {key[0]} {_spread_ports(targets)}; }}"
    everywhere: Publications = {key: targets for key, targets in publications.items() if len(key) == 2}
    yield from _selections(everywhere, "by", "refused", "inet_service")


def _placed_parts(publications: Publications) -> Iterable[str]:
    """The maps and sets of ports that answer on a single address."""
    placed: Publications = {key: targets for key, targets in publications.items() if len(key) == 3}
    return _selections(placed, "at", "refused_at", "ipv4_addr . inet_service")


def _selections(publications: Publications, served: str, refused: str, kind: str) -> Iterable[str]:
    for protocol in ("tcp", "udp"):
        mine = {key: targets for key, targets in publications.items() if key[0] == protocol}
        jumps = ", ".join(f"{_element(key)} : jump {_to(key)}" for key, targets in mine.items() if targets)
        closed = ", ".join(_element(key) for key, targets in mine.items() if not targets)
        yield f"  map {served}_{protocol} {{ type {kind} : verdict; {_elements(jumps)} }}"
        yield f"  set {refused}_{protocol} {{ type {kind}; {_elements(closed)} }}"


def tokens(listing: str) -> list[str]:
    """A normalized listing of a table: two listings of equal tables give the same result, whatever the order of
    elements."""
    return sorted(listing.replace(",", " ").split())
