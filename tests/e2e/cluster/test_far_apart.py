"""Five nodes in three sites, 150 ms and lost packets between them: all that works on one switch works here."""

import os
import re
import time
from collections.abc import Iterator

import pytest

from lab import swarm
from lab.lab import Lab, running
from lab.paths import VENV_BIN
from lab.state import Distance
from tests.e2e.conftest import RUN
from tests.e2e.managers import LONG, MANAGERS, cli, is_settled, label, leader
from tests.support.waiting import until

SITES = [["m1", "w1"], ["m2", "w2"], ["m3"]]
HOSTS = [name for site in SITES for name in site]
FAR = Distance(round_trip_ms=150, jitter_ms=10, loss_percent=1)
QUIET_S = 600 if LONG else 15
pytestmark = pytest.mark.timeout(QUIET_S + 600)


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    """Each node is ready when its join is answered."""
    with running(f"{RUN}-far", managers=3, workers=2) as found:
        found.apart(SITES, FAR)
        address = found.host("m1").address
        cli(found).ok("swarm", "init", "--advertise-addr", address)
        for count, name in enumerate(("w1", "w2", "m2", "m3"), 2):
            token = cli(found).ok("swarm", "join-token", "-q", "manager" if name in MANAGERS else "worker")
            cli(found, name).ok("swarm", "join", "--token", token, f"{address}:2377")
            assert [row["Status"] for row in swarm.nodes(found, "m1")] == ["Ready"] * count, name
        until(lambda: is_settled(found, 5), what="three managers that vote")
        yield found


def elections(lab: Lab) -> int:
    """The highest term that any manager has heard of."""
    terms = [re.findall(r"raft leadership term=(\d+)", lab.log(name).read_text()) for name in MANAGERS]
    return max(int(term) for found in terms for term in found)


def hosts_of(lab: Lab, service: str, image: str = "") -> list[str]:
    """Where its tasks run."""
    rows = cli(lab).rows("service", "ps", service, "--filter", "desired-state=running")
    return sorted(r["Node"] for r in rows if r["CurrentState"].startswith("Running") and r["Image"].startswith(image))


def test_a_service_is_spread_updated_and_reached_from_everywhere(lab: Lab) -> None:
    docker = cli(lab)
    docker.ok("network", "create", "-d", "overlay", "app")
    every = ("--network", "app", "--stop-grace-period", "1s")
    web = ("--name", "web", *every, "--replicas", "5", "--update-parallelism", "2")
    docker.ok("service", "create", *web, "busybox", "httpd", "-f", "-h", "/etc")
    until(lambda: hosts_of(lab, "web") == sorted(HOSTS), what="a task on each node")
    docker.ok("service", "update", "--image", "busybox:1.35", "web")
    until(lambda: hosts_of(lab, "web", "busybox:1.35") == sorted(HOSTS), what="the update to end")

    # One task at one site, for all: by the gate of each node, and from a container there.
    one = ("--name", "one", *every, "--publish", "8080:80", "--constraint", "node.hostname == m3")
    docker.ok("service", "create", *one, "busybox", "httpd", "-f", "-h", "/etc")
    until(lambda: hosts_of(lab, "one") == ["m3"], what="the task on m3")
    name = lab.run("m3", "sh", "-c", "docker exec $(docker ps -qf name=one) hostname").stdout
    assert name
    inside = "docker exec $(docker ps -qf name=web) timeout 9 wget -qO- http://one/hostname"
    for host in HOSTS:
        for ask in ("curl -s -m 9 http://127.0.0.1:8080/hostname", inside):
            until(lambda h=host, a=ask: lab.run(h, "sh", "-c", a).stdout == name, what=f"{host}: {ask}")  # type: ignore[misc]
    docker.ok("service", "rm", "web", "one")


def test_root_rotation_renews_the_certificate_of_every_node(lab: Lab) -> None:
    """A new root is in force when every node has a certificate of it."""
    shoald = str(VENV_BIN / "shoal")
    assert lab.run("m2", shoald, "ca", "rotate").returncode == 0
    until(lambda: "no rotation" in lab.run("m3", shoald, "ca", "status").stdout, what="the new root")
    assert all("certificate renewed" in lab.log(host).read_text() for host in HOSTS)


def test_a_lost_leader_is_replaced(lab: Lab) -> None:
    until(lambda: is_settled(lab, 5), what="a sound swarm")
    first = leader(lab, "m1")
    assert first is not None
    others = [name for name in MANAGERS if name != first]
    lab.kill(first)
    began = time.monotonic()
    until(lambda: label(cli(lab, others[0]), "after"), what="a write through another manager")
    print(f"written {time.monotonic() - began:.1f} s after the leader was lost")
    lab.start(first)
    until(lambda: is_settled(lab, 5, others[0]), what="a sound swarm")


def test_high_latency_causes_no_election(lab: Lab) -> None:
    """SHOAL_LONG=1: for ten minutes. No node is missed either."""
    until(lambda: is_settled(lab, 5), what="a sound swarm")
    before, began = elections(lab), time.monotonic()
    down = {name: lab.log(name).read_text().count("node down") for name in MANAGERS}
    while time.monotonic() - began < QUIET_S:
        assert elections(lab) == before, f"after {time.monotonic() - began:.0f} s"
        time.sleep(1)
    assert {name: lab.log(name).read_text().count("node down") for name in MANAGERS} == down
    assert is_settled(lab, 5)
    print(f"{QUIET_S} s without an election, load {os.getloadavg()[0]:.1f}")
