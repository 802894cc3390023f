"""Words the command that opens a port in the host's firewall, for IPv4.

A packet must pass every input chain, and an `accept` skips the rest of its chain. So a command changes only the chains
that refuse strangers, and its rule follows their bans. Otherwise it would turn fail2ban or CrowdSec off for the port.
"""

import asyncio
import re
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from api.errors import Internal
from worker.engine.networks.firewall import foreignrules, legacy
from worker.engine.networks.firewall.foreignrules import INVALID, REFUSALS, SOURCES, Chain, ForeignChain
from worker.engine.networks.firewall.inputchains import IPTABLES, UFW_CHAIN, InputChains
from worker.engine.networks.kernel.nft import Nft

_WORD: Final = re.compile(r"[\w./-]+", re.ASCII)


class Opening(NamedTuple):
    """The place for a rule that accepts a port."""

    chain: ForeignChain
    after: int = 0
    """The number of rules that stay before it."""
    is_legacy: bool = False


class InputRules(NamedTuple):
    """An input chain with its content."""

    chain: ForeignChain
    contents: Mapping[str, Chain]
    """By name, with all chains that it leads to."""
    is_legacy: bool = False

    def refuses_by_default(self) -> bool:
        refusing = [name for name, chain in self.contents.items() if chain.refuses_all()]
        return foreignrules.denies_by_default(self.contents[self.chain.chain], refusing)

    def may_refuse(self) -> bool:
        return self._refuses_strangers(f"jump {self.chain.chain}")

    def find_opening(self) -> Opening:
        """After the bans that precede the first other refusal. A called chain may get its bans later."""
        after = 0
        for number, (text, _) in enumerate(self.contents[self.chain.chain].rules, 1):
            words = text.split()
            if self._refuses_strangers(text) or (SOURCES not in words and {"return", "goto"}.intersection(words)):
                break  # leaving a base chain applies its policy
            if _target_of(text) in self.contents or (SOURCES in words and words[-1] in REFUSALS):
                after = number
        return Opening(self.chain, after, self.is_legacy)

    def _refuses_strangers(self, text: str) -> bool:
        """Whether a rule may refuse a new connection from an address that no rule names. Chains form no loop."""
        words = text.split()
        if not words or SOURCES in words or INVALID in words:
            return False
        if called := self.contents.get(_target_of(text)):
            return any(self._refuses_strangers(rule) for rule, _ in called.rules)
        return words[-1] in REFUSALS


def _target_of(text: str) -> str:
    """The chain that a rule jumps to, with or without conditions; empty for any other rule."""
    match text.split():
        case [*_, "jump" | "goto", target]:
            return target
    return ""


def choose_openings(chains: Sequence[InputRules]) -> list[Opening]:
    """If no chain is known to refuse, a rule that cannot be read does, such as a verdict map. Pure."""
    for refuses in (InputRules.refuses_by_default, InputRules.may_refuse):
        if refusing := list(filter(refuses, chains)):
            return [rules.find_opening() for rules in refusing]
    return [rules.find_opening() for rules in chains]


class Hints(NamedTuple):
    openings: Sequence[Opening] = ()
    has_ufw: bool = False

    def command_to_open(self, ports: str, protocol: str, zone: str = "") -> str:
        """`ports`: as `8080` or `8080-8090`. `zone`: firewalld's zone for them, if that runs. Pure."""
        if zone:  # without a reload, which would discard the other rules of the runtime configuration
            arguments = f"{shlex.quote(f'--zone={zone}')} --add-port={ports}/{protocol}"
            return f"firewall-cmd {arguments} && firewall-cmd --permanent {arguments}"
        if self.has_ufw:
            return f"ufw allow {ports.replace('-', ':')}/{protocol}"
        return " && ".join(_format_command(opening, ports, protocol) for opening in self.openings)


def _format_command(opening: Opening, ports: str, protocol: str) -> str:
    chain, after, is_legacy = opening
    if chain == IPTABLES:  # iptables refuses a table that has rules in the syntax of nft
        program, place = "iptables-legacy" if is_legacy else "iptables", f"INPUT {after + 1}" if after else "INPUT"
        return f"{program} -I {place} -p {protocol} --dport {ports.replace('-', ':')} -j ACCEPT"
    place = shlex.join([chain.family, chain.table, chain.chain])
    where = f"add rule {place} index {after - 1}" if after else f"insert rule {place}"
    return f"nft {where} {protocol} dport {ports} accept"


async def read(firewall: InputChains, nft: Nft) -> Hints:
    """Reads the rules that the commands depend on."""
    if firewall.has_ufw_chain:
        return Hints(has_ufw=True)
    chains = []
    if IPTABLES in firewall.legacy:
        listing = ""
        with suppress(Internal):  # the host lacks the program
            listing = await asyncio.to_thread(legacy.list_rules, IPTABLES)
        names = [line.removeprefix("-N ") for line in listing.splitlines() if line.startswith("-N ")]
        if UFW_CHAIN in names:
            return Hints(has_ufw=True)
        contents = {name: legacy.read(listing, name) for name in (IPTABLES.chain, *names)}
        chains.append(InputRules(IPTABLES, contents, is_legacy=True))
    for chain in firewall.nftables:
        if chain.family != "ip6":
            chains.append(InputRules(chain, await _read_reached(nft, chain)))
    return Hints(choose_openings(chains))


async def _read_reached(nft: Nft, base: ForeignChain) -> dict[str, Chain]:
    """Chain by chain, because the sets of a table with bans can be huge."""
    contents: dict[str, Chain] = {}
    names = {base.chain}
    while names:
        name = names.pop()
        contents[name] = await _read_chain(nft, base, name)
        names |= {_target_of(text) for text, _ in contents[name].rules} - {"", *contents}
    return contents


async def _read_chain(nft: Nft, base: ForeignChain, name: str) -> Chain:
    """Empty if it has just gone, or if the nft language cannot name it."""
    if not _WORD.fullmatch(base.table) or not _WORD.fullmatch(name):
        return Chain(False, ())
    try:
        return foreignrules.read(await nft.run(f"list chain {base.address} {name}", json=True))
    except Internal:
        return Chain(False, ())
