"""`DOCKER-USER`, hints and reloads. The real programs are in tests/e2e/networking/test_firewall_tools.py."""

import json
import struct
from ipaddress import ip_address, ip_network
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from api.types.firewall import PORT_RANGE, FilteredPort, NodeFirewall
from cli.host import closingports
from cli.swarm.common import firewalls
from worker.engine.networks.firewall import foreign, foreignrules, gate, hints, legacy, userchain
from worker.engine.networks.firewall.foreignrules import FOREIGN_CHAINS, ForeignChain
from worker.engine.networks.firewall.hints import Hints, InputRules, Opening
from worker.engine.networks.firewall.inputchains import IPTABLES, InputChains
from worker.engine.networks.kernel import conntrack
from worker.engine.networks.kernel.netlink import NESTED, encode_attribute
from worker.engine.networks.model import NetworkRecord

FORWARD = FOREIGN_CHAINS[0]
RULE = "DOCKER-USER -i eth0 -j DROP"


@pytest.mark.parametrize(
    ("rules", "is_called"),
    [
        ([], False),
        (["-j DOCKER-USER", "-j SHOAL-1"], True),
        (["-j ts-forward", "-j DOCKER-USER"], True),
        (["-j SHOAL-1", "-j DOCKER-USER"], False),
        (["-i eth1 -j DOCKER-USER"], False),
    ],
)
def test_the_upgrade_lists_the_rules_exactly_where_the_daemon_adds_a_jump(rules, is_called):
    listing = "\n".join([*(f"-A FORWARD {rule}" for rule in rules), f"-A {RULE}", "-A DOCKER-USER -j RETURN"])
    assert userchain.is_called(legacy.read(listing, "FORWARD")) is is_called
    dormant = list(closingports.list_dormant_rules([], {"iptables-legacy": listing}))
    assert dormant == ([] if is_called else [(RULE, f"iptables-legacy -D {RULE}")])


@pytest.mark.parametrize(("name", "comes_before"), [("DOCKER-USER", False), ("reject-all", True)])
def test_our_chain_never_precedes_an_allowlist_in_docker_user(name, comes_before):
    listing = f"-P FORWARD DROP\n-A FORWARD -j {name}\n-A {name} -s 10.0.0.0/8 -j RETURN\n-A {name} -j DROP"
    refusing = foreign._refusing_chains({name: legacy.read(listing, name)})
    absent = foreignrules.Chain(False, ())
    step = foreignrules.decide(FORWARD, legacy.read(listing, "FORWARD"), refusing, "SHOAL-1", absent, ["accept"])
    assert (step.before is not None) is comes_before


def test_the_jump_is_added_only_where_the_chain_exists_and_keeps_the_policy():
    chains = [("ip", "filter", "DOCKER-USER"), ("ip6", "filter", "FORWARD"), ("ip6", "other", "DOCKER-USER")]
    listed = [{"chain": dict(zip(("family", "table", "name"), chain, strict=True))} for chain in chains]
    assert userchain.find_in_nftables(json.dumps({"nftables": listed})) == [FORWARD]
    assert userchain.to_nft_commands(FORWARD, exists=True) == "insert rule ip filter FORWARD jump DOCKER-USER"
    assert "hook forward priority 0; }" in userchain.to_nft_commands(FORWARD, exists=False)


async def test_only_containers_with_a_way_out_are_relayed_to_the_proxy():
    nft = SimpleNamespace(run=AsyncMock(return_value='{"nftables": []}'))
    pool = SimpleNamespace(run=AsyncMock(side_effect=[InputChains([IPTABLES]), {}, None]))
    subject = gate.Gate("shoal_1", nft, pool, AsyncMock(), is_enabled=True)
    options = {"four": {}, "six": {"ipv6": True}, "inner": {"internal": True, "ipv6": True}}
    await subject.set_networks(
        [NetworkRecord(id=name, name=name, driver="bridge", bridge=name, **more) for name, more in options.items()]
    )
    await subject.set_proxy_ports([80])
    await subject.check()
    assert [line for line in nft.run.call_args.args[0].splitlines() if "firewall relayed" in line] == [
        'add element ip shoal_1_firewall relayed { "four" . 80, "six" . 80 }',
        'add element ip6 shoal_1_firewall relayed { "six" . 80 }',
    ]


