"""WireGuard between nodes, with wireguard-go where the kernel has none. The tests share a swarm, and run in order."""

import contextlib
import json
import sys

import pytest

from lab import hosts, swarm
from lab.lab import HOST_BIN, running
from lab.network import GATEWAY
from lab.paths import WIREGUARD_TOOLS, program, tool_environment
from tests.e2e.client import ModernDocker, fetch
from tests.e2e.conftest import RUN
from tests.e2e.network_load import Load
from tests.support.capture import capture_packets
from tests.support.laptop import SHOAL
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("5s")

TEXT = "content-of-the-site"
SERVER = f"mkdir /www; echo {TEXT} >/www/index.html; exec httpd -f -h /www"
SEND = """
import socket, sys
header = bytes([8, 0, 0, 0]) + (int(sys.argv[2]) << 8).to_bytes(4)
frame = bytes.fromhex("ffffffffffff" "020000000001" "88b5") + b"forged-frame".ljust(50)
socket.socket(socket.AF_INET, socket.SOCK_DGRAM).sendto(header + frame, (sys.argv[1], 4789))
"""


@pytest.fixture(scope="module")
def lab():
    with running(f"{RUN}-wg", managers=1, workers=2, behind_nat=["w2"]) as made:
        swarm.form(made, members=["m1", "w1"])
        docker(made, "m1", "network", "create", "-d", "overlay", "--attachable", "net")
        create = ("service", "create", "-q", "--init", "--network=net", "--update-monitor=1ms")
        docker(
            made,
            "m1",
            *create,
            "--name=web",
            "-p8080:80",
            "--constraint=node.hostname==w1",
            "busybox",
            "sh",
            "-c",
            SERVER,
        )
        docker(made, "m1", *create, "--name=client", "--mode=global", "busybox", "sleep", "1d")
        yield made


def docker(lab, host, *words):
    return ModernDocker(lab.socket(host)).ok(*words).strip()


def wireguard(lab, *words, status=0):
    done = lab.run("m1", SHOAL, "wireguard", *words, timeout_s=300)
    assert done.returncode == status, done
    return done.stdout + done.stderr


def nft(lab, host, commands):
    return hosts.run_in(lab.name, lab.host(host), [str(program("nft")), commands], env=tool_environment())


def in_client(lab, host, script):
    container = docker(lab, host, "ps", "-qf", "name=client")
    return ModernDocker(lab.socket(host)).run("exec", container, "sh", "-c", script).out.strip() if container else ""


def wait_served(lab, host):
    until(lambda: in_client(lab, host, "timeout 3 wget -qO- web") == TEXT, what=f"web to serve {host}")


def capture(lab, link, *enter):
    return capture_packets(lab.command("w1", enter), link, lab.environment())


def is_readable(lab):
    with capture(lab, "eth0") as packets:
        wait_served(lab, "m1")
        assert fetch(lab, "registry", f"http://{lab.host('m1').address}:8080/").strip() == TEXT
    assert packets
    return TEXT.encode() in packets


def accepts_plain_vxlan(lab):
    (network,) = json.loads(docker(lab, "m1", "network", "inspect", "net"))
    vni = network["Options"]["com.docker.network.driver.overlay.vxlanid_list"]
    with capture(lab, "vxlan0", "nsenter", f"--net=/run/shoal/overlay/{network['Id']}") as packets:
        hosts.run_in(lab.name, lab.host("registry"), [sys.executable, "-I", "-c", SEND, lab.host("w1").address, vni])
        wait_served(lab, "m1")
    return b"forged-frame" in packets


@contextlib.contextmanager
def no_failed_request(lab):
    inside = int(docker(lab, "m1", "inspect", "-f", "{{.State.Pid}}", docker(lab, "m1", "ps", "-qf", "name=client")))
    loads = (
        Load(lab, "m1", ("web", 80), rate=20, inside=inside),
        Load(lab, "registry", (lab.host("m1").address, 8080), rate=20),
    )
    try:
        yield
    finally:
        results = [future.result() for future in loads]
    assert [result["bad"] for result in results] == [[], []]
    assert all(result["good"] for result in results)


