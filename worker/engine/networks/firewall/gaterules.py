"""The rules that make published ports obey the host's firewall, as text. Pure.

DNAT takes a packet past the input hook, where a firewall protects the host's programs. So the first packet of a
connection from another machine goes through the host twice:

1. `select` labels its flow, and `hold` keeps DNAT from it. It passes every input chain of the host with its real
   interface, source and port, like a packet for a listening program.
2. If it survives, `admit` drops it before conntrack stores the flow, and sends a marked copy to the loopback interface.
3. A filter there (`kernel/returnpath.py`) lets the copy arrive on the packet's own interface again. Reverse path
   filtering and forward rules therefore treat it as they treat any forwarded packet.
4. `select` removes the mark, and the other tables' DNAT applies. Conntrack handles all later packets.

The flow has a label and not a mark, because firewalls overwrite the marks of both packets and flows on the way. No rule
here knows what a firewall allows.

The HTTP proxy is a listening program, so no DNAT takes the host's containers past the firewall to it. Instead `relay`
lets the first packet of such a connection arrive on the loopback interface, like one of the host itself. It keeps its
addresses, and the firewall takes the later packets for those of an established flow.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from worker.engine.networks.firewall import quote
from worker.engine.networks.firewall.rules import ANY, ANY6, IPV4, IPV6, Element, Family, remove_table, render_chain

LABEL: Final = 117
"""One of conntrack's 128 label bits. Only flows that are never stored get it."""
ADMIT_PRIORITY: Final = 2**31 - 16
"""After every firewall, and before conntrack stores the flow, which has the highest priority."""
LOOPBACK: Final = 1
"""The index of that interface, in every namespace."""
_COPY: Final = 0xB4000000
_MAY_FRAGMENT: Final = 0x02000000
_INDEX_MASK: Final = 0x01FFFFFF
"""A copy's mark has the index of its interface in these bits."""


class HostPort(NamedTuple):
    """A port of the host that DNAT leads to a container."""

    protocol: str
    address: str
    """`ANY` or `ANY6` for all addresses of that family."""
    number: int

    @property
    def family(self) -> Family:
        return IPV6 if ":" in self.address else IPV4


def table_name(daemon_table: str) -> str:
    return f"{daemon_table}_firewall"


def trial_table_name(daemon_table: str) -> str:
    """See `trial.py`."""
    return f"{daemon_table}_trial"


def mark_of(link_index: int) -> int:
    """The packet mark of the copies that return to this interface."""
    return _COPY | link_index & _INDEX_MASK


def list_elements(
    family: Family, ports: Iterable[HostPort], inside: Iterable[str], nodes: Iterable[str], outside: Mapping[str, int]
) -> frozenset[Element]:
    """The content of a table's sets.

    Args:
        inside: the interfaces of the host's own containers.
        nodes: the addresses of the swarm's nodes.
        outside: the indexes of the interfaces to which a copy can return, by name.
    """
    elements = [("inside", quote.link(name), "") for name in ("lo", *inside)]
    elements += [("nodes", quote.address(address), "") for address in nodes if (":" in address) == (family is IPV6)]
    for name, index in outside.items():
        elements += [("returns", quote.link(name), f"{mark_of(index):#x}"), ("copies", f"{mark_of(index):#x}", "")]
    for port in ports:
        if port.family is not family:
            continue
        if port.address in (ANY, ANY6):
            elements.append(("ports", f"{port.protocol} . {port.number}", ""))
        else:
            elements.append(("address_ports", f"{quote.address(port.address)} . {port.protocol} . {port.number}", ""))
    return frozenset(elements)


def list_relay_elements(bridges: Iterable[str], ports: Collection[int]) -> frozenset[Element]:
    """Further content of a table's sets. `bridges`: those whose containers reach the HTTP proxy's `ports`."""
    return frozenset(("relayed", f"{quote.link(name)} . {port}", "") for name in bridges for port in ports)


