"""Tasks that leave their node without a gap, and tasks that outlast the absence of their node."""

from typing import Any

import pytest

from api.errors import InvalidArgument
from api.types.objects import TaskState
from api.types.swarm import GlobalService, ReplicatedJob, ServiceMode, ServiceSpec
from tests.simulation.services.oracle import serves
from tests.simulation.services.scenarios import Scenario, spec_of
from tests.simulation.services.specs import LOCAL, NFS, POOL, with_constraint, with_image, with_label

GLOBAL = ServiceMode(global_=GlobalService())
JOB = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1))


def watch(swarm: Scenario) -> list[tuple[int, int]]:
    """From now on, after each commit: how many tasks serve, and how many containers run."""
    seen: list[tuple[int, int]] = []
    swarm.observe = lambda _: seen.append((sum(map(serves, swarm.tasks("web"))), len(swarm.running())))
    return seen


@pytest.mark.parametrize("cause", ["drain", "node label", "constraint", "drain during an update"])
def test_with_start_first_the_replacement_serves_before_the_task_stops(swarm: Scenario, cause: str) -> None:
    swarm.create(spec_of(order="start-first", constraint=POOL))
    (node,), seen = swarm.nodes(), watch(swarm)
    if cause == "node label":
        swarm.update_node(node, labels={"pool": "b"})
    elif cause == "constraint":
        swarm.update(with_constraint, f"node.id!={node}")
    else:
        swarm.update(with_image, "v1" if cause == "drain" else "v2", wait_s=0.1)
        swarm.drain(node)
    swarm.wait(15)
    assert min(seen)[0] == 1
    assert len(swarm.nodes()) == 1
    assert swarm.nodes() != [node]


def test_with_start_first_rebalancing_leaves_no_gap(swarm: Scenario) -> None:
    swarm.drain("n2", "n3", wait_s=0)
    swarm.create(spec_of({"shoal.rebalance": "6"}, replicas=3, order="start-first"))
    seen = watch(swarm)
    for node in ("n2", "n3"):
        swarm.update_node(node, availability="active")
    swarm.wait(30)
    assert (min(seen)[0], sorted(swarm.nodes())) == (3, ["n1", "n2", "n3"])


@pytest.mark.parametrize("replicas", [2, 3])
def test_min_available_holds_through_drains_of_several_nodes(swarm: Scenario, replicas: int) -> None:
    swarm.create(spec_of({"shoal.min-available": "2"}, replicas=replicas))
    swarm.add_node()
    seen = watch(swarm)
    swarm.drain("n1", "n2", "n3")
    assert (min(seen)[0], swarm.nodes()) == (2, ["n4"] * replicas)
    assert replicas == 2 or max(containers for _, containers in seen) == 3, "stop-first holds if a task can be spared"


@pytest.mark.parametrize("labels", [{}, {"shoal.min-available": "1"}])
def test_two_tasks_never_share_a_volume(swarm: Scenario, labels: dict[str, str]) -> None:
    swarm.create(spec_of(labels, order="start-first", mount=NFS))
    (node,), seen = swarm.nodes(), watch(swarm)
    swarm.drain(node, wait_s=320)
    assert max(containers for _, containers in seen) == len(swarm.nodes()) == 1
    assert swarm.nodes() != [node]


@pytest.mark.parametrize(
    ("spec", "reason"),
    [
        (spec_of(order="start-first", constraint="node.id==n1"), "its replacement has no node: no suitable node"),
        (spec_of({"shoal.min-available": "3"}, mode=GLOBAL), "fewer than 3 tasks would serve without it"),
    ],
)
def test_a_blocked_drain_says_why_and_proceeds_at_its_deadline(swarm: Scenario, spec: ServiceSpec, reason: str) -> None:
    swarm.create(with_label(spec, "shoal.drain-timeout", "2m"))
    swarm.drain("n1", wait_s=60)
    swarm.depose()
    swarm.elect()
    swarm.wait(55)
    assert "n1" in swarm.nodes()
    (task,) = swarm.run(swarm.control.list_tasks({"node": ["n1"]}))
    (report,) = swarm.run(swarm.control.service_reports("web"))
    problems = {problem.what: problem.why for problem in swarm.run(swarm.control.problems())}
    assert task.status.err.startswith(f"its node is drained, but {reason}")
    assert report.leaving[0].reason.startswith(reason)
    assert problems["The drain of host-n1 is waiting for web"].startswith(reason)
    swarm.wait(10)
    assert "n1" not in swarm.nodes()