def test_wireguard_stays_off_if_a_node_cannot_use_it(lab):
    lab.provide_wireguard("m1")
    (hosts.host_run(lab.name, "w1") / "lab/bin").mkdir(parents=True, exist_ok=True)
    (broken := hosts.host_run(lab.name, "w1") / "lab/bin/wg").write_text("#!/bin/sh\necho broken >&2; exit 1\n")
    broken.chmod(0o755)
    assert "stays off:\n  w1: wg genkey failed: broken" in wireguard(lab, "on", status=1)
    assert wireguard(lab) == "WireGuard is off\n"
    assert is_readable(lab)
    assert accepts_plain_vxlan(lab)


def test_enabling_wireguard_fails_no_request_and_encrypts_the_traffic(lab):
    lab.provide_wireguard("w1")
    with no_failed_request(lab):
        assert "WireGuard is on" in wireguard(lab, "on")
    assert not is_readable(lab)
    assert not accepts_plain_vxlan(lab)
    assert in_client(lab, "m1", "cat /sys/class/net/eth0/mtu") == "1370"
    key = (hosts.host_lib(lab.name, "w1") / "shoal/wireguard.key").read_bytes().strip()
    managers_files = (path for path in hosts.host_lib(lab.name, "m1").glob("shoal/swarm/**/*") if path.is_file())
    assert not any(key in path.read_bytes() for path in [*managers_files, lab.log("w1")])


def test_wireguard_outlives_the_daemon_and_its_rules_are_repaired(lab):
    lab.kill("w1")
    assert not is_readable(lab)
    lab.start("w1")
    nft(lab, "w1", "delete table inet shoal_wireguard")
    until(lambda: "shoal_wireguard" in nft(lab, "w1", "list tables"), what="the rules to return")
    assert not accepts_plain_vxlan(lab)


def test_the_doctor_names_its_port_if_a_firewall_lacks_it(lab):
    nft(lab, "w1", "table inet filter { chain input { type filter hook input priority 0; policy drop; }; }")
    try:
        assert "no rule allows 51820/udp" in lab.run("w1", "sh", "-c", f"PATH={HOST_BIN}:$PATH {SHOAL} doctor").stdout
    finally:
        nft(lab, "w1", "delete table inet filter")


def test_a_worker_behind_nat_is_relayed_and_loses_access_when_it_is_removed(lab):
    lab.provide_wireguard("w2")
    token = docker(lab, "m1", "swarm", "join-token", "-q", "worker")
    docker(lab, "w2", "swarm", "join", "--token", token, lab.host("m1").address)
    wait_served(lab, "w2")
    status = json.loads(wireguard(lab, "--json"))
    *_, behind = status["Nodes"]
    assert (status["Relay"], behind["Endpoint"], behind["BehindNat"]) == ("m1", GATEWAY, True)
    assert not is_readable(lab)
    refused = ModernDocker(lab.socket("m1")).bad("node", "promote", "w2")
    assert "w2 is behind NAT, so it cannot be a manager" in refused.err

    def peers():
        return "".join(lab.run(host, str(WIREGUARD_TOOLS / "wg"), "show", "shoal-wg").stdout for host in ("m1", "w1"))

    assert peers().count(f"{behind['Address']}/32") == 2
    assert "lose their overlay networks: w2" in wireguard(lab, "off", status=1)
    docker(lab, "m1", "node", "rm", "--force", "w2")
    until(lambda: f"{behind['Address']}/32" not in peers(), what="the peer to be removed")


def test_wireguard_is_enabled_again_if_a_firewall_drops_plain_vxlan(lab):
    rule = 'type filter hook input priority 0; iifname != "shoal-wg" udp dport 4789 drop;'
    nft(lab, "w1", f"table inet provider {{ chain input {{ {rule} }}; }}")
    try:
        refusal = wireguard(lab, "off", status=1)
        assert "WireGuard is on again" in refusal
        assert "UDP port 4789" in refusal
        wait_served(lab, "m1")
    finally:
        nft(lab, "w1", "delete table inet provider")


def test_disabling_wireguard_fails_no_request(lab):
    with no_failed_request(lab):
        assert wireguard(lab, "off") == "WireGuard is off\n"
    assert is_readable(lab)
    until(lambda: "shoal_wireguard" not in nft(lab, "w1", "list tables"), what="the rules to be removed")
    assert not (hosts.host_lib(lab.name, "m1") / "shoal/wireguard.key").exists()
