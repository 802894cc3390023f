"""Published ports obey the host's firewall, exactly as a listening program does."""

import json
import os
import re
import shlex
import signal
from collections.abc import Iterator

import pytest

from lab.lab import running
from lab.paths import VENV_BIN
from tests.e2e.conftest import RUN
from tests.integration.shoald import Api
from tests.support import firewallsite
from tests.support.deploy import Project
from tests.support.firewalls import FILES, FIREWALLS, SET_UP, in_root
from tests.support.firewallsite import (
    CONTAINER,
    CONTAINER6,
    HOST_MODE,
    MESH_HERE,
    MESH_THERE,
    PORTS,
    PROGRAM,
    STRANGER,
    Site,
    watching,
)
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(
    not FILES.exists(), reason="the firewalls are not in .tools: run script/bootstrap --test"
)


@pytest.fixture(scope="module")
def _site() -> Iterator[Site]:
    with running(f"{RUN}-fw", managers=1, workers=1) as lab:
        yield firewallsite.set_up(lab)


@pytest.fixture
def site(_site: Site) -> Iterator[Site]:
    _site.expect(_site.without_firewall)
    yield _site
    _site.admin(FIREWALLS["ufw"].turn_off)


def test_a_host_without_a_firewall_has_no_further_rule(site):
    assert not site.has_gate()
    assert "clsact" not in site.shell("m1", "tc", "qdisc", "show", "dev", "lo")
    nothing = {"Filtered": [], "Error": "", "DroppingChains": [], "Unchecked": ""}
    assert site.get("/swarm/firewalls") == [{"Node": name, **nothing} for name in ("m1", "w1")]
    for port in (PROGRAM, CONTAINER, CONTAINER6, HOST_MODE, MESH_HERE):
        assert site.without_firewall[site.address, port, "tcp"] == site.lab.host(STRANGER).address


def test_ufw_rules_for_sources_and_interfaces_apply(site):
    site.admin(FIREWALLS["ufw"].turn_on)
    rule = "to any port 7000:7005 proto tcp"
    opened = site.only(*PORTS, protocols=["tcp"])
    ipv4 = {target: seen for target, seen in opened.items() if target in site.ipv4}
    for allowed, wanted in (
        (f"from {site.lab.host(STRANGER).address} {rule}", ipv4),
        (f"from 10.99.0.77 {rule}", {}),
        (f"in on eth0 {rule}", opened),
        (f"in on eth7 {rule}", {}),
        ("80", {}),  # the containers' own port
    ):
        site.admin(f"ufw allow {allowed}")
        site.expect(wanted)
        site.admin(f"ufw delete allow {allowed}")
    site.admin("ufw allow 7000:7005/tcp; ufw allow out 4789/udp; ufw default deny outgoing")
    site.expect(ipv4, site.ipv4)
    site.admin("ufw default allow outgoing")


def test_a_manager_says_which_nodes_filter_ports(site):
    site.admin(FIREWALLS["nftables"].turn_on)
    site.allow("nftables", set(PORTS) - {MESH_THERE})
    filtered = {node["Node"]: [entry["Port"] for entry in node["Filtered"]] for node in site.get("/swarm/firewalls")}
    assert filtered == {"m1": [f"{MESH_THERE}/tcp", f"{MESH_THERE}/udp"], "w1": []}


def test_a_deployment_says_that_the_port_of_its_route_is_closed(site, tmp_path):
    labels = {"shoal.http.host": "shop.test", "shoal.http.port": "80", "shoal.http.tls": "off"}
    web = {"image": "busybox", "init": True, "command": "httpd -f", "deploy": {"labels": labels}}
    project = Project(Api(site.lab.socket("m1")).at("1.44"), tmp_path)
    project.write({"compose.yaml": json.dumps({"services": {"web": web}})})
    site.admin(FIREWALLS["nftables"].turn_on)
    assert "port 80/tcp is not open to everyone on m1. If it should be" in project.deploy("shop")
    site.allow("nftables", [80], ["tcp"])
    assert "not open" not in project.deploy("shop")
    project.command("rm", "shop", "--yes")


@pytest.fixture
def project(site, tmp_path):
    web = {"image": "busybox", "init": True, "command": "httpd -f", "ports": ["8080:80"]}
    web["deploy"] = {"placement": {"constraints": ["node.hostname == m1"]}}
    project = Project(Api(site.lab.socket("m1")).at("1.44"), tmp_path)
    project.write({"compose.yaml": json.dumps({"services": {"web": web}})})
    assert "\nfirewall " not in project.deploy("shop")
    yield project
    project.command("rm", "shop", "--yes")


def test_a_deployment_names_a_forward_chain_that_drops(site, project):
    site.admin("nft 'table inet host { chain relay { type filter hook forward priority 0; policy drop; }; }'")
    summary = project.deploy("shop")
    assert "\nfirewall  the chain inet host relay may drop packets for published ports on m1:" in summary
    assert site.ask([(site.address, MESH_HERE, "tcp")]) == {}
    findings = site.lab.run("m1", "shoal", "doctor").stdout
    site.admin("\n".join(re.findall("nft insert rule inet host relay .*? accept", findings)))
    assert "\nfirewall " not in project.deploy("shop")
    assert site.ask([(site.address, MESH_HERE, "tcp")])


