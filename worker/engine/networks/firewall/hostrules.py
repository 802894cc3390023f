"""The firewall rules for containers in the host's namespace.

The check compares the kernel's rules with the expected rules, one by one. The kernel lists rules in other words than we
write. So the expected listing of the chains is made in a separate namespace, once.
"""

import asyncio
import logging
import re
import socket
import time
from collections.abc import Callable, Sequence
from ipaddress import ip_address

import msgspec

from api.errors import Internal
from base.offload import Pool
from worker.engine.networks.firewall import foreignrules, rules
from worker.engine.networks.firewall.foreign import Firewalls, outward_bridges
from worker.engine.networks.firewall.gate import CONTAINERS, Gate
from worker.engine.networks.firewall.gaterules import HostPort
from worker.engine.networks.firewall.report import FirewallReport
from worker.engine.networks.firewall.rules import IPV4, IPV6, Element, Family
from worker.engine.networks.firewall.watch import Change
from worker.engine.networks.kernel import conntrack, links6, sysctls
from worker.engine.networks.kernel.forwarding import SWITCHES, Forwarding
from worker.engine.networks.kernel.nft import Context, Nft, apply_here
from worker.engine.networks.model import ISOLATED, OPTION_MODE6, NetworkRecord, PublishedPort
from worker.engine.syscalls import netns

log = logging.getLogger(__name__)

LOOK_AGAIN_S = 0.1
NAMED_MAX = 5
"""Differences that a log message lists."""

_THEIRS = {chain.table for chain in foreignrules.FOREIGN_CHAINS}
_HEAD = re.compile(r"^\t(?:chain|map|set) (\S+) \{\n", re.MULTILINE)


class Written(msgspec.Struct, frozen=True):
    """What a table of ours has, apart from published ports."""

    chains: str
    members: frozenset[Element]


