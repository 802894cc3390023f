"""Lets packets of containers pass other firewalls: firewalld, nftables and the older iptables. See `foreignrules`."""

import asyncio
import logging
from collections.abc import Awaitable, Mapping, Sequence
from pathlib import Path

from api.errors import Internal
from base.offload import Pool
from worker.engine.networks.firewall import foreignrules, legacy, userchain
from worker.engine.networks.firewall.firewalld import Firewalld
from worker.engine.networks.firewall.foreignrules import Chain, ForeignChain, Step
from worker.engine.networks.kernel.links import all_links
from worker.engine.networks.kernel.nft import Nft
from worker.engine.networks.kernel.sysctls import find_differing
from worker.engine.networks.model import NetworkRecord

log = logging.getLogger(__name__)

_ROUTES, _ROUTES6 = Path("/proc/thread-self/net/route"), Path("/proc/thread-self/net/ipv6_route")


class Firewalls:
    """One per daemon."""

    def __init__(self, own: str, nft: Nft, pool: Pool) -> None:
        """`own`: the name of our chain in theirs."""
        self._own = own
        self._nft = nft
        self._pool = pool
        self._firewalld = Firewalld()
        self._lock = asyncio.Lock()
        """The older iptables name a rule by its position, which an inserted rule changes."""
        self._states: Mapping[ForeignChain, bytes] = {}
        """Of the older iptables, when we last looked."""
        self._failures: dict[str, str] = {}
        self.links: Sequence[str] = []
        """Our links that are no bridges."""
        self.deciding: frozenset[str] = frozenset()
        """Families in which a firewall of others decides on all forwarded packets. Firewalld (`inet`) is in no family
        of ours, and rightly so: within a zone, it lets all packets pass."""

    async def allow_networks(self, networks: Sequence[NetworkRecord]) -> None:
        """Let packets of these networks pass other programs' firewalls. A failure is logged once."""
        links = [*(record.bridge for record in networks), *self.links]
        in_zone = await self._run_or_log("firewalld", self._firewalld.update(links))
        async with self._lock:
            await self.update_chains(networks, in_zone=in_zone)

    async def call_user_chains(self, listing: str) -> None:
        """See `userchain`. `listing`: the JSON of `list chains`. A failure is logged once."""
        async with self._lock:
            for forward in userchain.find_in_nftables(listing):
                await self._run_or_log(f"nft {forward.address} {userchain.NAME}", self._call_by_nft(forward))
            for forward in await self._pool.run(_legacy_chains):
                name = f"iptables-legacy {forward.address} {userchain.NAME}"
                await self._run_or_log(name, self._call_by_iptables(forward))

    async def _call_by_nft(self, forward: ForeignChain) -> None:
        theirs = await self._read_chain(forward, forward.chain)
        if theirs is None or not userchain.is_called(theirs):
            await self._nft.run(userchain.to_nft_commands(forward, exists=theirs is not None))
            self._log_call(forward)

    async def _call_by_iptables(self, forward: ForeignChain) -> None:
        listing = await self._pool.run(legacy.list_rules, forward)
        exists = f"-N {userchain.NAME}" in listing.splitlines()
        if exists and not userchain.is_called(legacy.read(listing, forward.chain)):
            await self._pool.run(legacy.insert_jump, forward, userchain.NAME)
            self._log_call(forward)

    def _log_call(self, forward: ForeignChain) -> None:
        log.info("added a jump to the administrator's chain chain='%s %s'", forward.address, userchain.NAME)

    async def update_chains(self, networks: Sequence[NetworkRecord], *, in_zone: bool) -> None:
        """Without networks, our chains are removed. `in_zone`: firewalld already lets their packets pass."""
        deciding = set()
        for foreign_chain in foreignrules.FOREIGN_CHAINS:
            # Our chain in firewalld's table is the fallback for a firewalld whose API can't be used.
            through_chain = () if in_zone and foreign_chain.table == "firewalld" else networks
            if await self._run_or_log(
                f"nft {foreign_chain.address}", self._update_by_nft(foreign_chain, through_chain)
            ):
                deciding.add(foreign_chain.family)
        for foreign_chain in await self._pool.run(_legacy_chains):
            if await self._run_or_log(
                f"iptables-legacy {foreign_chain.address}", self._update_by_iptables(foreign_chain, networks)
            ):
                deciding.add(foreign_chain.family)
        self._states = await self._pool.run(_read_legacy_states)
        self.deciding = frozenset(deciding)

    async def _run_or_log(self, name: str, work: Awaitable[bool | None]) -> bool:
        """Returns the result of `work`, or False if it fails."""
        failure, result = "", False
        try:
            result = bool(await work)
        except Internal as error:
            failure = error.message
        if failure and failure != self._failures.get(name):
            log.warning("failed to add a rule to another program's firewall firewall='%s' error=%s", name, failure)
        self._failures[name] = failure
        return result

    @property
    def has_legacy_tables(self) -> bool:
        return bool(self._states)

    def has_legacy_changed(self) -> bool:
        """Whether the older iptables have changed since the last call. Blocks the event loop, but for less time than a
        thread takes to start."""
        return _read_legacy_states() != self._states

    async def _update_by_nft(self, foreign_chain: ForeignChain, networks: Sequence[NetworkRecord]) -> bool:
        theirs = await self._read_chain(foreign_chain, foreign_chain.chain)
        if theirs is None:
            return False
        others = {name: await self._read_chain(foreign_chain, name) for name in (self._own, *theirs.calls())}
        known = {name: other for name, other in others.items() if other}
        step = await self._decide_chain_rules(foreign_chain, networks, theirs, known)
        if step is not None:
            await self._nft.run(foreignrules.to_nft_commands(foreign_chain, step))
            self._log_update(foreign_chain)
        return foreignrules.denies_by_default(theirs, _refusing_chains(known))

    async def _read_chain(self, foreign_chain: ForeignChain, name: str) -> Chain | None:
        try:
            return foreignrules.read(await self._nft.run(f"list chain {foreign_chain.address} {name}", json=True))
        except Internal:
            return None  # this host has no such chain

    async def _update_by_iptables(self, foreign_chain: ForeignChain, networks: Sequence[NetworkRecord]) -> bool:
        listing = await self._pool.run(legacy.list_rules, foreign_chain)
        theirs = legacy.read(listing, foreign_chain.chain)
        others = {name: legacy.read(listing, name) for name in (self._own, *theirs.calls())}
        step = await self._decide_chain_rules(foreign_chain, networks, theirs, others)
        if step is not None:
            await self._pool.run(legacy.perform, foreign_chain, step)
            self._log_update(foreign_chain)
        return foreignrules.denies_by_default(theirs, _refusing_chains(others))

    async def _decide_chain_rules(
        self, foreign_chain: ForeignChain, networks: Sequence[NetworkRecord], theirs: Chain, others: Mapping[str, Chain]
    ) -> Step | None:
        apart = await self._pool.run(_list_foreign_bridges, {record.bridge for record in networks})
        rules = foreignrules.build_rules(foreign_chain, networks, apart, self.links)
        now = others.get(self._own, Chain(False, ()))
        return foreignrules.decide(foreign_chain, theirs, _refusing_chains(others), self._own, now, rules)

    def _log_update(self, foreign_chain: ForeignChain) -> None:
        log.info("updated our chain in another program's firewall chain='%s %s'", foreign_chain.address, self._own)


