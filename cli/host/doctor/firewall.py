"""Foreign firewall rules that keep packets from containers, or other nodes from this node. Pure.

`worker.engine.networks.firewall.foreignrules` has the chains that the daemon opens for containers by itself.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from fnmatch import fnmatchcase
from typing import Any

import msgspec

from api.rules.network.iptables import WEB_PORTS
from api.types.firewall import NodeFirewall
from api.types.wireguard import LINK
from cli.host.doctor.findings import Finding, fault, ok, warning
from cli.swarm.common.firewalls import describe_errors, describe_unchecked, group_filtered
from worker.engine.networks.firewall import forwardchains
from worker.engine.networks.firewall.firewalld import ZONE
from worker.engine.networks.firewall.foreignrules import OWN, Chain, ForeignChain


class BaseChain(msgspec.Struct, frozen=True):
    """A chain in the way of all packets of a kind."""

    foreign_chain: ForeignChain
    hook: str
    """`forward` or `input`."""
    chain: Chain
    named: frozenset[int] | frozenset[str] | None = None
    """Ports named in rules of its table, with their protocol if it is known; None: some rules can't be read."""
    zoned: bool = False
    """Its table sends packets to the daemon's firewalld zone."""
    names_tunnel: bool = False
    """Its table has a rule for WireGuard's link."""


def uses_zone(listing: str) -> bool:
    """From the JSON of `list table`."""
    rules = (entry["rule"]["expr"] for entry in msgspec.json.decode(listing)["nftables"] if "rule" in entry)
    calls = (part.get("jump") or part.get("goto") for rule in rules for part in rule)
    return {"target": f"filter_FWD_{ZONE}"} in calls


def names_tunnel(listing: str) -> bool:
    """From the JSON of `list table`. The link's name may be in a rule or a set, and may end with a wildcard."""
    return any(fnmatchcase(LINK, name) for name in re.findall(r'"([\w-]+\*?)"', listing))


def ports_named(listing: str) -> frozenset[int] | None:
    """From the JSON of `list table`. None for a table with rules of the older iptables' modules, unreadable here."""
    ports: set[int] = set()
    for entry in msgspec.json.decode(listing)["nftables"]:
        for part in entry.get("rule", {}).get("expr", ()):
            if "xt" in part and part["xt"].get("type") == "match":
                return None
            match = part.get("match", {})
            if _payload_field(match.get("left")) == "dport":
                ports.update(_port_numbers(match.get("right")))
        if "set" in entry:
            ports.update(_port_numbers(entry["set"].get("elem")))
    return frozenset(ports)


def _payload_field(left: Any) -> str:
    return str(left.get("payload", {}).get("field", "")) if isinstance(left, dict) else ""


def _port_numbers(value: Any) -> Iterator[int]:
    """Of a port, a set or a range."""
    if isinstance(value, int):
        yield value
    elif isinstance(value, list):
        for element in value:
            yield from _port_numbers(element)
    elif isinstance(value, dict) and isinstance(span := value.get("range"), list):
        first, last = span
        if isinstance(first, int) and isinstance(last, int):
            yield from range(first, last + 1)
    elif isinstance(value, dict):
        yield from _port_numbers(value.get("set") or value.get("elem"))


def diagnose(
    base_chains: Sequence[BaseChain],
    *,
    running: bool,
    wanted: Collection[str],
    has_tunnel: bool = False,
    not_yet: Collection[str] = (),
) -> Iterator[Finding]:
    """`running`: whether the daemon runs. `wanted`: ports for other nodes, as `2377/tcp`. `has_tunnel`: whether
    WireGuard is on. `not_yet`: those of the ports that may stay closed for now."""
    findings: list[Finding] = []
    for base_chain in base_chains:
        if base_chain.hook == "forward":
            findings += _check_forward_chain(base_chain, running=running)
        else:
            findings += _check_input_chain(base_chain, wanted, not_yet, has_tunnel=has_tunnel)
    yield from findings or [ok("firewall", "no other firewall blocks containers or nodes")]


