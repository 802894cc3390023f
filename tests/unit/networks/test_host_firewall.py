"""The decisions around the host's firewall. The packets' path is in tests/e2e/networking/test_host_firewall.py."""

from __future__ import annotations

import json
from ipaddress import IPv4Interface

import pytest

from api.rules.nodeaddresses import normalize
from api.types.firewall import FilteredPort, NodeFirewall
from cli.host.doctor.firewall import diagnose_published_ports
from cli.swarm.common import firewalls
from worker.engine.networks.firewall import gaterules, inputchains, trial
from worker.engine.networks.firewall.gaterules import HostPort
from worker.engine.networks.firewall.rules import IPV4, IPV6


def chains(*entries: str) -> inputchains.InputChains:
    keys = ("family", "table", "name", "hook")
    listed = [{"chain": dict(zip(keys, entry.split(), strict=False), type="filter")} for entry in entries]
    return inputchains.parse(json.dumps({"nftables": listed}))


def test_only_another_programs_input_chain_is_a_firewall():
    assert not chains("ip shoal_1234abcd_mesh input input", "ip filter FORWARD forward", "bridge b in input")
    assert chains("ip6 filter INPUT input")


@pytest.mark.parametrize(
    ("chain", "command"),
    [
        ("ip filter INPUT input", "iptables -I INPUT -p udp --dport 53 -j ACCEPT"),
        ("inet my;table in input", "nft insert rule inet 'my;table' in udp dport 53 accept"),
    ],
)
def test_the_command_fits_the_firewall(chain, command):
    assert inputchains.command_to_open(chains(chain), "53/udp") == command


def test_each_family_has_its_own_ports_and_nodes():
    ports = [HostPort("tcp", "0.0.0.0", 80), HostPort("udp", "10.0.0.1", 53), HostPort("tcp", "::", 81)]
    four, six = (gaterules.list_elements(family, ports, [], ["10.0.0.2", "fd00::2"], {}) for family in (IPV4, IPV6))
    assert {key for _, key, _ in four} == {'"lo"', "10.0.0.2", "tcp . 80", "10.0.0.1 . udp . 53"}
    assert {key for _, key, _ in six} == {'"lo"', "fd00::2", "tcp . 81"}


def test_only_addresses_of_nodes_reach_the_rules():
    texts = ["10.0.0.2", "", "0.0.0.0", "10.0.0.0/8", "a.example", "1.2.3.4 }", "FD00:0::2", "fe80::1%a }", "10.0.0.2"]
    assert normalize(texts) == ["10.0.0.2", "fd00::2", "fe80::1"]


def test_a_port_is_tried_where_strangers_arrive():
    addresses = {"lan": [IPv4Interface("10.0.0.254/24")], "wan": [IPv4Interface("192.0.2.7/32")]}
    ports = [HostPort("tcp", address, 80) for address in ("0.0.0.0", "10.0.0.254", "127.0.0.1", "::")]
    attempts = [(one.link, str(one.source)) for one in trial.plan_attempts(ports, addresses, {"wan"}, 0)]
    assert attempts == [("wan", "198.51.100.1"), ("lan", "10.0.0.253")]


def test_messages_name_the_nodes_and_the_command():
    closed = [FilteredPort(port=port, command=f"ufw allow {port}") for port in ("80/tcp", "53/udp")]
    nodes = [NodeFirewall(node=name, filtered=closed) for name in ("m1", "w1")]
    assert firewalls.describe([*nodes, NodeFirewall(node="w2"), NodeFirewall(node="w3", error="no")], ["80/tcp"]) == [
        "port 80/tcp is not open to everyone on m1, w1. If it should be, run there: ufw allow 80/tcp",
        "published ports are closed to other machines on w3: run shoal doctor there",
    ]
    findings = list(diagnose_published_ports(nodes[0]))
    assert [finding.level for finding in findings] == ["warning"] * 2
    assert "ufw allow 53/udp" in str(findings[1])
