"""Services through faults, each a named scenario: exact counts after it, and nothing twice."""

import json
import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab import swarm
from lab.lab import Lab
from lab.paths import VENV_BIN
from tests.e2e.client import Docker, ModernDocker
from tests.e2e.managers import leader
from tests.e2e.services import Swarm, spec
from tests.runner import rotation
from tests.support.service_faults import replicas, total, until_exact
from tests.support.swarm_cli import HOSTS, containers, node_is
from tests.support.waiting import until

SEED = rotation.commit_day()


def test_the_leader_killed_in_the_middle_of_an_update_a_scale_and_a_removal(swarm_lab: Lab) -> None:
    api = Swarm(swarm_lab)
    config = {"UpdateConfig": {"Parallelism": 1}}
    for name in ("updated", "scaled", "removed"):
        api.create(spec(name, **replicas(4), **config))
    old = {name: {task["ID"] for task in until_exact(swarm_lab, name, 4)} for name in ("updated", "scaled", "removed")}
    first = leader(swarm_lab, "m1")
    assert first is not None
    via = Swarm(swarm_lab, next(host for host in ("m1", "m2", "m3") if host != first))
    via.update("updated", spec("updated", **replicas(4), **config, container={"Env": ["A=2"]}))
    until(lambda: len(via.tasks("updated")) > 5, what="the update to be under way")
    via.update("scaled", spec("scaled", **replicas(12), **config))
    via.remove("removed")
    swarm_lab.kill(first)
    try:
        until(lambda: leader(swarm_lab, via.host) not in (None, first), what="a new leader")
    finally:
        swarm_lab.start(first)
    # First of all: between two slots of the update four tasks run as well.
    until(lambda: via.update_state("updated") == "completed", what="the update to be completed")
    updated = until_exact(swarm_lab, "updated", 4, via.host)
    assert {tuple(task["Spec"]["ContainerSpec"]["Env"]) for task in updated} == {("A=2",)}
    scaled = {task["ID"] for task in until_exact(swarm_lab, "scaled", 12, via.host)}
    assert old["scaled"] <= scaled, "what ran runs on"
    until(lambda: total(swarm_lab, "removed") == 0, what="no container to be left")
    swarm.wait_ready(swarm_lab, 5)


def test_all_hosts_lose_power_and_come_back_in_any_order(swarm_lab: Lab) -> None:
    api = Swarm(swarm_lab)
    api.create(spec("kept", **replicas(7)))
    api.create(spec("everywhere", Mode={"Global": {}}))
    until_exact(swarm_lab, "kept", 7)
    until_exact(swarm_lab, "everywhere", 5)
    order = list(HOSTS)
    random.Random(SEED).shuffle(order)
    print(f"order {order} seed {SEED}")
    for host in order:
        swarm_lab.power_off(host)
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(swarm_lab.start, order))
    swarm.wait_ready(swarm_lab, 5)
    until_exact(swarm_lab, "kept", 7)
    until_exact(swarm_lab, "everywhere", 5)


def test_tasks_come_back_to_a_node_that_was_away(swarm_lab: Lab) -> None:
    api = Swarm(swarm_lab)
    # The CLI says busybox:latest when it sends a spec back, which would be an update.
    api.create(spec("even", **replicas(10), container={"Image": "busybox:latest"}))
    until_exact(swarm_lab, "even", 10)
    api.docker.ok("node", "update", "--availability", "drain", "w1")
    try:
        until(lambda: containers(swarm_lab, "even", ("w1",)) == {"w1": []}, what="w1 to be empty")
        until_exact(swarm_lab, "even", 10)
    finally:
        api.docker.ok("node", "update", "--availability", "active", "w1")
    # The dry run, and then the label. The dry run reads the manager's own state, which may lag behind the leader's.
    dry_run = ("m1", str(VENV_BIN / "shoal"), "debug", "rebalance")
    (plan,) = until(lambda: json.loads(swarm_lab.run(*dry_run).stdout) or None, what="a plan")
    assert (plan["Service"], plan["MovesPerMinute"]) == ("even", 0)
    assert [move["Target"] for move in plan["Moves"]] == ["w1", "w1"]
    assert swarm_lab.run("w2", str(VENV_BIN / "shoal"), "debug", "rebalance").returncode == 1, "no manager"
    bad = api.docker.bad("service", "update", "--label-add", "shoal.rebalance=often", "even").err
    assert "shoal.rebalance: 'often' is not a number" in bad
    before = {task["ID"] for task in api.tasks("even", "running")}
    api.docker.ok("service", "update", "--label-add", "shoal.rebalance=60", "even")
    until(lambda: len(containers(swarm_lab, "even", ("w1",))["w1"]) == 2, what="two tasks on w1")
    after = {task["ID"] for task in until_exact(swarm_lab, "even", 10)}
    assert len(after - before) == 2
    assert all(len(found) == 2 for found in containers(swarm_lab, "even").values())


