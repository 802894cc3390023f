"""Beside programs that let nothing through a host but what they know: dockerd when it was there first, ufw, firewalld.

One host has both engines, the other is the world outside.
"""

import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from lab import engines, hosts, swarm
from lab.dockerd import load
from lab.image import archive, build
from lab.lab import Lab, ping, running
from lab.paths import tool_environment
from tests.e2e.client import Docker
from tests.e2e.conftest import RUN
from tests.support.waiting import DEADLINE_S, until

BACK_S = 1
"""From a disturbance until everything goes through again."""
KNOCK = """
import socket, sys, time
end = time.monotonic() + float(sys.argv[3])
while time.monotonic() < end:
    try:
        with socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=0.2) as web:
            web.sendall(b"GET /hostname HTTP/1.0\\r\\n\\r\\n")
            if b" 200 " in web.recv(100):
                sys.exit(0)
    except OSError:
        pass
    time.sleep(0.02)
sys.exit(1)
"""
"""Asks until it is answered or its time is over."""


@dataclass(frozen=True)
class Both:
    """A host with two engines."""

    lab: Lab
    ours: Docker
    theirs: Docker

    def iptables(self, command: str) -> str:
        """Run a line of shell on the host with the iptables that dockerd uses."""
        names = ("LD_LIBRARY_PATH", "XTABLES_LIBDIR", "PATH")
        settings = [f"{name}={tool_environment()[name]}" for name in names]
        done = self.lab.run("m1", "env", *settings, "sh", "-ec", command)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def reaches_out(self, address: str, within_s: int = DEADLINE_S) -> bool:
        """Whether a container of ours gets a response from there."""
        asked = self.ours.run("exec", "web", "timeout", str(within_s), "wget", "-qO-", f"http://{address}/hostname")
        return asked.code == 0

    def is_reached(self, port: int = 8080, within_s: float = DEADLINE_S) -> bool:
        """Whether the other host gets a response from a container of ours."""
        address = self.lab.host("m1").address
        knock = self.lab.run("m2", sys.executable, "-I", "-S", "-c", KNOCK, address, str(port), str(within_s))
        return knock.returncode == 0


@pytest.fixture(scope="module")
def _both() -> Iterator[Both]:
    with running(f"{RUN}-two", managers=2, registry=False) as lab:
        lab.stop("m1")
        # dockerd refuses what it does not know if it was the one who made a router of the host.
        assert lab.run("m1", "sh", "-c", "echo 0 >/proc/sys/net/ipv4/ip_forward").returncode == 0
        launch = engines.launch("dockerd", mirror=False)
        hosts.start_in(lab.name, lab.host("m1"), launch.argv, env=launch.env)
        socket = engines.socket_outside(hosts.host_run(lab.name, "m1"), "dockerd")
        until(lambda: ping(socket), what="dockerd to answer")
        load(socket, archive(build(), "busybox:latest"))
        lab.start("m1")
        both = Both(lab, Docker(lab.socket("m1")), Docker(socket))
        both.ours.ok("run", "-d", "--name", "web", "-p", "8080:80", "busybox", "httpd", "-f", "-h", "/etc")
        both.theirs.ok("run", "-d", "--name", "theirs", "-p", "8090:80", "busybox", "httpd", "-f", "-h", "/etc")
        both.theirs.ok("run", "-d", "--name", "hidden", "busybox", "httpd", "-f", "-h", "/etc")
        Docker(lab.socket("m2")).ok("run", "-d", "-p", "9000:80", "busybox", "httpd", "-f", "-h", "/etc")
        yield both


@pytest.fixture
def both(_both: Both) -> Iterator[Both]:
    """As dockerd and we left it."""
    rules = _both.iptables("iptables-save -t filter")
    yield _both
    subprocess.run(
        _both.lab.command("m1", ["env", *(f"{k}={v}" for k, v in tool_environment().items()), "iptables-restore"]),
        input=rules,
        text=True,
        check=True,
    )


def outside(both: Both) -> str:
    return f"{both.lab.host('m2').address}:9000"


def test_containers_reach_others_and_are_reached_beside_a_dockerd(both: Both) -> None:
    assert "-P FORWARD DROP" in both.iptables("iptables -S FORWARD")
    assert both.reaches_out(outside(both))
    assert both.is_reached()
    both.ours.ok("network", "create", "own")
    both.ours.ok(
        "run", "-d", "--name", "on-own", "--net", "own", "-p", "8081:80", "busybox", "httpd", "-f", "-h", "/etc"
    )
    assert both.is_reached(8081)
    both.ours.ok("rm", "-f", "on-own")
    both.ours.ok("network", "rm", "own")


def test_firewall_rules_of_another_program_stay_in_effect(both: Both) -> None:
    """Its containers are no nearer to ours than before, and its users' rules count for ours, too."""
    address = both.theirs.ok("inspect", "-f", "{{.NetworkSettings.IPAddress}}", "hidden")
    assert both.lab.run("m1", "curl", "-sf", f"http://{address}/hostname").returncode == 0
    assert not both.reaches_out(address, within_s=1)
    assert both.reaches_out(f"{both.lab.host('m1').address}:8090")
    both.iptables("iptables -I DOCKER-USER -i eth0 -p tcp -m conntrack --ctorigdstport 8080 -j DROP")
    assert not both.is_reached(within_s=1)
    both.iptables("iptables -D DOCKER-USER 1")
    assert both.is_reached()


@pytest.mark.timed
@pytest.mark.parametrize(
    "disturbance",
    [
        "iptables -F FORWARD",
        "iptables -F; iptables -X || true",  # our chain may be back in use between the two
        "nft flush ruleset; iptables -P FORWARD DROP",
        "iptables -P FORWARD ACCEPT; sleep 0.5; iptables -I FORWARD 1 -j REJECT",
    ],
)
def test_blocked_forwarding_is_repaired_within_a_second(both: Both, disturbance: str) -> None:
    both.iptables(disturbance)
    assert both.is_reached(within_s=BACK_S)
    assert both.reaches_out(outside(both), within_s=BACK_S)


def test_overlays_and_the_mesh_work_beside_a_dockerd(both: Both) -> None:
    """One task on each node: the host with both engines is asked for its own and for the other's."""
    swarm.form(both.lab)
    both.ours.ok("network", "create", "-d", "overlay", "app")
    for host, port in (("m1", 8091), ("m2", 8092)):
        both.ours.ok(
            *("service", "create", "--name", f"on-{host}", "--network", "app", "-p", f"{port}:80"),
            *("--constraint", f"node.hostname=={host}", "busybox", "httpd", "-f", "-h", "/etc"),
        )
    for port in (8091, 8092):
        assert both.is_reached(port, within_s=DEADLINE_S)
    task = both.ours.ok("ps", "-q", "--filter", "label=com.docker.swarm.service.name=on-m1")
    for address in ("on-m2", outside(both)):
        both.ours.ok("exec", task, "timeout", "5", "wget", "-qO-", f"http://{address}/hostname")
