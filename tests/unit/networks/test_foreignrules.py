"""Our chain in other programs' firewalls. That dockerd and the kernel agree is in
tests/e2e/networking/test_other_firewalls.py."""

import pytest

from worker.engine.networks.firewall import foreignrules, legacy
from worker.engine.networks.firewall.foreignrules import (
    FOREIGN_CHAINS,
    Chain,
    ForeignChain,
    build_rules,
    decide,
    find_foreign_bridges,
    find_uplink_bridges,
    parse_gateway_links,
    to_nft_commands,
)
from worker.engine.networks.kernel.rtnl import LinkSeen
from worker.engine.networks.model import NetworkRecord

IPTABLES, IP6TABLES, FIREWALLD = FOREIGN_CHAINS
OWN = "SHOAL-1"
FOUR = NetworkRecord(id="1", name="bridge", driver="bridge", bridge="shoal0")
SIX = NetworkRecord(id="2", name="six", driver="bridge", bridge="br-six", ipv6=True)
RULES = ['oifname "shoal0" accept', 'oifname "docker0" return', 'iifname "shoal0" accept']
IN_ORDER = Chain(False, tuple((text, number) for number, text in enumerate(RULES)))


def chain(*texts: str, refuses: bool = True) -> Chain:
    return Chain(refuses, tuple((text, 10 + number) for number, text in enumerate(texts)))


def commands(
    place: ForeignChain, theirs: Chain, refusing: tuple[str, ...], own: str, now: Chain, rules: list[str]
) -> str:
    step = decide(place, theirs, refusing, own, now, rules)
    return to_nft_commands(place, step) if step is not None else ""


def last(theirs: Chain, refusing: tuple[str, ...] = (), now: Chain = IN_ORDER) -> str:
    """The last command, that puts the call in its place; empty if nothing is to be done."""
    return commands(IPTABLES, theirs, refusing, OWN, now, RULES).rpartition("\n")[2]


def test_rules_accept_what_our_own_table_decides_on_and_leave_others_alone() -> None:
    assert build_rules(IPTABLES, [FOUR], ["docker0"]) == RULES
    assert build_rules(IP6TABLES, [FOUR], ["docker0"]) == []
    assert build_rules(IP6TABLES, [FOUR, SIX], []) == ['oifname "br-six" accept', 'iifname "br-six" accept']
    assert build_rules(FIREWALLD, [FOUR, SIX], [])[:2] == [
        'meta nfproto ipv4 oifname "shoal0" accept',
        'oifname "br-six" accept',
    ]


@pytest.mark.parametrize(
    ("theirs", "refusing", "told"),
    [
        (chain("jump DOCKER-USER"), (), "add rule ip filter FORWARD jump SHOAL-1"),
        (chain("? accept", "reject", "drop"), (), "insert rule ip filter FORWARD handle 11 jump SHOAL-1"),
        (chain("jump a", "jump b"), ("b",), "insert rule ip filter FORWARD handle 11 jump SHOAL-1"),
        (chain("jump SHOAL-1", "reject"), (), ""),
        (chain("jump SHOAL-2", "jump SHOAL-1"), (), ""),
        (chain("reject", "jump SHOAL-1"), (), "insert rule ip filter FORWARD handle 10 jump SHOAL-1"),
        (chain("jump SHOAL-1", "jump SHOAL-1"), (), "add rule ip filter FORWARD jump SHOAL-1"),
        (chain("jump SHOAL-1", refuses=False), (), "delete chain ip filter SHOAL-1"),
        (chain("? drop", refuses=False), (), "delete chain ip filter SHOAL-1"),
    ],
)
def test_the_jump_rule_precedes_the_final_reject(theirs: Chain, refusing: tuple[str, ...], told: str) -> None:
    assert last(theirs, refusing) == told


def test_rules_are_written_only_for_a_blocking_firewall_and_after_changes() -> None:
    assert last(chain("? drop", refuses=False), now=Chain(False, ())) == ""
    assert last(chain("jump SHOAL-1"), now=chain("accept")).endswith("jump SHOAL-1")