def diagnose_published_ports(own: Sequence[NodeFirewall], nodes: Sequence[NodeFirewall] = ()) -> Iterator[Finding]:
    """`own`: of this host. `nodes`: all, on a manager. A closed port is often intended, so it is no fault."""
    for error in filter(None, (node.error for node in own)):
        yield fault(
            "ports",
            f"published ports are closed to other machines, because the kernel has refused a rule: {error}",
            "load the modules sch_ingress, cls_bpf, act_mirred, nft_dup_ipv4, nft_dup_ipv6 and nft_fwd_netdev. To open "
            'all published ports whatever the firewall allows, set "ports-bypass-firewall": true in daemon.json',
        )
    for text in describe_errors(nodes):
        yield warning("ports", text, "run sudo shoal doctor there")
    # This host's own result counts if the manager has none.
    checked = [node for node in nodes if not node.unchecked]
    for text, command in group_filtered(checked or own):
        yield warning("ports", text, f"if it should be, run there: {command}")
    for text in describe_unchecked(nodes or own):
        yield warning("ports", text, "check that shoald runs and responds there, and repeat this command")


def _check_forward_chain(base_chain: BaseChain, *, running: bool) -> Iterator[Finding]:
    foreign_chain, chain = base_chain.foreign_chain, base_chain.chain
    if not chain.refuses_all():
        return
    name = f"{foreign_chain.address}, chain {foreign_chain.chain},"
    if forwardchains.is_opened_by_daemon(foreign_chain):
        if running and not base_chain.zoned and not any(called.startswith(OWN) for called in chain.calls()):
            yield fault(
                "firewall",
                f"{name} drops container traffic, and shoald failed to add its rule there",
                "search shoald's log for \"another program's firewall\"",
            )
        return
    accepting = {text for text, _ in chain.rules if text.endswith("accept")}
    missing = forwardchains.list_missing_rules(chain)
    if not missing:
        return
    # Any other rule may accept the rest, such as one for established connections or for a single bridge.
    may_pass = bool(accepting - forwardchains.ACCEPT_RULES.keys())
    blocks_tasks = any(link == forwardchains.OWN_LINKS for _, link in missing)
    level = fault if blocks_tasks and not may_pass else warning
    rule = f"sudo nft insert rule {foreign_chain.address} {foreign_chain.chain}"
    commands = [f"""{rule} {side} '"{link}*"' accept""" for side, link in missing]
    yield level("firewall", f"{name} drops forwarded packets, including those of containers", "; ".join(commands))


def _check_input_chain(
    base_chain: BaseChain, wanted: Collection[str], not_yet: Collection[str], *, has_tunnel: bool
) -> Iterator[Finding]:
    if not base_chain.chain.refuses_all():
        return
    refuses = f"{base_chain.foreign_chain.address}, chain {base_chain.foreign_chain.chain}, drops incoming packets"
    if has_tunnel and not base_chain.names_tunnel:
        yield warning(
            "firewall",
            f"{refuses}, and no rule names the link {LINK}: other nodes may not reach this one through WireGuard",
            f"accept all packets that arrive on {LINK}, where Shoal filters itself",
        )
    if base_chain.named is None:
        if wanted:
            needed = ", ".join([*wanted, *WEB_PORTS])
            yield warning("firewall", f"{refuses}, and its rules cannot be read", f"check that they allow {needed}")
        return
    if closed := _find_closed_ports([port for port in wanted if port not in not_yet], base_chain.named):
        yield warning(
            "firewall",
            f"{refuses}, and no rule allows {', '.join(closed)}: other nodes may not reach this one",
            "open these ports to the other nodes",
        )
    if wanted and (closed := _find_closed_ports(WEB_PORTS, base_chain.named)):
        yield warning(
            "firewall",
            f"{refuses}, and no rule allows {', '.join(closed)}: this node cannot serve sites",
            "open these ports, if clients should reach this node",
        )


def _find_closed_ports(ports: Collection[str], named: Collection[int | str]) -> list[str]:
    return [port for port in ports if port not in named and int(port.partition("/")[0]) not in named]