async def remove_own_chains(table: str) -> frozenset[str]:
    """Take a stopped daemon out of the other firewalls. `table`: the name of its own table. A failure is logged.
    Returns `Firewalls.deciding`."""
    nft, pool = Nft(), Pool("rules", 1)
    try:
        firewalls = Firewalls(foreignrules.own_chain_name(table), nft, pool)
        await firewalls.update_chains([], in_zone=False)
        return firewalls.deciding
    finally:
        await nft.close()
        pool.close()


def _refusing_chains(others: Mapping[str, Chain]) -> list[str]:
    """Our chain goes before these. `DOCKER-USER` is none of them, because its refusals are meant for containers."""
    theirs = (name for name in others if name != userchain.NAME and not name.startswith(foreignrules.OWN))
    return [name for name in theirs if others[name].refuses_all()]


def _legacy_chains() -> list[ForeignChain]:
    return [foreign_chain for foreign_chain in foreignrules.FOREIGN_CHAINS if legacy.is_present(foreign_chain)]


def _read_legacy_states() -> dict[ForeignChain, bytes]:
    try:
        return {foreign_chain: legacy.read_state(foreign_chain) for foreign_chain in _legacy_chains()}
    except OSError as error:
        log.debug("failed to watch a firewall error=%s", error)
        return {}


def _list_foreign_bridges(ours: set[str]) -> list[str]:
    return foreignrules.find_foreign_bridges(all_links(), ours, read_gateway_links())


def outward_bridges() -> list[str]:
    """See `foreignrules.find_uplink_bridges`. Blocking."""
    return foreignrules.find_uplink_bridges(all_links(), read_gateway_links())


def uplinks_without_forwarding() -> list[str]:
    """Links with an IPv4 gateway that do not forward, although the host does. Blocking."""
    if find_differing({"ipv4/ip_forward": "1"}):
        return []
    uplinks = foreignrules.parse_gateway_links(_ROUTES.read_text(), "")
    return sorted(link for link in uplinks if find_differing({f"ipv4/conf/{link}/forwarding": "1"}))


def read_gateway_links() -> set[str]:
    return foreignrules.parse_gateway_links(
        *(path.read_text() if path.exists() else "" for path in (_ROUTES, _ROUTES6))
    )