@pytest.mark.parametrize(
    ("source", "status", "is_deleted"),
    [("172.17.0.2", 0x8, True), ("172.17.0.2", 0x18, False), ("172.17.0.2", 0xA, False), ("10.0.0.2", 0x8, False)],
)
def test_only_unanswered_flows_of_containers_without_nat_are_deleted(source, status, is_deleted):
    original = encode_attribute(1 | NESTED, encode_attribute(1, ip_address(source).packed))
    entry = encode_attribute(1 | NESTED, original) + encode_attribute(3, struct.pack("!I", status))
    assert conntrack.tuple_if_unmasqueraded(entry, [ip_network("172.17.0.0/16")]) == (original if is_deleted else b"")


DROP = {"drop": None}
BANNED = {"match": {"op": "==", "left": {"payload": {"protocol": "ip", "field": "saddr"}}, "right": "@banned"}}
UNLISTED = {"match": BANNED["match"] | {"op": "!="}}
SOME_PORT = {"match": {"op": "==", "left": {"payload": {"protocol": "tcp", "field": "dport"}}, "right": 80}}
PUBLISHED = {"map": {"table": "shoal_0123abcd", "name": "tcp_any", "elem": [[80, {}], [81, {}]]}}
FAIL2BAN = ("accept", [SOME_PORT, BANNED, DROP])


@pytest.mark.parametrize(
    ("tables", "place"),
    [
        ({"host": ("drop",), "f2b": FAIL2BAN}, "insert rule inet host in"),
        ({"host": ("accept", [DROP]), "limits": ("accept", [SOME_PORT, DROP])}, "insert rule inet host in"),
        ({"host": ("accept", [UNLISTED, DROP]), "f2b": FAIL2BAN}, "insert rule inet host in"),
        ({"host": ("drop", [BANNED, DROP], [SOME_PORT, DROP], [BANNED, DROP])}, "add rule inet host in index 0"),
    ],
)
def test_both_hints_open_only_the_chains_that_refuse(tables, place):
    objects, chains = [PUBLISHED], []
    for table, (policy, *rules) in tables.items():
        where = {"family": "inet", "table": table}
        listed = [{"chain": where | {"name": "in", "hook": "input", "policy": policy}}]
        listed += [{"rule": where | {"chain": "in", "expr": rule, "handle": 1}} for rule in rules]
        objects += listed
        chain = foreignrules.read(json.dumps({"nftables": listed}))
        chains.append(InputRules(ForeignChain("inet", table, "in"), {"in": chain}))
    command = f"nft {place} tcp dport 80-81 accept"
    assert Hints(hints.choose_openings(chains)).command_to_open("80-81", "tcp") == command
    assert list(closingports.list_closing(objects, {})) == [("80-81/tcp", command)]


@pytest.mark.parametrize(
    ("rules", "place"),
    [
        (["INPUT -i lo -j ACCEPT"], "INPUT"),
        (["INPUT -p tcp -j f2b", "INPUT -j REJECT --reject-with icmp-host-prohibited", "f2b -j RETURN"], "INPUT 2"),
        (["INPUT -m set --match-set crowdsec src -j DROP", "INPUT -s 192.0.2.1/32 -j DROP"], "INPUT 3"),
        (["INPUT ! -s 192.0.2.1/32 -j DROP", "INPUT -m set ! --match-set friends src -j DROP"], "INPUT"),
        (["INPUT -j f2b", "f2b -p tcp -j DROP"], "INPUT"),
    ],
)
def test_both_hints_for_iptables_follow_the_bans(rules, place):
    listing = "\n".join(["-P INPUT DROP", "-N f2b", *(f"-A {rule}" for rule in rules)])
    chain = InputRules(IPTABLES, {name: legacy.read(listing, name) for name in ("INPUT", "f2b")}, is_legacy=True)
    command = f"iptables-legacy -I {place} -p tcp --dport 80:81 -j ACCEPT"
    assert Hints(hints.choose_openings([chain])).command_to_open("80-81", "tcp") == command
    assert list(closingports.list_closing([PUBLISHED], {"iptables-legacy": listing})) == [("80-81/tcp", command)]