class HostRules:
    """One per daemon."""

    def __init__(
        self,
        table: str,
        wanted: Callable[[], tuple[Sequence[NetworkRecord], Sequence[PublishedPort]]],
        forwarding: Forwarding,
        *,
        open_router: bool,
        bypass_firewall: bool,
    ) -> None:
        """
        Args:
            wanted: returns the present networks with a bridge, and all published ports.
            open_router: packets between other networks may pass, also where this daemon turned forwarding on.
            bypass_firewall: published ports do not obey the host's firewall.
        """
        self.table = table
        self._wanted = wanted
        self._forwarding = forwarding
        self._open_router = open_router
        self._nft = Nft()
        self._pool = Pool("rules", 1)
        self._firewalls = Firewalls(foreignrules.own_chain_name(table), self._nft, self._pool)
        self.gate = Gate(table, self._nft, self._pool, self._firewalls.call_user_chains, is_enabled=not bypass_firewall)
        self.report = FirewallReport(self.gate, self._nft)
        self._families: tuple[Family, ...] = (IPV4,)
        """Families with a table. A new daemon finds a table for IPv6 by its records and notes: only a daemon with a
        record of an IPv6 network has written such a table."""
        self._written: dict[Family, Written] | None = None
        """None if the tables are to be replaced."""
        self._writing = asyncio.Lock()
        self._ports: set[PublishedPort] = set()
        """The ports last written."""
        self._outward: dict[Family, list[str]] = {}
        """Families in which packets between other networks are dropped; see `rules.render_chains`."""
        self._outward_bridges: list[str] | None = None
        """The bridges of `_outward`, as of the last check."""
        self._listings: dict[Family, tuple[str, dict[str, str]]] = {}
        """The text of the chains, and the kernel's listing of these chains."""
        self._settings: dict[str, str] = {}
        """The kernel settings that the written rules rely on, by path below /proc/sys/net."""
        self.restored_s: dict[str, float] = {}
        """When each setting was last restored, on the monotonic clock, by its name for sysctl."""

    async def close(self) -> None:
        """The rules stay."""
        await self._nft.close()
        self._pool.close()

    async def write(self, *, without: Sequence[PublishedPort] = ()) -> None:
        """Bring the rules to the present networks, then let the host forward packets."""
        async with self._writing:
            await self._sync_rules(await self._to_drop(), without)
            await self._firewalls.allow_networks(self._wanted()[0])
            outward = await self._to_drop()
            if outward != self._outward:
                await self._sync_rules(outward, without)

    async def set_relayed_links(self, links: Sequence[str]) -> None:
        """Packets to these links pass other programs' firewalls too. Their owner's table filters them."""
        if links != self._firewalls.links:
            self._firewalls.links = links
            async with self._writing:
                if self._written is not None:  # otherwise the first `write` follows
                    await self._firewalls.allow_networks(self._wanted()[0])

    async def _rewrite_tables(self, *, without: Sequence[PublishedPort] = ()) -> None:
        """Replace our tables, because another program has changed them."""
        async with self._writing:
            self._written = None
        await self.write(without=without)

    async def _sync_rules(self, outward: dict[Family, list[str]], without: Sequence[PublishedPort]) -> None:
        """Add and delete elements if the chains can stay, else replace all rules in one transaction."""
        await self.gate.set_networks(self._wanted()[0])
        networks = self._wanted()[0]
        needed = _needed_families(networks)
        wanted: dict[Family, Written] = {}
        for family, bridges in ((IPV4, rules.ipv4_bridge_rules), (IPV6, rules.ipv6_bridge_rules)):
            if family in needed or family in outward:
                ours = bridges(networks)
                chains = rules.render_chains(self.table, ours, family, outward.get(family))
                wanted[family] = Written(chains, rules.bridge_set_elements(ours, family))
        if (
            self._written is None
            or _chains_by_family(wanted) != _chains_by_family(self._written)
            or not await self._adjust_set_members(wanted)
        ):
            await self._replace_tables(wanted, without)
        self._written = wanted
        self._outward = outward
        await self._pool.run(self._forwarding.turn_on, [family.word for family in needed])
        self._settings = _required_sysctls(networks, needed)

    async def _adjust_set_members(self, wanted: dict[Family, Written]) -> bool:
        """Returns whether the sets have the wanted members now. Another program may have flushed them."""
        commands = []
        for family, written in wanted.items():
            before = self._written[family].members if self._written else frozenset()
            commands.append(rules.delete(self.table, family, before - written.members))
            commands.append(rules.add(self.table, family, written.members - before))
        return await self._try_to_run("\n".join(filter(None, commands)))

    async def _try_to_run(self, commands: str) -> bool:
        try:
            await self._nft.run(commands)
        except Internal as error:
            log.warning(
                "the firewall rules have changed unexpectedly; rewriting them table=%s error=%s", self.table, error
            )
            return False
        return True

    async def _replace_tables(self, wanted: dict[Family, Written], without: Sequence[PublishedPort]) -> None:
        # Whatever has removed these tables may have removed the gate's too, and that must be back first.
        await self.gate.add_ports(CONTAINERS, _host_ports(self._wanted()[1]))
        await self.gate.check()
        published = self._wanted()[1]  # at the last moment: a port that is published meanwhile must not get lost
        ports = [port for port in published if port not in without and rules.family_of(port) in wanted]
        texts = [rules.remove_table(self.table, family) for family in self._families if family not in wanted]
        for family, written in wanted.items():
            texts += [written.chains, rules.add(self.table, family, written.members)]
        await self._nft.run("\n".join(filter(None, (*texts, rules.publish(self.table, ports)))))
        self._families = tuple(wanted)
        self._ports = set(ports)
        try:
            await self._pool.run(_forget_untranslated, self._wanted()[0], ports)
        except OSError as error:  # the rules are in place, and such flows end once their clients pause
            log.warning("failed to delete the flows that began without NAT error=%s", error)

    async def _to_drop(self, *, look: bool = False) -> dict[Family, list[str]]:
        """What `_outward` has to be. Where another firewall decides on all packets, its users' rules count.

        Args:
            look: list the host's bridges again, which takes long with many links.
        """
        needed = [family.word for family in _needed_families(self._wanted()[0])]
        ours = await self._pool.run(self._forwarding.families_enabled_by_us, needed)
        if IPV6.word in ours and IPV6 not in self._families:
            self._families += (IPV6,)
        closed = [family for family in (IPV4, IPV6) if family.word in ours - self._firewalls.deciding]
        if self._open_router or not closed:
            return {}
        if look or self._outward_bridges is None:
            self._outward_bridges = await self._pool.run(outward_bridges)
        return dict.fromkeys(closed, self._outward_bridges)

    async def publish(self, ports: Sequence[PublishedPort]) -> None:
        """Lead these ports to their containers. `wanted` contains them already."""
        await self.gate.add_ports(CONTAINERS, _host_ports(ports))
        await self._change_elements(rules.publish(self.table, ports))
        self._ports.update(ports)

    async def unpublish(self, ports: Sequence[PublishedPort]) -> None:
        """Idempotent."""
        await self._change_elements(rules.unpublish(self.table, ports), without=ports)
        self._ports.difference_update(ports)
        await self.gate.remove_ports(CONTAINERS, _host_ports(ports))

    async def _change_elements(self, commands: str, *, without: Sequence[PublishedPort] = ()) -> None:
        """Add or delete elements. If another program has flushed the table (restart of a firewall service), write the
        whole table."""
        if not await self._try_to_run(commands):
            await self._rewrite_tables(without=without)

    def needs_check_after(self, change: Change) -> bool:
        """Whether a change calls for a check at once. The regular check finds additions to our own tables."""
        if change.table.startswith("shoal_"):
            return change.deleted
        return change.table in _THEIRS or change.is_chain

    @property
    def needs_polling(self) -> bool:
        """Whether this host has a firewall that reports no changes."""
        return self._firewalls.has_legacy_tables

    def has_legacy_changed(self) -> bool:
        """Whether a firewall that reports no changes has changed."""
        return self._firewalls.has_legacy_changed()

    # --- others' hands ----------------------------------------------------------------------------------------

    async def restore_settings(self) -> str:
        """Restore the kernel settings that other programs have reset. Returns their names. Raises Internal, OSError."""
        reset = await self._pool.run(sysctls.find_differing, self._settings)
        if not reset:
            return ""
        await self.write()  # it turns forwarding on, after the rules that keep the host from becoming a router
        left = await self._pool.run(
            sysctls.find_differing, self._settings
        )  # the host's forwarding includes each link's
        for path, value in left.items():
            await self._pool.run(sysctls.write_sysctl, path, value)
        names = [f"net.{path.replace('/', '.')}" for path in reset if path in left or path in SWITCHES.values()]
        self.restored_s |= dict.fromkeys(names, time.monotonic())
        return ", ".join(names)

    async def check(self) -> str:
        """Repair rules that other programs have changed. Returns a list of the changes, empty without any.

        Only a difference that is seen twice counts: the first look may fall into a change of our own.
        """
        wrong = await self._find_differences()
        if wrong:
            await asyncio.sleep(LOOK_AGAIN_S)
            wrong &= await self._find_differences()
        if not wrong:
            await self._firewalls.allow_networks(self._wanted()[0])
            if await self._to_drop(look=True) != self._outward:
                await self.write()
            return ""
        names = sorted(name for name, _, _ in wrong)
        text = ", ".join(names[:NAMED_MAX]) + (" ..." if len(names) > NAMED_MAX else "")
        log.warning("another program changed the firewall rules; rewriting them table=%s what='%s'", self.table, text)
        await self._rewrite_tables()
        return text

    async def _find_differences(self) -> set[tuple[str, str, str]]:
        """Differences between our tables and the expected rules: (name, found, expected)."""
        differences: set[tuple[str, str, str]] = set()
        for family, written in list((self._written or {}).items()):
            if family not in self._listings or self._listings[family][0] != written.chains:
                listed = await self._pool.run(_kernel_listing_of, written.chains, family, self.table)
                self._listings[family] = written.chains, _parse_listing(listed)[0]
            try:
                now = await self._nft.run(f"list table {family.word} {self.table}")
            except Internal:
                now = ""
            parts, elements = _parse_listing(now)
            right = self._listings[family][1]
            for name in right.keys() | parts.keys():
                if right.get(name) != parts.get(name):
                    differences.add((f"{family.word} {name}", parts.get(name, ""), right.get(name, "")))
            ports = {rules.port_element(port) for port in self._ports if rules.family_of(port) is family}
            wanted = {(name, f"{key} : {target}" if target else key) for name, key, target in ports | written.members}
            odd = set(map(_normalize_element, elements - wanted)) ^ set(map(_normalize_element, wanted - elements))
            differences |= {(f"{family.word} {name} {text}", "", "") for name, text in odd}
        return differences


