"""Two containers of a single-replica service never write to its volume at the same time."""

import itertools

import pytest

from lab import swarm
from lab.lab import running
from tests.e2e.conftest import RUN
from tests.e2e.services import NS, Swarm, spec
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("1s")

WRITER = ("sh", "-c", "while true; do hostname >> /v/writers; sleep 0.05; done")
"""As process 1 the shell ignores SIGTERM, so it writes for the whole grace period."""
CONTAINER = {"Mounts": [{"Type": "volume", "Source": "data", "Target": "/v"}], "StopGracePeriod": 2 * NS}


@pytest.fixture(scope="module")
def cluster():
    with running(f"{RUN}-writer", workers=1) as lab:
        swarm.form(lab)
        yield lab


def test_a_new_task_starts_after_the_old_container_has_exited(cluster, monkeypatch):
    monkeypatch.delenv("DOCKER_API_VERSION")
    manager = Swarm(cluster)
    body = spec("db", *WRITER, container=CONTAINER, task={"Placement": {"Constraints": ["node.hostname==w1"]}})
    manager.create(body)
    (first,) = manager.running("db")

    cluster.kill("w1")
    manager.until(lambda: manager.tasks("db", "pending"), "db", "the node to count as down")
    for replicas in (0, 1):  # the node gets the order to stop the task together with its successor
        manager.docker.ok("service", "scale", "--detach", f"db={replicas}")
    cluster.start("w1")
    (second,) = manager.running("db")

    manager.remove("db")
    manager.create(body)
    (third,) = manager.running("db")

    expected = [task["Status"]["ContainerStatus"]["ContainerID"][:12] for task in (first, second, third)]

    def writers():
        lines = Swarm(cluster, "w1").inside(third, "cat", "/v/writers").split()
        return [name for name, _ in itertools.groupby(lines)] if expected[-1] in lines else None

    assert until(writers, what="the last task's first write") == expected


def test_start_first_with_a_local_volume_prints_a_warning(cluster, monkeypatch):
    monkeypatch.delenv("DOCKER_API_VERSION")
    docker = Swarm(cluster).docker
    flags = ("-d", "--replicas", "0", "--mount", "src=data,dst=/v", "--update-order", "start-first")
    assert "writable local volume data" in docker.run("service", "create", "--name", "risky", *flags, "busybox").err
    assert "writable local volume data" in docker.run("service", "update", "-d", "--force", "risky").err
    safe = docker.run("service", "update", "-d", "--update-order", "stop-first", "risky")
    assert (safe.code, safe.err) == (0, "")