def render_table(table: str, family: Family, *, can_return: bool = True) -> str:
    """The table without elements, as one transaction that replaces the old table.

    Args:
        can_return: False if the kernel cannot return a copy. The ports are then closed to other machines, because
            nothing tells which of them the firewall would allow.
    """
    word = family.word
    if can_return:
        decide = ["meta mark @copies meta mark set 0 accept", f"ct label set {LABEL}"]
        chains = list(_render_detour(family))
    else:
        decide, chains = ["drop"], []
    select = (
        f'iifname "lo" meta mark {mark_of(LOOPBACK):#x} meta mark set 0',
        "ct status confirmed accept",
        "ct state != new accept",
        "iifname @inside accept",
        f"{word} saddr @nodes accept",
        "meta l4proto . th dport @ports fib daddr type local goto decide",
        f"{word} daddr . meta l4proto . th dport @address_ports fib daddr type local goto decide",
    )
    return "\n".join(
        (
            remove_table(table, family),
            f"table {word} {table} {{",
            "  set inside { type ifname; }",
            f"  set nodes {{ type {family.address}; }}",
            "  set ports { type inet_proto . inet_service; }",
            f"  set address_ports {{ type {family.address} . inet_proto . inet_service; }}",
            "  set relayed { type ifname . inet_service; }",
            "  set copies { type mark; }",
            "  map returns { type ifname : mark; }",
            render_chain("decide", "", decide),
            # Directly after conntrack, and so before the mangle rules, which may overwrite the mark of a copy.
            render_chain("select", "type filter hook prerouting priority -199; policy accept;", select),
            *chains,
            "}",
        )
    )


def _render_detour(family: Family) -> Iterator[str]:
    word = family.word
    # The first NAT rule that matches is the only one that applies, and this one changes nothing.
    hold = [f"ct label {LABEL} dnat to {word} daddr"]
    yield render_chain("hold", "type nat hook prerouting priority -102; policy accept;", hold)
    yield render_chain("copy", "", _copy_rules(family))
    # A stored or redirected flow has the label only if another program's NAT rule came before `hold`.
    admit = ["ct status confirmed,dnat accept", f"ct label {LABEL} goto copy"]
    yield render_chain("admit", f"type filter hook input priority {ADMIT_PRIORITY}; policy accept;", admit)
    # In the input hook, so the packet has passed reverse path filtering on its bridge, and is for no published port.
    copy = f'meta mark set {mark_of(LOOPBACK):#x} dup to {"127.0.0.1" if family is IPV4 else "::1"} device "lo"'
    relay = ["ct status dnat accept", f"ct state new iifname . tcp dport @relayed {copy} drop"]
    yield render_chain("relay", "type filter hook input priority -450; policy accept;", relay)


def render_fragment_table(table: str) -> str:
    """The table of the netdev family, as one transaction that replaces the old table.

    The kernel sets "don't fragment" on each copy. A large datagram would then not fit into an overlay network. Recent
    kernels ignore a change of that flag in all hooks but ingress. So the copy of a packet that lacked the flag has a
    mark that no return filter matches. It arrives on the loopback interface, and is sent there again without the flag.
    """
    is_flagged = f"meta mark & {~_INDEX_MASK & 0xFFFFFFFF:#x} == {_COPY | _MAY_FRAGMENT:#x}"
    clear = "ip frag-off set ip frag-off & 0xbfff"  # a large copy arrives in fragments, which keep their offsets
    restore = f'{is_flagged} {clear} meta mark set meta mark ^ {_MAY_FRAGMENT:#x} fwd to "lo"'
    return "\n".join(
        (
            f"add table netdev {table}",
            f"delete table netdev {table}",
            f"table netdev {table} {{",
            render_chain("restore", 'type filter hook ingress device "lo" priority -450; policy accept;', [restore]),
            "}",
        )
    )


def _copy_rules(family: Family) -> Iterator[str]:
    """A packet from an interface that the daemon has not seen yet has no way back, and is only dropped."""
    mark = "meta mark set iifname map @returns"
    if family is IPV4:
        flag = f"meta mark set meta mark | {_MAY_FRAGMENT:#x}"
        yield f'ip frag-off & 0x4000 == 0 {mark} {flag} dup to 127.0.0.1 device "lo" drop'
    yield f'{mark} dup to {"127.0.0.1" if family is IPV4 else "::1"} device "lo" drop'
    yield "drop"


def families_of(ports: Collection[HostPort], *, relays_ipv6: bool) -> list[Family]:
    """A table for IPv6 turns on conntrack for that family, so it exists only while a port needs it."""
    return [IPV4, IPV6] if relays_ipv6 or any(port.family is IPV6 for port in ports) else [IPV4]
