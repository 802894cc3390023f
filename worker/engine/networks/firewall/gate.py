"""Keeps the rules of `gaterules.py` in the kernel while the host has a firewall.

Invariant: a port is in the gate's table before any DNAT rule leads it to a container, and for as long as one does. A
port that is there without a DNAT rule only passes the firewall twice. The rules outlive the daemon.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from api.errors import Internal, InvalidArgument
from api.rules.network.nodeaddresses import normalize
from api.types.wireguard import LINK as WIREGUARD_LINK
from base.offload import Pool
from worker.engine.networks.firewall import gaterules, inputchains, quote, rules
from worker.engine.networks.firewall.gaterules import HostPort
from worker.engine.networks.firewall.inputchains import InputChains
from worker.engine.networks.firewall.rules import IPV4, IPV6, Element, Family
from worker.engine.networks.kernel import nftelements, returnpath
from worker.engine.networks.kernel.links import all_links
from worker.engine.networks.kernel.nft import Nft, is_as_written
from worker.engine.networks.model import NetworkRecord

log = logging.getLogger(__name__)

CONTAINERS: Final = "containers"
MESH: Final = "mesh"
MANAGERS: Final = "managers"
LINGER_S: Final = 20.0
"""The rules stay at least so long after a firewall has gone, or its restart would open all ports for a moment."""
_PROTOCOLS: Final = {6: "tcp", 17: "udp", 132: "sctp"}


class Gate:
    """One per daemon. The methods raise Internal if nftables refuses even the rules that close the ports."""

    def __init__(
        self,
        daemon_table: str,
        nft: Nft,
        pool: Pool,
        call_user_chains: Callable[[str], Awaitable[None]],
        *,
        is_enabled: bool,
    ) -> None:
        """`call_user_chains`: that of `foreign.Firewalls`. Each `check` runs it, because those chains too must apply
        before DNAT returns after a flush."""
        self.table = gaterules.table_name(daemon_table)
        self.trial_table = gaterules.trial_table_name(daemon_table)
        self.firewall = InputChains()
        """As of the last `check`. Empty also if published ports are to bypass it."""
        self.error = ""
        """Why the kernel cannot return copies, which closes all published ports to other machines."""
        self.outside: dict[str, int] = {}
        """The indexes of the interfaces to which copies return, by name."""
        self._owner = daemon_table
        self._nft = nft
        self._pool = pool
        self._call_user_chains = call_user_chains
        self._is_enabled = is_enabled
        self._lock = asyncio.Lock()
        self._ports: dict[str, set[HostPort]] = {CONTAINERS: set(), MESH: set()}
        self._bridges: frozenset[str] = frozenset()
        self._relayed_bridges: dict[Family, frozenset[str]] = {IPV4: frozenset(), IPV6: frozenset()}
        self._proxy_ports: frozenset[int] = frozenset()
        self._nodes: dict[str, frozenset[str]] = {}
        self._is_active: bool | None = None
        """None before the first check, when the last daemon's rules may be there."""
        self._absent_since_s: float | None = None
        self._written: dict[Family, frozenset[Element]] | None = None
        """None if the tables are to be replaced."""
        self._verified: int | None = None
        """The generation of the kernel's rules at the last comparison."""

    async def add_ports(self, source: str, ports: Iterable[HostPort]) -> None:
        """Call before DNAT begins. `source`: `CONTAINERS` or `MESH`."""
        await self._set_ports(source, self._ports[source].union(ports))

    async def remove_ports(self, source: str, ports: Iterable[HostPort]) -> None:
        """Call after DNAT has ended."""
        await self._set_ports(source, self._ports[source].difference(ports))

    async def keep_only_ports(self, source: str, ports: Iterable[HostPort]) -> None:
        """Call after DNAT has ended for the others."""
        await self._set_ports(source, self._ports[source].intersection(ports))

    async def _set_ports(self, source: str, ports: set[HostPort]) -> None:
        if ports != self._ports[source] or self._written is None:
            self._ports[source] = ports
            await self._update()

    async def set_networks(self, networks: Sequence[NetworkRecord]) -> None:
        """Connections from their bridges pass no firewall. An internal network reaches no published port, so it gets no
        way to the HTTP proxy either."""
        bridges = frozenset(record.bridge for record in networks)
        relayed = {
            IPV4: frozenset(record.bridge for record in networks if not record.internal),
            IPV6: frozenset(record.bridge for record in networks if not record.internal and record.ipv6),
        }
        if (bridges, relayed) != (self._bridges, self._relayed_bridges):
            self._bridges, self._relayed_bridges = bridges, relayed
            await self._update()

    async def set_proxy_ports(self, ports: Iterable[int]) -> None:
        """The host's containers reach these TCP ports whenever the host itself does."""
        if (proxy_ports := frozenset(ports)) != self._proxy_ports:
            self._proxy_ports = proxy_ports
            await self._update()

    async def set_nodes(self, source: str, addresses: Iterable[str]) -> None:
        """Connections from these addresses pass no firewall. `source`: `MANAGERS`, or `MESH`, which knows a new node
        before the next heartbeat."""
        if (nodes := frozenset(addresses)) != self._nodes.get(source):
            self._nodes[source] = nodes
            await self._update()

    async def _update(self) -> None:
        async with self._lock:
            if self._is_active:
                await self._write()

    async def check(self) -> str:
        """Follow the host's firewall and interfaces, and repair the rules. Returns what was wrong, if anything."""
        async with self._lock:
            listing = await self._nft.run("list chains", json=True)
            await self._call_user_chains(listing)
            if self._is_enabled:
                self.firewall = await self._pool.run(inputchains.find, listing)
            if not self._is_needed():
                if self._is_active is not False:
                    await self._remove()
                return ""
            if self._is_active is None:
                # The last daemon's DNAT for the mesh applies until this daemon has derived it again.
                self._ports[MESH] |= await self._read_ports()
            if not self._is_active:
                log.info("published ports obey the host's firewall")
            self._is_active = True
            is_intact = await self._is_intact()
            if not is_intact:
                self._written = None
            await self._install_return_path()
            await self._write()
            return "" if is_intact else f"table {self.table}"

    def _is_needed(self) -> bool:
        if self.firewall or not self._is_active:
            self._absent_since_s = None
            return bool(self.firewall)
        if self._absent_since_s is None:
            self._absent_since_s = time.monotonic()
        return time.monotonic() - self._absent_since_s < LINGER_S

    async def _remove(self) -> None:
        await self._nft.run("\n".join(await self._commands_to_remove()))
        await self._pool.run(returnpath.remove, self._owner)
        self._is_active, self._written, self.outside, self.error = False, None, {}, ""

    async def _commands_to_remove(self) -> list[str]:
        """Only for existing tables, because a kernel may lack a family."""
        present = (await self._nft.run("list tables")).splitlines()
        return [f"delete {table}" for table in present if table.endswith(f" {self.table}")]

    async def _read_ports(self) -> set[HostPort]:
        try:
            return _parse_ports(await self._nft.run(f"list table ip {self.table}", json=True))
        except Internal:  # there is no such table
            return set()

    async def _is_intact(self) -> bool:
        if self._written is None:
            return True
        generation = await self._pool.run(nftelements.read_generation)
        if generation != self._verified:
            tables = [f"{family.word} {self.table}" for family in self._written]
            if not self.error:
                tables.append(f"netdev {self.table}")
            if not await self._pool.run(is_as_written, self._render(self._written), *tables):
                return False
            self._verified = generation
        return True

    async def _install_return_path(self) -> None:
        """Each time, which also restores filters that another program has removed."""
        try:
            outside = await self._pool.run(_list_outside_links, self._bridges)
            marks = {index: gaterules.mark_of(index) for index in (gaterules.LOOPBACK, *outside.values())}
            await self._pool.run(returnpath.install, self._owner, marks, set(self.outside.values()) - marks.keys())
        except OSError as error:
            self._set_error(str(error))
        else:
            self.outside = outside
            self._set_error("")

    async def _write(self) -> None:
        ports = self._ports[CONTAINERS] | self._ports[MESH]
        inside = [*self._bridges, WIREGUARD_LINK]
        nodes = normalize(frozenset[str]().union(*self._nodes.values()))
        relayed = {
            family: gaterules.list_relay_elements(bridges, self._proxy_ports)
            for family, bridges in self._relayed_bridges.items()
        }
        wanted = {
            family: gaterules.list_elements(family, ports, inside, nodes, self.outside) | relayed[family]
            for family in gaterules.families_of(ports, relays_ipv6=bool(relayed[IPV6]))
        }
        before, self._written = self._written, None
        if before is None or before.keys() != wanted.keys() or not await self._adjust_elements(before, wanted):
            await self._replace_tables(wanted)
        self._written = wanted

    async def _adjust_elements(
        self, before: dict[Family, frozenset[Element]], after: dict[Family, frozenset[Element]]
    ) -> bool:
        """False if another program has changed the tables."""
        commands = []
        for family, elements in after.items():
            commands.append(rules.delete(self.table, family, before[family] - elements))
            commands.append(rules.add(self.table, family, elements - before[family]))
        try:
            await self._nft.run("\n".join(filter(None, commands)))
        except Internal:
            return False
        return True

    async def _replace_tables(self, wanted: dict[Family, frozenset[Element]]) -> None:
        removals = await self._commands_to_remove()
        try:
            await self._nft.run("\n".join((*removals, self._render(wanted))))
        except Internal as error:
            if self.error:
                raise
            self._set_error(error.message.partition("\n")[0])
            await self._nft.run("\n".join((*removals, self._render(wanted))))

    def _render(self, tables: dict[Family, frozenset[Element]]) -> str:
        commands = [] if self.error else [gaterules.render_fragment_table(self.table)]
        for family, elements in tables.items():
            commands.append(gaterules.render_table(self.table, family, can_return=not self.error))
            commands.append(rules.add(self.table, family, elements))
        return "\n".join(commands)

    def _set_error(self, error: str) -> None:
        """The rules depend on it."""
        if error != self.error:
            self.error, self._written = error, None
            if error:
                log.error("published ports are closed to other machines, because the kernel has refused: %s", error)


def _list_outside_links(bridges: Collection[str]) -> dict[str, int]:
    """Packets that arrive on a port of a bridge or bond reach the firewall with the name of that. Blocking."""
    links = {}
    for link in all_links():
        if not link.master and link.name not in ("lo", WIREGUARD_LINK) and link.name not in bridges:
            with suppress(InvalidArgument):  # no rule can name it
                quote.link(link.name)
                links[link.name] = link.index
    return links


def _parse_ports(listing: str) -> set[HostPort]:
    """From the JSON of the table for IPv4. A protocol is listed by its number if /etc/protocols is missing."""
    ports = set()
    for entry in msgspec.json.decode(listing)["nftables"]:
        if entry.get("set", {}).get("name") in ("ports", "address_ports"):
            for element in entry["set"].get("elem", ()):
                *address, protocol, number = element["concat"]
                ports.add(HostPort(_PROTOCOLS.get(protocol, protocol), "".join(address) or rules.ANY, number))
    return ports