@pytest.mark.timed
@pytest.mark.heartbeat("1s")
def test_a_worker_paused_for_less_than_its_grace_loses_nothing(swarm_lab: Lab) -> None:
    api = Swarm(swarm_lab)
    api.create(spec("still", **replicas(5)))
    before = {task["ID"] for task in until_exact(swarm_lab, "still", 5)}
    swarm_lab.kill("w1", signal.SIGSTOP)
    try:
        time.sleep(1.5)
    finally:
        swarm_lab.kill("w1", signal.SIGCONT)
    time.sleep(2)  # a node that was given up would have lost its tasks by now
    assert {task["ID"] for task in until_exact(swarm_lab, "still", 5)} == before


@pytest.mark.heartbeat("1s")
def test_a_worker_paused_for_longer_loses_its_tasks_and_has_no_duplicates_after(swarm_lab: Lab) -> None:
    api = Swarm(swarm_lab)
    api.create(spec("moved", **replicas(10)))
    until_exact(swarm_lab, "moved", 10)
    assert len(containers(swarm_lab, "moved", ("w1",))["w1"]) == 2
    swarm_lab.kill("w1", signal.SIGSTOP)
    try:
        until(node_is(swarm_lab, "w1", "Down"), what="w1 to be down")
        others = tuple(host for host in HOSTS if host != "w1")
        until(lambda: sum(map(len, containers(swarm_lab, "moved", others).values())) == 10, what="ten others")
    finally:
        swarm_lab.kill("w1", signal.SIGCONT)
    until(node_is(swarm_lab, "w1", "Ready"), what="w1 to be ready")
    until_exact(swarm_lab, "moved", 10)
    assert containers(swarm_lab, "moved", ("w1",))["w1"] == []


@pytest.mark.heartbeat("1s")
def test_a_node_removed_while_its_tasks_run(swarm_lab: Lab) -> None:
    api = Swarm(swarm_lab)
    api.create(spec("left", **replicas(5)))
    until_exact(swarm_lab, "left", 5)
    (row,) = [row for row in swarm.nodes(swarm_lab, "m1") if row["Hostname"] == "w2"]
    worker = Docker(swarm_lab.socket("w2"))
    api.docker.ok("node", "rm", "--force", row["ID"])
    try:
        until_exact(swarm_lab, "left", 5)
        until(lambda: containers(swarm_lab, "left", ("w2",)) == {"w2": []}, what="w2 to stop its containers")
    finally:
        if worker.ok("info", "--format", "{{.Swarm.LocalNodeState}}") != "inactive":
            worker.ok("swarm", "leave", "--force")
        token = api.docker.ok("swarm", "join-token", "-q", "worker")
        worker.ok("swarm", "join", "--token", token, f"{swarm_lab.host('m1').address}:2377")
        swarm.wait_ready(swarm_lab, 5)


@pytest.mark.heartbeat("1s")
def test_tasks_come_back_to_a_node_that_lost_its_power(swarm_lab: Lab) -> None:
    """What ended with it counts as no failure there, which would keep the node empty for five minutes."""
    api = Swarm(swarm_lab)
    labels = {"Labels": {"shoal.rebalance": "60"}}
    api.create(spec("light", **replicas(10), **labels))
    until_exact(swarm_lab, "light", 10)
    swarm_lab.power_off("w1")
    until(node_is(swarm_lab, "w1", "Down"), what="w1 to be missed")
    others = {row["ID"] for row in swarm.nodes(swarm_lab, "m1") if row["Hostname"] != "w1"}
    # The node is down a moment before the orchestrator replaces its tasks.
    until(lambda: {task["NodeID"] for task in api.running("light", 10)} == others, what="all tasks on the other nodes")
    swarm_lab.start("w1")
    until(lambda: len(containers(swarm_lab, "light", ("w1",))["w1"]) == 2, what="two tasks on w1")


@pytest.mark.heartbeat("1s")
def test_a_job_loses_its_leader_and_a_worker_in_the_middle(swarm_lab: Lab) -> None:
    first = leader(swarm_lab, "m1")
    assert first is not None
    modern_docker = ModernDocker(swarm_lab.socket(next(host for host in ("m1", "m2", "m3") if host != first)))
    modern_docker.ok("service", "create", "-d", "--mode", "replicated-job", "--name", "long", "--replicas", "12",
             "--max-concurrent", "6", "busybox", "sleep", "2")  # fmt: skip

    def job() -> str:
        return modern_docker.ok("service", "ls", "--format", "{{.Replicas}}", "--filter", "name=long")

    until(lambda: "(0/" not in job(), what="the first to be done")
    swarm_lab.kill("w1", signal.SIGSTOP)
    swarm_lab.kill(first)
    try:
        until(lambda: modern_docker.run("service", "ls").code == 0, what="a new leader")
        until(lambda: job().endswith("(12/12 completed)"), what="the job to end")
    finally:
        swarm_lab.kill("w1", signal.SIGCONT)
        swarm_lab.start(first)
    swarm.wait_ready(swarm_lab, 5)
    until(lambda: total(swarm_lab, "long") == 0, what="nothing to run any more")
    # The nodes tell their managers a moment after the end of a container.
    until(lambda: job() == "0/6 (12/12 completed)", what="the managers to know")