def test_a_deployment_and_doctor_name_a_node_that_does_not_respond(site, project):
    assert "could not be checked" not in site.lab.run("m1", "shoal", "doctor").stdout
    site.lab.kill("w1", signal.SIGSTOP)
    try:
        summary, findings = project.deploy("shop"), site.lab.run("m1", "shoal", "doctor").stdout
    finally:
        site.lab.kill("w1", signal.SIGCONT)
    assert summary.count("the firewall could not be checked on w1 (") == 1
    assert "warning  ports: the firewall could not be checked on w1 (" in findings


def test_forward_rules_that_name_an_interface_still_apply(site):
    firewallsite.check_forward_rules(site)


def test_rules_that_overwrite_marks_lose_no_connection(site):
    """wg-quick and many routers restore the flow's mark to each packet."""
    site.admin(FIREWALLS["iptables"].turn_on + "\niptables -t mangle -A PREROUTING -j CONNMARK --restore-mark")
    site.allow("iptables", [PROGRAM, CONTAINER, MESH_THERE])
    site.expect(site.only(PROGRAM, CONTAINER, MESH_THERE))


def test_no_first_packet_is_lost(site):
    """`SHOAL_LONG=1` has the full counts."""
    firewallsite.check_no_loss(site, "ufw", *((100_000, 10_000) if os.environ.get("SHOAL_LONG") else (1000, 200)))


def test_a_new_interface_that_is_a_bridge_obeys_too(site):
    firewallsite.check_new_bridge(site)


def test_removed_rules_and_filters_are_restored(site):
    site.admin(FIREWALLS["nftables"].turn_on)
    site.allow("nftables", [PROGRAM, CONTAINER])
    site.expect(site.only(PROGRAM, CONTAINER))
    name = next(word for word in site.admin("nft list tables").split() if word.endswith("_firewall"))
    for family in ("ip", "netdev"):
        for damage in ("flush", "delete"):
            site.admin(f"nft {damage} table {family} {name}")
            site.expect(site.only(PROGRAM, CONTAINER))
    site.shell("m1", "tc", "qdisc", "del", "dev", "lo", "clsact")
    site.expect(site.only(PROGRAM, CONTAINER))


def test_ports_stay_closed_if_the_kernel_cannot_return_packets(site):
    """The qdisc `ingress` takes the place of the one that the daemon needs."""
    site.admin(FIREWALLS["nftables"].turn_on)
    site.allow("nftables", [PROGRAM, CONTAINER])
    until(site.has_gate)
    site.lab.stop("m1")
    site.shell("m1", "sh", "-ec", "tc qdisc del dev lo clsact; tc qdisc add dev lo ingress")
    site.lab.start("m1")
    try:
        assert site.get("/debug/firewall")["Error"]
        assert {port for _, port, _ in site.ask(site.ipv4)} == {PROGRAM}
    finally:
        site.shell("m1", "tc", "qdisc", "del", "dev", "lo", "ingress")
    assert not site.get("/debug/firewall")["Error"]
    site.expect(site.only(PROGRAM, CONTAINER))


def test_it_holds_without_the_daemon_and_during_its_start(site):
    firewallsite.check_without_daemon(site, "ufw")


def test_it_holds_at_boot(site):
    site.lab.power_off("m1")
    turn_on = shlex.join(in_root(f"{FIREWALLS['ufw'].turn_on}; ufw allow {PROGRAM}; ufw allow {CONTAINER}"))
    with watching(site) as reached:
        site.lab.start("m1", program=["sh", "-ec", f'{SET_UP}{turn_on}; exec {VENV_BIN}/shoald "$@"', "sh"])
        site.boot("m1")
        published = [target for target in site.ipv4 if target[1] != PROGRAM]
        site.eventually_equal(lambda: set(site.ask(published, host="m1")), set(published))
        site.expect(site.only(PROGRAM, CONTAINER))
    assert reached == {PROGRAM, CONTAINER}


def test_a_setting_lets_ports_bypass_the_firewall(site):
    site.admin(FIREWALLS["ufw"].turn_on)
    site.expect({})
    site.lab.stop("m1")
    site.lab.start("m1", program=[f"{VENV_BIN}/shoald", "--ports-bypass-firewall"])
    try:
        assert {port for _, port, _ in site.ask(site.ipv4)} == set(PORTS) - {PROGRAM}
        assert not site.has_gate()
        assert not site.shell("m1", "tc", "filter", "show", "dev", "lo", "egress")
    finally:
        site.lab.stop("m1")
        site.lab.start("m1")
    assert site.ask() == {}


@pytest.mark.parametrize("name", FIREWALLS)
def test_a_port_is_as_open_as_a_listening_program(site, name):
    """The older iptables come last, because their tables stay until the next boot."""
    firewallsite.check_like_a_program(site, name)
