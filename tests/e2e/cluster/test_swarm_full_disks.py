"""A swarm of five with a full manager, a full worker and a worker whose records are lost keeps its services up, and is
whole again by itself once there is room."""

from collections.abc import Iterator

import pytest

from base import faultpoint
from lab import swarm
from lab.lab import Lab, running
from tests.e2e.client import Docker
from tests.e2e.conftest import RUN
from tests.e2e.managers import is_settled
from tests.e2e.services import Swarm
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("5s")

DATA = "/var/lib/shoal"


@pytest.fixture
def five() -> Iterator[Lab]:
    """Two of the hosts have small disks."""
    with running(f"{RUN}-disks", managers=3, workers=2, registry=False) as lab:
        for host in ("m2", "w1"):
            lab.stop(host)
            lab.run(host, "mount", "-t", "tmpfs", "-o", "size=128m", "tmpfs", DATA)
            lab.start(host)
        swarm.form(lab)
        yield lab


def containers_of(services: Swarm, service: str, host: str) -> list[str]:
    rows = Docker(services.lab.socket(host)).rows("ps", "--no-trunc", "--filter", f"name={service}.")
    return sorted(row["ID"] for row in rows)


def test_disks_fail_in_a_swarm(five: Lab) -> None:
    services = Swarm(five)
    Docker(five.socket("m1")).ok("service", "create", "--name", "web", "--replicas", "5", "busybox", "sleep", "99999")
    services.running("web", 5)
    before = {host: containers_of(services, "web", host) for host in five.state().hosts}
    for host in ("m2", "w1"):
        five.run(host, "sh", "-c", f"cat /dev/zero > {DATA}/filler")
    five.kill("w2")
    five.run("w2", "sh", "-c", f"rm {DATA}/engine.db*")
    five.start("w2")

    Docker(five.socket("m1")).ok("service", "scale", "web=10")
    services.running("web", 10)
    now = {host: containers_of(services, "web", host) for host in before}
    assert {host: set(before[host]) - set(now[host]) for host in now} == {host: set() for host in now}
    assert len(containers_of(services, "web", "w1")) == len(before["w1"]), "a full node gets no more"
    (ended,) = containers_of(services, "web", "w1")[:1]
    Docker(five.socket("w1")).ok("kill", ended)
    until(lambda: ended not in str(services.tasks("web", "running")), what="the end to be known")
    services.running("web", 10)

    for host in ("m2", "w1"):
        five.run(host, "rm", f"{DATA}/filler")
    until(lambda: is_settled(five, 5), what="a whole swarm")
    services.running("web", 10)


@pytest.mark.parametrize("one_of", [3, 8])
def test_writes_of_records_fail_on_nodes(one_of: int) -> None:
    """Tasks fail and are tried again, and every node runs what its tasks say."""
    with running(f"{RUN}-writes", managers=1, workers=1, registry=False) as lab:
        swarm.form(lab)
        for host in lab.state().hosts:
            lab.stop(host)
            lab.start(host, env={faultpoint.FAILING: str(one_of)})
        swarm.wait_ready(lab, 2)
        services, docker = Swarm(lab), Docker(lab.socket("m1"))
        fast = ("--restart-delay", "100ms", "--stop-grace-period", "500ms", "--update-failure-action", "continue")
        docker.ok("service", "create", "--name", "web", "--replicas", "4", *fast, "busybox:latest", "sleep", "99999")
        services.running("web", 4)
        docker.ok("service", "update", "--env-add", "A=1", "--update-parallelism", "0", "web")
        docker.ok("service", "scale", "web=6")
        services.until(
            lambda: all("A=1" in str(task["Spec"]) for task in services.running("web", 6)),
            *("web", "the update of all tasks"),
        )
        told = {task["Status"]["ContainerStatus"]["ContainerID"] for task in services.running("web", 6)}

        def run() -> set[str]:
            return {container for host in lab.state().hosts for container in containers_of(services, "web", host)}

        until(lambda: run() == told, what="the containers of the tasks, and no others")
        docker.ok("service", "rm", "web")
        until(lambda: not run(), what="the containers to go")