def _forget_untranslated(networks: Sequence[NetworkRecord], ports: Sequence[PublishedPort]) -> None:
    """A flow that began while the tables were missing never gets NAT, and each retry renews it. Blocking."""
    for family, number in ((IPV4, socket.AF_INET), (IPV6, socket.AF_INET6)):
        udp = {port.host_port for port in ports if port.protocol == "udp" and rules.family_of(port) is family}
        if udp:
            conntrack.forget_udp(udp, number, untranslated=True)
    bridges = [*rules.ipv4_bridge_rules(networks), *rules.ipv6_bridge_rules(networks)]
    conntrack.forget_unmasqueraded([bridge.subnet for bridge in bridges if bridge.translated])


def _host_ports(ports: Sequence[PublishedPort]) -> list[HostPort]:
    return [HostPort(port.protocol, port.host_ip, port.host_port) for port in ports if not port.direct]


def _chains_by_family(written: dict[Family, Written]) -> dict[Family, str]:
    return {family: table.chains for family, table in written.items()}


def _needed_families(networks: Sequence[NetworkRecord]) -> list[Family]:
    """The families in which containers need rules and forwarding."""
    if not networks:
        return []
    has_ipv6 = any(record.ipv6 for record in networks) and links6.is_ipv6_usable()
    return [IPV4, IPV6] if has_ipv6 else [IPV4]


