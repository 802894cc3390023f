"""The decisions around the host's firewall. The packets' path is in tests/e2e/networking/test_host_firewall.py."""

import json
from ipaddress import IPv4Interface
from types import SimpleNamespace

import pytest

from api.client.responses import error_of
from api.rules.network.nodeaddresses import normalize
from api.types.firewall import FilteredPort, NodeFirewall
from api.types.levels import LEVEL
from api.types.objects import Node, NodeDescription, NodeSpec, NodeState, NodeStatus, Service
from cli.host.doctor.findings import as_text
from cli.host.doctor.firewall import diagnose_published_ports
from cli.swarm.common import firewalls
from cli.swarm.nodes.add import summarize_doctor
from daemon.features.deploychecks.firewalls import SwarmFirewalls
from daemon.features.nodeservice import Nodes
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
    assert firewalls.describe_filtered([*nodes, NodeFirewall(node="w2")], ["80/tcp"]) == [
        "port 80/tcp is not open to everyone on m1, w1. If it should be, run there: sudo ufw allow 80/tcp"
    ]
    findings = list(diagnose_published_ports(nodes[:1]))
    assert [finding.level for finding in findings] == ["warning"] * 2
    assert "ufw allow 53/udp" in str(findings[1])


def test_messages_name_what_concerns_all_ports_of_a_node():
    nodes = [
        NodeFirewall(node="m1"),
        NodeFirewall(node="w1", error="no"),
        NodeFirewall(node="w2", dropping_chains=["inet host pass"]),
        NodeFirewall(node="w3", unchecked="it is down"),
        NodeFirewall(node="w4", unchecked="it is late"),
    ]
    assert firewalls.describe(nodes[:1]) == []
    assert firewalls.describe(nodes) == [
        "published ports are closed to other machines on w1: run sudo shoal doctor there",
        "the chain inet host pass may drop packets for published ports on w2: run sudo shoal doctor there",
        "the firewall could not be checked on w3, w4 (w3: it is down), so ports may be closed there",
    ]
    closed, unchecked = diagnose_published_ports(nodes[:1], nodes)
    assert (closed.level, unchecked.level) == ("warning", "warning")
    assert "closed to other machines on w1" in str(closed)
    assert "could not be checked on w3, w4" in str(unchecked)


def refusing(status: int, message: str):
    def get(path, kind, **query):
        raise error_of(status, None, json.dumps({"message": message}).encode())

    return SimpleNamespace(get=get)


@pytest.mark.parametrize(("read", "name"), [(firewalls.read, "any node"), (firewalls.read_own, "this host")])
def test_a_failed_request_is_reported_unless_the_release_or_the_role_has_no_report(read, name):
    assert firewalls.describe(read(refusing(500, "broken"))) == [
        f"the firewall could not be checked on {name} (broken), so ports may be closed there"
    ]
    assert read(refusing(404, "page not found")) == []
    assert read(refusing(403, "only for administrators")) == []


def test_doctor_keeps_this_hosts_ports_if_the_manager_fails_and_node_add_shows_both():
    own = [NodeFirewall(node="this host", filtered=[FilteredPort(port="80/tcp", command="ufw allow 80/tcp")])]
    findings = list(diagnose_published_ports(own, firewalls.read(refusing(503, "no leader"))))
    shown = "\n".join(summarize_doctor(as_text(findings)))
    assert "port 80/tcp is not open to everyone on this host" in shown
    assert "could not be checked on any node (no leader)" in shown
    (finding,) = diagnose_published_ports(firewalls.read_own(refusing(500, "broken")))
    assert "could not be checked on this host (broken)" in str(finding)


async def test_a_manager_lists_silent_nodes():
    def node(name, level):
        description = NodeDescription(hostname=name, level=level) if level else None
        return Node(id=name, spec=NodeSpec(), description=description, status=NodeStatus(state=NodeState.DOWN))

    async def describe_firewall(ports):
        return NodeFirewall()

    stored = {Node: [node("own", LEVEL), node("down", LEVEL), node("new", 0)], Service: []}
    swarm = SwarmFirewalls(SimpleNamespace(networks=SimpleNamespace(describe_firewall=describe_firewall)))
    swarm._service.nodes = lambda: Nodes(SimpleNamespace(all=stored.get), "own", None)
    listed = [(entry.node, entry.unchecked) for entry in await swarm.list_all()]
    assert listed == [("down", "it is down"), ("new", "it is down"), ("own", "")]