def test_a_drain_that_is_cancelled_restarts_nothing(swarm: Scenario) -> None:
    swarm.create(spec_of(order="start-first", constraint="node.id==n1", mount=LOCAL))
    before, seen = swarm.ids(), watch(swarm)
    swarm.drain("n1")
    swarm.update_node("n1", availability="active")
    swarm.wait(400)
    assert {task.id for task in swarm.tasks("web")} == swarm.ids() == before
    assert set(seen) == {(1, 1)}


PINNED: list[dict[str, Any]] = [
    {"constraint": "node.id==n1"},
    {"labels": {"shoal.volumes": "stay"}, "mount": LOCAL},
    {"mode": GLOBAL},
    {"restart": "none"},
    {"mode": JOB, "sleep_s": 1000, "restart": "on-failure", "constraint": "node.id==n1"},
]


@pytest.mark.parametrize("options", PINNED)
def test_a_task_that_nothing_replaced_keeps_running(swarm: Scenario, options: dict[str, Any]) -> None:
    swarm.create(spec_of(**options))
    before = swarm.ids()
    swarm.lose_node("n1")
    swarm.wait(60)
    (counts,) = swarm.control.count_tasks([swarm.service("web")])
    (shown,) = swarm.run(swarm.control.list_tasks({"node": ["n1"]}))
    assert (counts.running_tasks, shown.desired_label) == (len(before) - 1, "shutdown")
    assert shown.status.err.startswith("its node is down")
    swarm.return_node("n1")
    swarm.wait(15)
    assert {task.id for task in swarm.tasks("web")} == swarm.ids() == before
    assert {task.status.err for task in swarm.run(swarm.control.list_tasks({}))} == {""}
    assert swarm.control.count_tasks([swarm.service("web")])[0].running_tasks == len(before)


def test_a_task_that_was_replaced_stops_when_its_node_returns(swarm: Scenario) -> None:
    swarm.create(spec_of())
    swarm.lose_node("n1")
    swarm.wait(3)
    assert sorted(swarm.nodes()) == ["n1", "n2"]
    swarm.return_node("n1")
    swarm.wait(3)
    assert swarm.nodes() == ["n2"]


@pytest.mark.parametrize("away_s", [0.05, 0.2, 0.5, 1, 3])
def test_a_node_that_returns_while_the_replacement_starts_leaves_no_gap(swarm: Scenario, away_s: float) -> None:
    swarm.create(spec_of())
    wanted = []
    swarm.observe = lambda _: wanted.append(
        sum(task.desired_state is task.status.state is TaskState.RUNNING for task in swarm.tasks("web"))
    )
    swarm.lose_node("n1")
    swarm.wait(away_s)
    swarm.return_node("n1")
    swarm.wait(15)
    assert min(wanted) == len(swarm.nodes()) == 1


def test_a_pinned_task_starts_again_at_once_after_a_power_loss(swarm: Scenario) -> None:
    swarm.create(spec_of(constraint="node.id==n1"))
    swarm.lose_node("n1", power=True)
    swarm.wait(60)
    swarm.return_node("n1")
    swarm.wait(3)
    assert swarm.nodes() == ["n1"]


def test_a_job_that_completed_while_its_node_was_away_is_done(swarm: Scenario) -> None:
    swarm.create(spec_of(mode=JOB, sleep_s=30, restart="on-failure", constraint="node.id==n1"))
    swarm.lose_node("n1")
    swarm.wait(60)
    swarm.return_node("n1")
    swarm.wait(60)
    assert swarm.runs() == [[TaskState.COMPLETE]]


@pytest.mark.parametrize(
    ("label", "value", "example"),
    [
        *(("shoal.min-available", value, "shoal.min-available=2") for value in ("", "-1", "50%", "9" * 99)),
        *(("shoal.drain-timeout", value, "shoal.drain-timeout=10m") for value in ("", "10", "-1s", "9" * 400 + "h")),
        ("shoal.after", "db:healthy", "db,migrate:completed"),
    ],
)
def test_an_invalid_value_is_refused_with_an_example(swarm: Scenario, label: str, value: str, example: str) -> None:
    with pytest.raises(InvalidArgument, match=f"label {label}: .* Example: {example}"):
        swarm.create(spec_of({label: value}))
