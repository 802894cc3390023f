"""WireGuard on hosts whose addresses, firewall or past are in its way."""

import json

import pytest

from lab import hosts, swarm
from lab.lab import HOST_BIN, running
from lab.paths import program, tool_environment
from tests.e2e.conftest import RUN
from tests.support.laptop import SHOAL
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("5s")

BLOCK = "table inet provider { chain input { type filter hook input priority 0; udp dport 51820 drop; }; }"


@pytest.fixture
def lab():
    with running(f"{RUN}-wgfaults", managers=1, workers=1) as made:
        for name in ("m1", "w1"):
            made.provide_wireguard(name)
        yield made


def wireguard(lab, *words, status=0):
    done = lab.run("m1", SHOAL, "wireguard", *words, timeout_s=300)
    assert done.returncode == status, done
    return done.stdout + done.stderr


def nft(lab, commands):
    return hosts.run_in(lab.name, lab.host("w1"), [str(program("nft")), commands], env=tool_environment())


def wait_for_worker(lab, state):
    """Returns its error."""

    def find():
        workers = [node for node in json.loads(wireguard(lab, "--json"))["Nodes"] if node["Node"] == "w1"]
        return next((node for node in workers if node["State"] == state), None)

    return until(find, what=f"w1 to be {state}", interval_s=1)["Error"]


def join(lab):
    token = lab.docker("m1", "swarm", "join-token", "-q", "worker").strip()
    lab.docker("w1", "swarm", "join", "--token", token, lab.host("m1").address)


def reaches(lab, address):
    """From a host outside the swarm. A refusal shows that packets pass both ways."""
    return lab.run("registry", "curl", "-m", "3", f"http://{address}:1/").returncode == 7


def test_a_host_keeps_its_own_addresses_in_the_subnet(lab):
    swarm.form(lab)
    for name, address in (("w1", "198.18.5.2/24"), ("registry", "198.18.5.1/24")):
        assert lab.run(name, "ip", "address", "add", address, "dev", "eth0").returncode == 0
    assert "w1: the host's address 198.18.5.2 is in WireGuard's subnet" in wireguard(lab, "on", status=1)

    lab.run("w1", "ip", "address", "del", "198.18.5.2/24", "dev", "eth0")
    lab.run("w1", "ip", "address", "add", "198.19.0.2/15", "dev", "eth0")
    assert "is a part of the host's network 198.18.0.0/15" in wireguard(lab, "on", status=1)

    lab.run("w1", "ip", "address", "del", "198.19.0.2/15", "dev", "eth0")
    wireguard(lab, "on")
    lab.run("w1", "ip", "address", "add", "198.18.5.2/24", "dev", "eth0")
    assert "198.18.5.2" in wait_for_worker(lab, "failed")
    assert reaches(lab, "198.18.5.2")
    assert "udp dport { 4789, 4799 } drop" in nft(lab, "list table inet shoal_wireguard")
    assert "WireGuard does not work here" in lab.run("w1", "sh", "-c", f"PATH={HOST_BIN}:$PATH {SHOAL} doctor").stdout


def test_a_host_that_joins_later_keeps_a_network_behind_its_route(lab):
    swarm.form(lab, members=["m1"])
    wireguard(lab, "on")
    route = ("198.18.0.0/15", "via", lab.host("registry").address)
    assert lab.run("registry", "ip", "address", "add", "198.18.5.1/32", "dev", "lo").returncode == 0
    assert lab.run("w1", "ip", "route", "add", *route).returncode == 0

    def assert_only_vxlan_is_dropped():
        assert lab.run("w1", "curl", "-sS", "-m", "3", "http://198.18.5.1:1/").returncode == 7
        assert "via" in lab.run("w1", "ip", "route", "get", "198.18.5.1").stdout
        assert "udp dport { 4789, 4799 } drop" in nft(lab, "list table inet shoal_wireguard")

    join(lab)
    assert "is a part of the host's network 198.18.0.0/15" in wait_for_worker(lab, "failed")
    assert_only_vxlan_is_dropped()
    lab.stop("w1")
    lab.start("w1")
    assert_only_vxlan_is_dropped()
    assert lab.run("w1", "ip", "route", "del", *route).returncode == 0
    wait_for_worker(lab, "ready")


def test_a_node_that_joins_later_is_ready_only_with_a_working_tunnel_and_a_key_of_its_own(lab):
    swarm.form(lab, members=["m1"])
    wireguard(lab, "on")
    nft(lab, BLOCK)
    nft(lab, "add chain inet provider output { type filter hook output priority 0; }")
    nft(lab, "add rule inet provider output udp dport 51820 drop")
    join(lab)
    assert "no response from m1: firewalls must allow UDP port 51820" in wait_for_worker(lab, "failed")
    nft(lab, "delete table inet provider")
    wait_for_worker(lab, "ready")

    key_file = hosts.host_lib(lab.name, "w1") / "shoal/wireguard.key"
    old_key = key_file.read_text()
    lab.stop("w1")
    lab.run("w1", "rm", "-r", "/var/lib/shoal/swarm")
    wait_for_worker(lab, "down")
    lab.start("w1")
    join(lab)
    wait_for_worker(lab, "ready")
    assert key_file.read_text() != old_key