def _required_sysctls(networks: Sequence[NetworkRecord], families: Sequence[Family]) -> dict[str, str]:
    paths = [SWITCHES[family.word] for family in families]
    for record in networks:
        paths.append(f"ipv4/conf/{record.bridge}/forwarding")
        paths.append(f"ipv4/conf/{record.bridge}/route_localnet")  # for ports that are published on 127.0.0.1
        if not record.icc:  # otherwise the rules do not see packets between its containers
            paths.append("bridge/bridge-nf-call-iptables")
            if record.ipv6 and record.get_option(OPTION_MODE6, "") != ISOLATED:
                paths.append("bridge/bridge-nf-call-ip6tables")
    return dict.fromkeys(paths, "1")


def _kernel_listing_of(text: str, family: Family, table: str) -> str:
    """How the kernel shows a table."""

    def work() -> str:
        apply_here(text)
        with Context() as context:
            return context.run(f"list table {family.word} {table}")

    return netns.run_in_new_namespace(work)


def _parse_listing(listing: str) -> tuple[dict[str, str], set[tuple[str, str]]]:
    """(text of each chain, set and map, without elements; the elements as (set or map, text))."""
    texts: dict[str, str] = {}
    elements: set[tuple[str, str]] = set()
    for part in listing.split("\n\t}"):
        head = _HEAD.search(part)
        if head is None:
            continue
        text, _, rest = part[head.end() :].partition("elements = {")
        inside, _, after = rest.partition("}")
        texts[head[1]] = (text + after).strip()
        elements |= {(head[1], element.strip()) for element in inside.split(",") if inside}
    return texts, elements


def _normalize_element(element: tuple[str, str]) -> tuple[str, str]:
    """The element in one of the ways to write it. The kernel lists a subnet of a single address without its length, and
    a star in a link's name without a backslash; IPv6 addresses can be written in several ways."""
    name, text = element
    return name, " ".join(_normal_word(word) for word in text.replace("\\*", "*").split())


def _normal_word(word: str) -> str:
    address, slash, length = word.partition("/")
    if "::" not in address and address.count(":") < 2:
        return address if length == "32" else word
    return str(ip_address(address)) + (slash + length if length != "128" else "")
