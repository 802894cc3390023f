"""Rules of others, from what libnftables lists."""

import json
from typing import Any

import pytest

from cli.host.doctor.findings import Level
from cli.host.doctor.firewall import BaseChain, diagnose, names_tunnel, ports_named
from worker.engine.networks.firewall.foreignrules import FOREIGN_CHAINS, Chain, ForeignChain
from worker.engine.networks.firewall.forwardchains import parse_base_chains

THEIRS = ForeignChain("inet", "filter", "forward")


def listing(*items: dict[str, Any]) -> str:
    return json.dumps({"nftables": [{"metainfo": {}}, *items]})


def chain(table: str, hook: str = "forward", **more: str) -> dict[str, Any]:
    return {"chain": {"family": "inet", "table": table, "name": hook, "type": "filter", "hook": hook} | more}


def only_finding(gate: BaseChain, *, running: bool = True) -> tuple[Level, str]:
    (only,) = diagnose([gate], running=running, wanted=["2377/tcp", "4789/udp"])
    return only.level, only.what


@pytest.mark.parametrize(("link", "level"), [("shoal-wg", Level.OK), ("shoal*", Level.OK), ("lo", Level.WARNING)])
def test_wireguard_needs_a_rule_for_its_link(link: str, level: Level) -> None:
    match = {"match": {"op": "==", "left": {"meta": {"key": "iifname"}}, "right": link}}
    table = listing({"rule": {"expr": [match, {"accept": None}]}})
    found = BaseChain(THEIRS, "input", Chain(True, ()), frozenset({80, 443, 51820}), names_tunnel=names_tunnel(table))
    (only,) = diagnose([found], running=True, wanted=["51820/udp"], has_tunnel=True)
    assert only.level is level


def test_filter_chains_of_other_programs_are_found() -> None:
    plain = {"chain": {"family": "inet", "table": "filter", "name": "helper"}}
    found = parse_base_chains(
        listing(chain("filter"), chain("shoal_1234"), chain("x", "output"), chain("y", type="nat"), plain)
    )
    assert found == [(THEIRS, "forward")]


def accepting(*conditions: str) -> Chain:
    return Chain(True, tuple((f"{condition} accept", handle) for handle, condition in enumerate(conditions)))


@pytest.mark.parametrize(
    ("theirs", "level"),
    [
        (Chain(False, ()), Level.OK),
        (Chain(True, ()), Level.FAULT),
        (Chain(False, (("? accept", 1), ("drop", 2))), Level.WARNING),
        (accepting('iifname "shoal*"'), Level.FAULT),
        (accepting('iifname "shoal-wg"', 'oifname "shoal*"', 'iifname "br-*"', 'oifname "br-*"'), Level.WARNING),
        (accepting('iifname "shoal*"', "?"), Level.WARNING),
        (accepting('iifname "shoal*"', 'oifname "shoal*"'), Level.WARNING),
        (accepting('iifname "shoal*"', 'oifname "shoal*"', 'iifname "br-*"', 'oifname "br-*"'), Level.OK),
    ],
)
def test_a_firewall_that_drops_all_forwarding_is_named(theirs: Chain, level: Level) -> None:
    assert only_finding(BaseChain(THEIRS, "forward", theirs))[0] is level


def test_a_known_firewall_is_no_fault_if_the_daemon_has_added_its_rules() -> None:
    closed, called = Chain(True, ()), Chain(True, (("jump SHOAL-1", 1),))
    assert only_finding(BaseChain(FOREIGN_CHAINS[0], "forward", called))[0] is Level.OK
    assert only_finding(BaseChain(FOREIGN_CHAINS[0], "forward", closed), running=False)[0] is Level.OK
    assert only_finding(BaseChain(FOREIGN_CHAINS[0], "forward", closed))[0] is Level.FAULT


def test_a_default_deny_firewall_must_allow_the_swarms_ports() -> None:
    level, what = only_finding(BaseChain(THEIRS, "input", Chain(True, ()), frozenset({22, 80, 443, 2377})))
    assert level == Level.WARNING
    assert "4789/udp" in what
    assert "2377" not in what
    assert "cannot be read" in only_finding(BaseChain(THEIRS, "input", Chain(True, ()), None))[1]
    assert "80/tcp, 443/tcp" in only_finding(BaseChain(THEIRS, "input", Chain(True, ()), frozenset({2377, 4789})))[1]
    assert only_finding(BaseChain(THEIRS, "input", Chain(False, ()), frozenset()))[0] is Level.OK


def test_ports_are_read_from_rules_and_sets() -> None:
    def rule(right: Any) -> dict[str, Any]:
        left = {"payload": {"protocol": "tcp", "field": "dport"}}
        return {"rule": {"expr": [{"match": {"op": "==", "left": left, "right": right}}, {"accept": None}]}}

    items = (rule(22), rule({"set": [80, {"range": [5, 7]}]}), {"set": {"name": "open", "elem": [4789]}})
    assert ports_named(listing(*items)) == {22, 80, 5, 6, 7, 4789}
    assert ports_named(listing({"rule": {"expr": [{"xt": {"type": "match", "name": "multiport"}}]}})) is None


def test_the_only_node_needs_only_the_ports_of_clients() -> None:
    closed = BaseChain(THEIRS, "input", Chain(True, ()), frozenset({22}))
    found = diagnose([closed], running=True, wanted=["2377/tcp", "2378/tcp"], not_yet=["2377/tcp"])
    assert [finding.what.split("allows ")[1].split(":")[0] for finding in found] == ["2378/tcp", "80/tcp, 443/tcp"]
