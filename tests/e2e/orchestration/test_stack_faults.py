"""What nodes that are lost or cut off meanwhile do to rollbacks and to new secrets."""

import pytest

from lab.lab import Lab
from tests.e2e.client import ModernDocker
from tests.e2e.managers import MANAGERS
from tests.e2e.services import Swarm
from tests.support.swarm_cli import HOSTS, wait_running
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("5s")

SLEEP = ("sh", "-c", "trap 'exit 0' TERM; sleep 1d & wait")


@pytest.fixture
def modern_docker(swarm_lab: Lab) -> ModernDocker:
    return ModernDocker(swarm_lab.socket("m2"))


def test_a_rollback_ends_though_a_worker_is_lost_in_the_middle(modern_docker: ModernDocker, swarm_lab: Lab) -> None:
    swarm = Swarm(swarm_lab, "m2")
    rules = ("--update-failure-action", "rollback", "--update-monitor", "1s", "--rollback-delay", "1s")
    where = ("--constraint", "node.role == worker", "--replicas", "6", "--env", "ROUND=1")
    modern_docker.ok("service", "create", "--detach", "--name", "web", *rules, *where, "busybox", *SLEEP)
    wait_running(swarm_lab, "web", 6)
    modern_docker.ok("service", "update", "--detach", "--update-parallelism", "3", "--args", "false", "web")
    swarm.until(lambda: "rollback" in swarm.update_state("web"), "web", "the rollback to begin")
    swarm_lab.power_off("w1")
    swarm.until(lambda: swarm.update_state("web") == "rollback_completed", "web", "the rollback to end")
    tasks = swarm.running("web", 6)
    assert all(task["Spec"]["ContainerSpec"]["Args"] == list(SLEEP) for task in tasks)
    swarm_lab.start("w1")


def test_nodes_that_were_cut_off_get_the_new_secret(modern_docker: ModernDocker, swarm_lab: Lab) -> None:
    modern_docker.ok("secret", "create", "key.1", "-", stdin="SHOAL-SECRET-first")
    modern_docker.ok(
        "service",
        "create",
        "--detach",
        "--name",
        "reads",
        "--mode",
        "global",
        "--stop-grace-period",
        "1s",
        "--secret",
        "source=key.1,target=key",
        "busybox",
        *SLEEP,
    )
    wait_running(swarm_lab, "reads", len(HOSTS))
    there = ModernDocker(swarm_lab.socket("w1"))
    swarm_lab.partition(["w1"], MANAGERS)
    modern_docker.ok("secret", "create", "--label", "shoal.follow=true", "key.2", "-", stdin="SHOAL-SECRET-second")

    def read(client: ModernDocker) -> str:
        names = client.ok("ps", "-q", "--filter", "label=com.docker.swarm.service.name=reads").split()
        return client.run("exec", names[0], "cat", "/run/secrets/key").out if names else ""

    until(lambda: "second" in read(modern_docker), what="the others to have it")
    assert "first" in read(there), "who hears nothing goes on as it was"
    swarm_lab.heal()
    until(lambda: "second" in read(there), what="the node to have it, too")
    modern_docker.ok("service", "rm", "reads")
    until(lambda: modern_docker.run("secret", "rm", "key.1", "key.2").code == 0, what="the secrets to be free")
