"""The nftables tables for load balancing: VIPs in a container's namespace, and published ports on the host and in the
ingress sandbox of the routing mesh. Pure.

A table has the same rules for any number of services. Services and their backends are elements of maps, so a change is
a few added or deleted elements (`diff_elements`).

The backends of a service fill the slots 0 to n - 1. A rule can draw a random number only below a constant, so there is
a chain for each power of two, and a verdict map jumps to the smallest chain that covers n. The chain draws again when
it hits an empty slot.

Source addresses stay, except in the ingress sandbox: responses must come back to it. Connections to a VIP or port
without a backend are refused at once.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from worker.engine.networks.kernel.nftelements import (
    Element,
    Field,
    address_field,
    integer_field,
    port_field,
    protocol_field,
)

TABLE = "shoal_lb"
INGRESS_SANDBOX = "shoal_gate"
DRAWS = 7
"""Then a slot of the lower half is taken. So a backend gets at most 1 % more or less than its share."""
SLOTS_MIN = 4

Backends = Mapping[str, Sequence[str]]
"""Addresses of the serving tasks by VIP."""
Target = tuple[str, int]
"""(address, port)"""
Entrance = tuple[str, int] | tuple[str, int, str]
"""(protocol, port), and the IPv4 address of the host if the port answers on this address alone."""
Publications = Mapping[Entrance, Sequence[Target]]
"""Targets by entrance. Connections to an entrance without targets are refused."""


class _Lookup(NamedTuple):
    """How a table finds the service of a packet, and what it changes."""

    family: str
    name: str
    key: str
    target: str

    @property
    def backends(self) -> str:
        return f"{self.name}_backends"

    @property
    def refused(self) -> str:
        return f"{self.name}_refused"

    def chain_name(self, slots: int) -> str:
        return f"{self.name}_{slots}"


_VIPS = {family: _Lookup(family, "vips", f"{family} daddr", f"{family} daddr") for family in ("ip", "ip6")}
_PORTS = _Lookup("ip", "ports", "meta l4proto . th dport", "ip daddr . th dport")
_ADDRESS_PORTS = _Lookup("ip", "address_ports", "ip daddr . meta l4proto . th dport", "ip daddr . th dport")


def slots_for(backends: Iterable[Sequence[object]]) -> int:
    """The largest chain that a table needs. A table with smaller chains must be replaced."""
    return max(SLOTS_MIN, _power_of_two(max(map(len, backends), default=1)))


def _power_of_two(count: int) -> int:
    return 1 << (count - 1).bit_length()


def keep_slot_order[T](before: Sequence[T], after: Sequence[T]) -> tuple[T, ...]:
    """`after` in the order that leaves most backends in their slots."""
    wanted = dict.fromkeys(after)
    prefix = before[: len(wanted)]
    placed = set(prefix)
    others = (backend for backend in wanted if backend not in placed)
    return (*[backend if backend in wanted else next(others) for backend in prefix], *others)


def diff_elements(before: Backends | Publications, after: Backends | Publications) -> tuple[set[Element], set[Element]]:
    """The elements to delete and to add. Raises Internal for an invalid address."""
    old, new = set(_iter_elements(before, after)), set(_iter_elements(after, before))
    return old - new, new - old


def _iter_elements(
    services: Backends | Publications, other: Backends | Publications | None = None
) -> Iterator[Element]:
    """Without the backends that have the same slot in `other`."""
    same: Mapping[object, Sequence[object]] = dict(other.items()) if other else {}
    for service, targets in services.items():
        lookup, key = _key_fields(service)
        if not targets:
            yield Element(lookup.family, lookup.refused, key)
            continue
        yield Element(lookup.family, lookup.name, key, chain=lookup.chain_name(_power_of_two(len(targets))))
        theirs = same.get(service, ())
        backends: Sequence[str | Target] = targets
        for slot, target in enumerate(backends):
            if slot >= len(theirs) or theirs[slot] != target:
                yield Element(lookup.family, lookup.backends, (*key, integer_field(slot)), _value_fields(target))


def _value_fields(target: str | Target) -> tuple[Field, ...]:
    return (address_field(target),) if isinstance(target, str) else (address_field(target[0]), port_field(target[1]))


def _key_fields(service: str | Entrance) -> tuple[_Lookup, tuple[Field, ...]]:
    if isinstance(service, str):
        return _VIPS["ip6" if ":" in service else "ip"], (address_field(service),)
    key = protocol_field(service[0]), port_field(service[1])
    return (_PORTS, key) if len(service) == 2 else (_ADDRESS_PORTS, (address_field(service[2]), *key))


def whole_client(backends: Backends, slots: int = 0, *, ipv6: bool = False) -> str:
    """Commands that replace the tables of a container's namespace in one transaction. Without `ipv6`, the IPv6 table
    stays as it is. `slots`: for more backends than there are now."""
    tables = []
    for family in ("ip", "ip6")[: 1 + ipv6]:
        unreachable = "icmpv6" if family == "ip6" else "icmp"
        hooks = (
            f"chain output {{ type nat hook output priority -90; policy accept; {family} daddr vmap @vips; }}",
            "chain refuse { type filter hook output priority 0; policy accept;",
            f"  {family} daddr @vips_refused meta l4proto tcp reject with tcp reset",
            f"  {family} daddr @vips_refused reject with {unreachable} type port-unreachable",
            "}",
        )
        tables.append(_render_table(TABLE, [_VIPS[family]], backends, slots, hooks))
    return "\n".join(tables)


def whole_mesh(table: str, publications: Publications, slots: int = 0) -> str:
    """Commands that replace the host's table of the routing mesh in one transaction.

    This table has priority over the table with the containers' own published ports. The two are separate, so each can
    be restored alone.
    """
    lookups = (_ADDRESS_PORTS, _PORTS)
    hooks = (
        "chain publish {",
        *(f"  {lookup.key} vmap @{lookup.name}" for lookup in lookups),
        "}",
        "chain prerouting { type nat hook prerouting priority -101; policy accept;",
        "  ip daddr 127.0.0.0/8 return",
        "  fib daddr type local jump publish",
        "}",
        "chain output { type nat hook output priority -101; policy accept; fib daddr type local jump publish; }",
        *_render_reject_chain(lookups),
        *_render_local_reject_chain(lookups),
    )
    return _render_table(table, lookups, publications, slots, hooks)


def whole_ingress_sandbox(publications: Publications, outward: str, slots: int = 0) -> str:
    """The table of the ingress sandbox's namespace: from the host's side to the backends, by the ingress network
    `outward`."""
    hooks = (
        "chain prerouting { type nat hook prerouting priority -100; policy accept;",
        f'  iifname != "{outward}" {_PORTS.key} vmap @{_PORTS.name}',
        "}",
        "chain postrouting { type nat hook postrouting priority 100; policy accept;",
        f'  oifname "{outward}" ct status dnat masquerade',
        "}",
        *_render_reject_chain([_PORTS]),
    )
    return _render_table(INGRESS_SANDBOX, [_PORTS], publications, slots, hooks)


def _render_reject_chain(lookups: Iterable[_Lookup]) -> Iterator[str]:
    yield "chain input { type filter hook input priority -1; policy accept;"
    for lookup in lookups:
        yield f"  {lookup.key} @{lookup.refused} meta l4proto tcp ct state new reject with tcp reset"
        yield f"  {lookup.key} @{lookup.refused} meta l4proto udp reject with icmp type port-unreachable"
    yield "}"


def _render_local_reject_chain(lookups: Iterable[_Lookup]) -> Iterator[str]:
    """Refuse the host's own TCP connections before the kernel stores their flows.

    In the input hook, such a flow is already stored, without NAT. A later connection from the same client port would
    continue that flow, and miss the next task. UDP flows are deleted instead (`conntrack.forget_udp`).
    """
    yield "chain refuse { type filter hook output priority -1; policy accept;"
    for lookup in lookups:
        yield (
            f"  meta l4proto tcp ct state new {lookup.key} @{lookup.refused} fib daddr type local reject with tcp reset"
        )
    yield "}"


def _render_table(
    name: str, lookups: Sequence[_Lookup], services: Backends | Publications, slots: int, hooks: Iterable[str]
) -> str:
    family, slots = lookups[0].family, max(slots, slots_for(services.values()))
    lines = [f"add table {family} {name}", f"delete table {family} {name}", f"table {family} {name} {{"]
    for lookup in lookups:
        lines += (f"  {line}" for line in _maps_and_chains(lookup, slots))
    lines += [*(f"  {line}" for line in hooks), "}"]
    by_set: dict[str, list[str]] = {}
    for element in _iter_elements(services):
        if element.family == family:
            by_set.setdefault(element.set_name, []).append(element.text)
    # In several commands, so that `nftsplit` can apply a large table in parts. Backends come before their services.
    for set_name, texts in sorted(by_set.items(), reverse=True):
        for at in range(0, len(texts), 500):
            lines.append(f"add element {family} {name} {set_name} {{ {', '.join(texts[at : at + 500])} }}")
    return "\n".join(lines)


def _maps_and_chains(lookup: _Lookup, slots: int) -> Iterator[str]:
    yield f"map {lookup.backends} {{ typeof {lookup.key} . numgen random mod 1 : {lookup.target}; }}"
    yield f"map {lookup.name} {{ typeof {lookup.key} : verdict; }}"
    yield f"set {lookup.refused} {{ typeof {lookup.key}; }}"
    for size in (1 << power for power in range(slots.bit_length())):
        # The last draw is for a packet that entered the chain just before its service lost backends.
        draws = [*[size] * DRAWS, size // 2, 1] if size > 2 else range(size, 0, -1)
        yield f"chain {lookup.chain_name(size)} {{"
        for limit in draws:
            yield f"  dnat {lookup.family} to {lookup.key} . numgen random mod {limit} map @{lookup.backends}"
        yield "}"