def test_bans_alone_do_not_stop_an_upgrade():
    where = {"family": "inet", "table": "f2b"}
    chain, rule = where | {"name": "in", "hook": "input"}, where | {"chain": "in", "expr": FAIL2BAN[1]}
    listing = "-P INPUT ACCEPT\n-N f2b\n-A INPUT -j f2b\n-A f2b -s 192.0.2.1/32 -j REJECT"
    assert not list(closingports.list_closing([PUBLISHED, {"chain": chain}, {"rule": rule}], {"iptables": listing}))


@pytest.mark.parametrize(
    ("chain", "command"),
    [
        (IPTABLES, "iptables -I INPUT -p udp --dport 53 -j ACCEPT"),
        (ForeignChain("inet", "my;table", "in"), "nft insert rule inet 'my;table' in udp dport 53 accept"),
    ],
)
def test_the_command_fits_the_firewall(chain, command):
    assert Hints([Opening(chain)]).command_to_open("53", "udp") == command


async def test_another_programs_names_do_not_become_commands():
    nft = SimpleNamespace(run=AsyncMock())
    chain = ForeignChain("inet", "a; list ruleset", "in")
    assert await hints.read(InputChains([chain]), nft) == Hints([Opening(chain)])
    nft.run.assert_not_called()


def closed(name, *ports, has_ranges=True):
    command = Hints(has_ufw=True).command_to_open
    return NodeFirewall(
        node=name,
        filtered=[
            FilteredPort(
                port=port,
                command=command(*port.split("/")),
                range_command=command(PORT_RANGE, port[-3:]) if has_ranges else "",
            )
            for port in ports
        ],
    )


def list_lines(nodes, only=None):
    return [
        (text.replace(" is not open to everyone", ""), command)
        for text, command in firewalls.group_filtered(nodes, only)
    ]


def test_consecutive_ports_on_the_same_nodes_are_one_line():
    common = [f"{number}/udp" for number in range(9999, 10101)]
    nodes = [closed("m1", *common, "10101/udp", "9998/tcp", "10000/tcp"), closed("w1", *reversed(common))]
    assert list_lines(nodes) == [
        ("port 9998/tcp on m1", "sudo ufw allow 9998/tcp"),
        ("port 10000/tcp on m1", "sudo ufw allow 10000/tcp"),
        ("port range 9999-10100/udp on m1, w1", "sudo ufw allow 9999:10100/udp"),
        ("port 10101/udp on m1", "sudo ufw allow 10101/udp"),
    ]


def test_a_range_opens_no_port_of_another_service():
    assert list_lines([closed("m1", "80/tcp", "81/tcp", "82/tcp")], {"80/tcp", "81/tcp"}) == [
        ("port range 80-81/tcp on m1", "sudo ufw allow 80:81/tcp")
    ]


def test_a_node_of_the_last_release_has_a_line_for_each_port():
    commands = [command for _, command in list_lines([closed("m1", "80/tcp", "81/tcp", has_ranges=False)])]
    assert commands == ["sudo ufw allow 80/tcp", "sudo ufw allow 81/tcp"]


def test_a_route_with_https_needs_the_port_for_http_too():
    node = closed("m1", "80/tcp")
    node.filtered[0].redirects_to = "443/tcp"
    assert list_lines([node], {"443/tcp"}) == [("port 80/tcp on m1", "sudo ufw allow 80/tcp")]
    assert list_lines([node], {"8080/tcp"}) == []
