"""Lets packets of our containers pass other programs' firewalls. Pure: from listings to commands.

A forwarded packet must pass the rules of every program, and dockerd, ufw and firewalld reject unknown packets. So their
chain calls a chain of our own just before the point where it rejects everything. Their earlier rules for certain
packets apply to our containers too. Our chain accepts packets from and to our bridges, and our own table decides which
of them may pass.

Nothing else is opened: between our bridges and another program's containers, only packets pass that the other program
accepts itself.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import Any

import msgspec

from worker.engine.networks.firewall import quote
from worker.engine.networks.kernel.rtnl import LinkSeen
from worker.engine.networks.model import NetworkRecord


class ForeignChain(msgspec.Struct, frozen=True):
    """A chain of another program that sees every forwarded packet."""

    family: str
    table: str
    chain: str
    first: bool = False
    """Our rules come before all others, because this chain also rejects packets in rules about links."""

    @property
    def address(self) -> str:
        """The table's address in commands."""
        return f"{self.family} {self.table}"


FOREIGN_CHAINS = (
    ForeignChain("ip", "filter", "FORWARD"),
    ForeignChain("ip6", "filter", "FORWARD"),
    ForeignChain("inet", "firewalld", "filter_FORWARD", first=True),
)
"""Of iptables, where dockerd and ufw write, too; and of firewalld."""

OWN = "SHOAL-"
"""Prefix of our chains' names. Each daemon has its own chain."""

REFUSALS = ("drop", "reject")
SOURCES, INVALID = "saddr", "invalid"
"""In the text of a rule that applies only to listed source addresses, or only to packets that belong to no flow."""


def own_chain_name(table: str) -> str:
    """`table`: the name of the daemon's own table."""
    return OWN + table.rpartition("_")[2]


class Chain(msgspec.Struct, frozen=True):
    """A chain as listed."""

    refuses: bool
    """The policy rejects packets."""
    rules: tuple[tuple[str, int], ...]
    """(text, handle); see `_format_statement`."""

    def calls(self) -> list[str]:
        """Chains that every packet goes through."""
        return [called for text, _ in self.rules if (called := _jump_target_of(text))]

    def refuses_all(self) -> bool:
        """Whether the chain rejects every packet."""
        return self.refuses or any(text in REFUSALS for text, _ in self.rules)


def read(listing: str) -> Chain:
    """Parse the JSON output of `list chain`."""
    refuses, rules = False, []
    for entry in msgspec.json.decode(listing)["nftables"]:
        if "chain" in entry:
            refuses = entry["chain"].get("policy") == "drop"
        elif "rule" in entry:
            texts = [_format_statement(name, value) for part in entry["rule"]["expr"] for name, value in part.items()]
            rules.append((" ".join(filter(None, texts)), entry["rule"]["handle"]))
    return Chain(refuses, tuple(rules))


def _format_statement(name: str, value: Any) -> str:
    """A statement of a rule as text. Any unknown statement counts as a condition."""
    match name, value:
        case (("counter" | "log"), _):
            return ""
        case (("accept" | "drop" | "return" | "reject"), _):
            return name
        case (("jump" | "goto"), {"target": target}):
            return f"{name} {target}"
        case "xt", {"type": "target", "name": "REJECT"}:
            return "reject"
        case "match", {"op": "==", "left": {"meta": {"key": ("iifname" | "oifname") as key}}, "right": str(link)}:
            return f'{key} "{link}"'
        case "match", {"op": "==", "left": {"meta": {"key": "nfproto"}}, "right": family}:
            return f"meta nfproto {family}"
        case "match", {"op": "==" | "in", "left": {"payload": {"field": "saddr"}}}:
            return SOURCES
        case "xt", {"type": "match", "name": "set"}:  # an ipset, whose options are not listed
            return SOURCES
        case "match", {"op": "==" | "in", "left": {"ct": {"key": "state"}}, "right": "invalid"}:
            return INVALID
    return "?"


def find_foreign_bridges(links: Iterable[LinkSeen], ours: Collection[str], ways_out: Collection[str]) -> list[str]:
    """Bridges with only other programs' containers and virtual machines.

    Args:
        ours: names of our own bridges.
        ways_out: links with a gateway, by which the host reaches other networks.
    """
    links = list(links)
    outside = {*find_uplink_bridges(links, ways_out), *ours}
    return sorted(link.name for link in links if link.kind == "bridge" and link.name not in outside)


def find_uplink_bridges(links: Iterable[LinkSeen], ways_out: Collection[str]) -> list[str]:
    """Bridges by which this host reaches its neighbours."""
    links = list(links)
    above = {link.master for link in links if link.master and link.kind not in ("veth", "tun", "dummy")}
    return sorted(
        link.name for link in links if link.kind == "bridge" and (link.index in above or link.name in ways_out)
    )