def test_two_daemons_do_not_compete_for_the_first_rule() -> None:
    rules = ['oifname "shoal0" accept']
    now = chain(*rules)
    theirs = chain("jump SHOAL-2", "jump SHOAL-1", "? accept", refuses=False)
    assert commands(FIREWALLD, theirs, (), "SHOAL-1", now, rules) == ""
    assert commands(FIREWALLD, theirs, (), "SHOAL-2", now, rules) == ""
    late = chain("? accept", "jump SHOAL-1", refuses=False)
    assert commands(FIREWALLD, late, (), "SHOAL-1", now, rules).endswith("handle 10 jump SHOAL-1")


def test_bridges_of_other_engines_are_recognized() -> None:
    links = [
        LinkSeen(1, "docker0", "bridge", 0),
        LinkSeen(2, "veth1", "veth", 1),
        LinkSeen(3, "lan0", "bridge", 0),
        LinkSeen(4, "enp1s0", "", 3),
        LinkSeen(5, "shoal0", "bridge", 0),
        LinkSeen(6, "nested", "bridge", 0),
        LinkSeen(7, "eth0", "veth", 6),
        LinkSeen(8, "virbr0", "bridge", 0),
        LinkSeen(9, "vnet0", "tun", 8),
    ]
    assert find_foreign_bridges(links, {"shoal0"}, {"nested"}) == ["docker0", "virbr0"]
    assert find_uplink_bridges(links, {"nested"}) == ["lan0", "nested"]


@pytest.mark.parametrize(
    ("theirs", "decides"),
    [
        (chain("?", refuses=True), True),
        (chain("?", "jump all-refused", "accept", refuses=False), True),
        (chain("accept", "drop", refuses=True), False),
        (chain("?", refuses=False), False),
    ],
)
def test_whether_rules_of_others_decide_on_all_packets(theirs: Chain, decides: bool) -> None:
    assert foreignrules.denies_by_default(theirs, ["all-refused"]) is decides


def test_links_with_a_gateway_behind_them() -> None:
    four = "Iface\tDestination\tGateway\neth0\t00000000\t010A0A0A\nwg0\t000A0A0A\t00000000\n"
    six = f"{'0' * 32} 00 {'0' * 32} 00 fe80{'0' * 27}1 00000400 00000001 00000000 00000003 eth1\n"
    six += f"{'0' * 32} 00 {'0' * 32} 00 {'0' * 32} ffffffff 00000001 00000000 00200200 lo\n"
    assert parse_gateway_links(four, six) == {"eth0", "eth1"}


def test_legacy_iptables_is_read_and_written_in_its_own_syntax() -> None:
    listing = (
        "-P INPUT ACCEPT\n-P FORWARD DROP\n-N SHOAL-1\n-A FORWARD -j DOCKER-USER\n-A FORWARD -j SHOAL-1\n"
        "-A FORWARD -i docker0 ! -o docker0 -j ACCEPT\n-A FORWARD -p tcp -g there\n"
        "-A FORWARD -j REJECT --reject-with icmp-port-unreachable\n-A FORWARD -j SHOAL-1\n"
        "-A SHOAL-1 -o shoal0 -j ACCEPT\n-A SHOAL-1 -o docker0 -j RETURN\n-A SHOAL-1 -i shoal0 -j ACCEPT\n"
    )
    theirs, now = legacy.read(listing, "FORWARD"), legacy.read(listing, OWN)
    assert theirs.refuses
    assert [text.partition(" ")[0] for text, _ in theirs.rules] == ["jump", "jump", "?", "?", "reject", "jump"]
    assert [text for text, _ in now.rules] == RULES
    step = decide(IPTABLES, theirs, (), OWN, now, RULES[:1])
    assert step is not None
    assert legacy.to_restore_input(IPTABLES, step).splitlines() == [
        "*filter",
        ":SHOAL-1 - [0:0]",
        '-A SHOAL-1 -o "shoal0" -j ACCEPT',
        "-D FORWARD -j SHOAL-1",
        "-D FORWARD -j SHOAL-1",
        "-I FORWARD 4 -j SHOAL-1",
        "COMMIT",
    ]
    gone = decide(IPTABLES, theirs, (), OWN, now, [])
    assert gone is not None
    assert legacy.to_restore_input(IPTABLES, gone).splitlines()[-2:] == ["-X SHOAL-1", "COMMIT"]
