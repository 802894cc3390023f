"""Swarm networks under faults, each a named scenario with a deadline; what must hold after each is one thing
(network_invariants.py). CI plays them short, SHOAL_LONG=1 (or `script/lab scenario NAME`) in full; SHOAL_ROUNDS says
how often.
"""

import os
import random
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from lab import swarm
from lab.lab import Lab
from tests.e2e.network_faults import CONTROL, VXLAN, block_traffic
from tests.e2e.network_invariants import CLIENTS, client, join_clients, truth, wait_true
from tests.e2e.networks import HEALED_S, LONG, NET, overlay, resolve, rounds, wait_published, web
from tests.runner import rotation
from tests.support.swarm_cli import HOSTS, cli, wait_running
from tests.support.waiting import until

pytestmark = [pytest.mark.heartbeat("5s"), pytest.mark.timeout(3 * 3600 if LONG else 600)]
SEED = int(os.environ.get("SHOAL_SEED") or rotation.commit_day())
FOLLOW_S = 5
"""After a task ended or began to run, every table says so within this time."""


@pytest.fixture(scope="module")
def _served(_swarm: Lab) -> Iterator[Lab]:
    with overlay(_swarm, NET):
        web(_swarm, "web", "--network", NET, "-p", "8093:80", "--restart-delay", "0s", replicas=5)
        join_clients(_swarm, NET)
        yield _swarm


@pytest.fixture
def served(_served: Lab) -> Iterator[Lab]:
    """The swarm of five with a network, five tasks of `web` and a client on each host, all right; so it is left."""
    wait_true(_served, NET, timeout_s=HEALED_S)
    yield _served
    _served.heal()
    swarm.wait_ready(_served, 5)
    if cli(_served).ok("service", "inspect", "--format", "{{.Spec.Mode.Replicated.Replicas}}", "web").strip() != "5":
        cli(_served).ok("service", "scale", "web=5")
    wait_running(_served, "web", 5)
    wait_running(_served, CLIENTS, 5)


def others(*hosts: str) -> list[str]:
    return [host for host in HOSTS if host not in hosts]


@contextmanager
def cut_off(lab: Lab, host: str) -> Iterator[None]:
    lab.partition([host], others(host))
    try:
        yield
    finally:
        lab.heal()


def test_the_networks_of_a_node_recover_after_a_partition(served: Lab) -> None:
    """5, 15, 30 and 120 seconds in turn, while the rest of the swarm changes."""
    for turn in range(rounds(1, 50)):
        host, seconds = ("w1", "w2")[turn % 2], (5, 15, 30, 120)[turn % 4]
        with cut_off(served, host):
            cut = time.monotonic()
            cli(served).ok("service", "scale", f"web={5 + turn % 2 + 1}")
            time.sleep(max(0, seconds - (time.monotonic() - cut)))
        wait_true(served, NET, timeout_s=HEALED_S)
        swarm.wait_ready(served, 5)
        cli(served).ok("service", "scale", "web=5")
        wait_running(served, "web", 5)
        wait_true(served, NET, timeout_s=HEALED_S)


@pytest.mark.timed
def test_random_task_kills_leave_no_dead_backend(served: Lab) -> None:
    """One to three at once; 2,000 in the long form."""
    rng, killed, wanted = random.Random(SEED), 0, rounds(6, 2_000)
    print(f"seed {SEED}")
    label = "label=com.docker.swarm.service.name=web"
    while killed < wanted:
        for host in rng.sample(HOSTS, rng.randrange(1, 4)):
            for container in cli(served, host).ok("ps", "-q", "--filter", label).split()[:1]:
                killed += not cli(served, host).run("kill", container).code  # it may have ended by itself
        wait_true(served, NET, timeout_s=FOLLOW_S, connect=False, final=False, follow=True)
    wait_running(served, "web", 5)
    wait_true(served, NET, timeout_s=HEALED_S)


def wait_avoided(lab: Lab, host: str, others: int) -> None:
    """Until m1 resolves `tasks.web` to the tasks of all other hosts, and reaches them."""
    container, _ = client(lab, "m1")
    until(
        lambda: len(resolve(lab, "m1", container, "tasks.web")) == others, timeout_s=HEALED_S, what=f"{host} to leave"
    )
    assert cross(lab, "m1", resolve(lab, "m1", container, "tasks.web")) == []


@pytest.mark.parametrize(
    "ports", [pytest.param((VXLAN,), id="vxlan"), pytest.param((CONTROL,), id="control"),
              pytest.param((VXLAN, CONTROL), id="both")],
)  # fmt: skip
def test_a_node_with_blocked_ports(served: Lab, ports: tuple[str, ...]) -> None:
    """What is blocked fails while it is blocked and not longer; what is not goes on."""
    seconds = 40 if LONG else 3
    for _ in range(rounds(1, 5)):
        before = truth(served, NET, "m1")
        with block_traffic(served, "w1", *ports):
            begun = time.monotonic()
            cli(served).ok("service", "scale", "web=7")
            if ports == (VXLAN,):
                wait_avoided(served, "w1", 7 - wait_running(served, "web", 7)["w1"])
            if ports == (CONTROL,):  # what w1 knows leads to tasks that run on
                assert cross(served, "w1", set().union(*before.vips.values())) == []
            time.sleep(max(0, seconds - (time.monotonic() - begun)))
        wait_true(served, NET, timeout_s=HEALED_S)
        cli(served).ok("service", "scale", "web=5")
        swarm.wait_ready(served, 5)
        wait_running(served, "web", 5)
        wait_true(served, NET, timeout_s=HEALED_S)


def cross(lab: Lab, host: str, addresses: set[str]) -> list[str]:
    """Which addresses the client of a host can't connect to."""
    script = (
        "import socket,sys\nfor a in sys.argv[1:]:\n s=socket.socket(); s.settimeout(2)\n"
        " try: s.connect((a,80))\n except OSError as e: print(a,e)"
    )
    _, pid = client(lab, host)
    done = lab.run(host, "nsenter", "-t", str(pid), "-n", sys.executable, "-I", "-c", script, *addresses)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def test_networks_recover_from_a_flapping_link(served: Lab) -> None:
    """Down for a tenth of a second, up for a fifth; a hundred times in the long form."""
    for _ in range(rounds(6, 100)):
        for state, seconds in (("down", 0.1), ("up", 0.2)):
            done = served.run("switch", "ip", "link", "set", "w1", state)
            assert done.returncode == 0, done.stderr
            time.sleep(seconds)
    wait_true(served, NET, timeout_s=HEALED_S)
    swarm.wait_ready(served, 5)


def test_after_a_reboot_of_all_hosts_the_networks_are_right(served: Lab) -> None:
    for _ in range(rounds(1, 3)):
        for host in HOSTS:
            served.power_off(host)
        for host in HOSTS:
            served.start(host)
        swarm.wait_ready(served, 5)
        wait_running(served, "web", 5)
        wait_running(served, "cli", 5)
        wait_true(served, NET, timeout_s=HEALED_S)
        for host in HOSTS:
            wait_published(served, host, 8093)