def parse_gateway_links(routes: str, routes6: str) -> set[str]:
    """Links with a gateway, from /proc/net/route and /proc/net/ipv6_route."""
    four = (line.split() for line in routes.splitlines()[1:])
    six = (line.split() for line in routes6.splitlines())
    links = {fields[0] for fields in four if len(fields) > 2 and fields[2].strip("0")}
    return links | {fields[-1] for fields in six if len(fields) > 4 and fields[4].strip("0")}


def build_rules(
    foreign_chain: ForeignChain, bridges: Iterable[NetworkRecord], others: Iterable[str], links: Iterable[str] = ()
) -> list[str]:
    """The rules of our chain in the form of a listing. `others`: see `find_foreign_bridges`. `links`: ours that are no
    bridges."""
    known = [record for record in bridges if record.ipv6 or foreign_chain.family != "ip6"]
    if not known:
        return []

    def rule(side: str, record: NetworkRecord) -> str:
        only4 = "meta nfproto ipv4 " if foreign_chain.family == "inet" and not record.ipv6 else ""
        return f"{only4}{side} {quote.link(record.bridge)} accept"

    return [
        *(rule("oifname", record) for record in known),
        *(f"oifname {quote.link(name)} accept" for name in links),
        *(f"oifname {quote.link(name)} return" for name in others),
        *(rule("iifname", record) for record in known),
    ]


class Step(msgspec.Struct, frozen=True):
    """Changes in a chain, after which our packets pass."""

    own: str
    """The name of our chain."""
    rules: tuple[str, ...]
    """New content of our chain. Empty: the chain is removed."""
    calls: tuple[int, ...]
    """Existing rules that call our chain, to be removed."""
    before: int | None = None
    """The rule before which the new call is inserted. None: the call comes last."""


def decide(
    foreign_chain: ForeignChain, theirs: Chain, refusing: Collection[str], own: str, now: Chain, rules: Sequence[str]
) -> Step | None:
    """The changes that a chain needs; None if nothing has to change.

    Args:
        theirs: the place's chain.
        refusing: chains that `theirs` sends every packet to and that reject every packet.
        own, now: name and present content of our chain.
        rules: wanted content of our chain.
    """
    mine = tuple(handle for text, handle in theirs.rules if _jump_target_of(text) == own)
    limit = _find_insert_limit(foreign_chain, theirs, refusing)
    if not rules or not (foreign_chain.first or theirs.refuses or limit is not None):
        return Step(own, (), mine) if mine or now.rules else None
    order = [handle for _, handle in theirs.rules]
    in_time = len(mine) == 1 and (limit is None or order.index(mine[0]) < order.index(limit))
    if in_time and [text for text, _ in now.rules] == list(rules):
        return None
    return Step(own, tuple(rules), mine, limit)


def to_nft_commands(foreign_chain: ForeignChain, step: Step) -> str:
    """The commands of a step."""
    chain, call = f"chain {foreign_chain.address} {step.own}", f"rule {foreign_chain.address} {foreign_chain.chain}"
    uncalled = [f"delete {call} handle {handle}" for handle in step.calls]
    if not step.rules:
        return "\n".join((*uncalled, f"add {chain}", f"flush {chain}", f"delete {chain}"))
    where = f"add {call}" if step.before is None else f"insert {call} handle {step.before}"
    rules = (f"add rule {foreign_chain.address} {step.own} {text}" for text in step.rules)
    return "\n".join((f"add {chain}", f"flush {chain}", *rules, *uncalled, f"{where} jump {step.own}"))


def denies_by_default(theirs: Chain, refusing: Collection[str]) -> bool:
    """Whether only packets pass that a rule of `theirs` lets pass. `refusing`: see `decide`."""
    for text, _ in theirs.rules:
        if text == "accept":
            return False
        if text in REFUSALS or _jump_target_of(text) in refusing:
            return True
    return theirs.refuses


def _find_insert_limit(foreign_chain: ForeignChain, theirs: Chain, refusing: Collection[str]) -> int | None:
    """The rule before which our call must come; None if only the policy rejects packets."""
    for text, handle in theirs.rules:
        called = _jump_target_of(text)
        if foreign_chain.first and not called.startswith(OWN):
            return handle
        if text in REFUSALS or called in refusing:
            return handle
    return None


def _jump_target_of(text: str) -> str:
    """The chain that a rule without conditions jumps to; empty for any other rule."""
    verb, _, chain = text.partition(" ")
    return chain if verb in ("jump", "goto") else ""
