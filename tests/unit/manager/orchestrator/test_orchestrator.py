"""The planners: slots, restarts, updates, removal. Values in, values out, at made-up times."""

import msgspec
import pytest
from msgspec.structs import replace

from api.server.convert.swarm import task_view
from api.types.genericresource import counted_resource
from api.types.objects import Meta, Node, NodeState, Service, Task, TaskState, TaskStatus, UpdateStatus
from api.types.swarm import GlobalService, RestartPolicy, ServiceMode, UpdateConfig
from base.clock import NS
from manager.dispatcher.statuses import merge_status
from manager.orchestrator.plan import plan_removal
from manager.orchestrator.reaper import reap
from tests.support.orchestrator import S, plan, replaced_slots, summary
from tests.unit.manager import make

# --- replicas ----------------------------------------------------------------------------------------------------


def test_a_new_service_gets_one_task_per_slot() -> None:
    found = plan(make.service(3), [])
    assert summary(found) == [[("new", slot, "running")] for slot in (1, 2, 3)]
    task = found.groups[0][0]
    assert (task.status.state, task.spec_version, task.node_id) == (S.NEW, 1, "")


def test_a_converged_service_is_left_alone() -> None:
    service = make.service(2)
    found = plan(service, [make.task(service, 1), make.task(service, 2, state=S.PENDING, on="")])
    assert (found.groups, found.service, found.wake_at) == ([], None, None)


def test_scaling_up_fills_the_gaps() -> None:
    service = make.service(3)
    found = plan(service, [make.task(service, 2)])
    assert [group[0][1] for group in summary(found)] == [1, 3]


def test_scaling_down_takes_what_does_not_run_then_from_the_fullest_node() -> None:
    service = make.service(2)
    tasks = [
        make.task(service, 1, on="n1"),
        make.task(service, 2, on="n1"),
        make.task(service, 3, on="n2"),
        make.task(service, 4, on="n2", state=S.PREPARING),
    ]
    found = plan(service, tasks)
    assert summary(found) == [[(tasks[3].id, 4, "remove")], [(tasks[1].id, 2, "remove")]]


def test_scaling_to_nothing_removes_all_with_their_history() -> None:
    service = make.service(0)
    old = make.task(service, 1, state=S.FAILED, desired=S.SHUTDOWN)
    found = plan(service, [old, make.task(service, 1)])
    assert [put.desired_state for group in found.groups for put in group] == [S.REMOVE, S.REMOVE]


def test_a_removed_service_takes_its_tasks_along() -> None:
    service = make.service()
    going = make.task(service, 2, desired=S.REMOVE)
    groups = plan_removal([make.task(service, 1), going])
    assert [[put.desired_state for put in group] for group in groups] == [[S.REMOVE]]


# --- restarts ----------------------------------------------------------------------------------------------------


def test_a_failed_task_is_followed_by_one_that_waits_for_the_delay() -> None:
    service = make.service(task=make.template(restart=RestartPolicy(delay=7 * NS)))
    failed = make.task(service, 1, state=S.FAILED)
    found = plan(service, [failed])
    assert summary(found) == [[(failed.id, 1, "shutdown"), ("new", 1, "ready")]]
    ended = msgspec.structs.replace(failed, desired_state=S.SHUTDOWN)
    waiting = make.task(service, 1, state=S.READY, desired=S.READY, created=10_000)
    early = plan(service, [ended, waiting], now=10_006)
    assert (early.groups, early.wake_at) == ([], 10_007 * NS)
    assert summary(plan(service, [ended, waiting], now=10_007)) == [[(waiting.id, 1, "running")]]


def test_a_task_that_fails_while_it_waits_is_followed_after_the_delay() -> None:
    service = make.service()
    ended = make.task(service, 1, state=S.REJECTED, desired=S.SHUTDOWN)
    rejected = make.task(service, 1, state=S.REJECTED, desired=S.READY, created=100)
    early = plan(service, [ended, rejected], now=101)
    assert (early.groups, early.wake_at) == ([], 105 * NS)
    assert len(plan(service, [ended, rejected], now=105).groups[0]) == 2
    mended = make.service(task=make.template("busybox:2"), version=2)
    assert replaced_slots(plan(mended, [ended, rejected], now=101)) == [1], "a new spec need not wait"


def test_the_default_delay_is_five_seconds() -> None:
    service = make.service()
    ended = make.task(service, 1, state=S.FAILED, desired=S.SHUTDOWN)
    waiting = make.task(service, 1, state=S.READY, desired=S.READY, created=100)
    assert plan(service, [ended, waiting], now=101).wake_at == 105 * NS


@pytest.mark.parametrize(
    ("ran_s", "delay", "desired"), [(10, None, "running"), (9, None, "ready"), (3600, 5 * NS, "ready")]
)
def test_a_task_that_has_worked_restarts_at_once_unless_a_delay_is_given(ran_s, delay, desired) -> None:
    service = make.service(task=make.template(restart=RestartPolicy(delay=delay)))
    failed = make.task(service, 1, state=S.FAILED, at=5000)
    failed = replace(failed, status=replace(failed.status, ran_at=failed.status.timestamp - ran_s * NS))
    assert summary(plan(service, [failed], now=5000))[0][1] == ("new", 1, desired)


@pytest.mark.parametrize(
    ("before", "after", "force", "desired"),
    [(None, 5 * NS, 0, "ready"), (5 * NS, None, 0, "running"), (None, 5 * NS, 1, "running")],
)
def test_a_changed_delay_applies_to_the_tasks_that_were_kept(before, after, force, desired) -> None:
    old = make.service(task=make.template(restart=RestartPolicy(delay=before)))
    template = replace(make.template(restart=RestartPolicy(delay=after)), force_update=force)
    service = make.service(task=template, version=2)
    failed = make.task(old, 1, state=S.FAILED, at=5000)
    failed = replace(failed, status=replace(failed.status, ran_at=failed.status.timestamp - 3600 * NS))
    assert summary(plan(service, [failed], now=5000))[0][1] == ("new", 1, desired)


def test_no_delay_starts_at_once() -> None:
    service = make.service(task=make.template(restart=RestartPolicy(delay=0)))
    found = plan(service, [make.task(service, 1, state=S.COMPLETE)])
    assert summary(found)[0][1] == ("new", 1, "running")


@pytest.mark.promise("services.create.b11", "services.update.b12")
def test_failures_in_a_row_are_counted_until_a_task_has_run_for_a_while() -> None:
    service = make.service()
    slot = [make.task(service, 1, state=S.FAILED, at=100)]
    for number in (1, 2, 3):
        after = plan(service, slot, now=200 * number).groups[0][-1]
        assert (after.failures, after.failing_since) == (number, 100 * NS)
        made = make.task(service, 1, state=S.FAILED, at=300)
        slot.append(msgspec.structs.replace(after, meta=made.meta, status=made.status))
    steady = msgspec.structs.replace(slot[-1].status, ran_at=200 * NS)
    slot[-1] = msgspec.structs.replace(slot[-1], status=steady)
    assert plan(service, slot, now=1_000).groups[0][-1].failures == 0


@pytest.mark.parametrize(
    ("condition", "state", "restarts"),
    [
        ("any", S.COMPLETE, True),
        ("any", S.FAILED, True),
        ("on-failure", S.COMPLETE, False),
        ("on-failure", S.FAILED, True),
        ("on-failure", S.REJECTED, True),
        ("none", S.FAILED, False),
    ],
)
def test_the_restart_condition_decides_whether_an_ended_task_is_replaced(
    condition: str, state: TaskState, restarts: bool
) -> None:
    service = make.service(task=make.template(restart=RestartPolicy(condition=condition)))
    ended = make.task(service, 1, state=state)
    found = plan(service, [ended])
    assert len(found.groups[0]) == (2 if restarts else 1)
    # Once it is written down, nothing more happens: the plan is stable.
    if not restarts:
        settled = msgspec.structs.replace(ended, desired_state=S.SHUTDOWN)
        assert plan(service, [settled]).groups == []


@pytest.mark.promise("services.create.b12", "services.update.b13")
@pytest.mark.parametrize(
    ("attempts", "failures", "restarts"), [(2, 1, True), (2, 2, True), (2, 3, False), (0, 50, True)]
)
def test_max_attempts_limits_restarts(attempts: int, failures: int, restarts: bool) -> None:
    service = make.service(task=make.template(restart=RestartPolicy(max_attempts=attempts)))
    tasks = [make.task(service, 1, state=S.FAILED, desired=S.SHUTDOWN) for _ in range(failures - 1)]
    tasks.append(make.task(service, 1, state=S.FAILED))
    assert (len(plan(service, tasks).groups[0]) == 2) is restarts


def test_rejections_for_a_full_disk_use_up_no_attempts() -> None:
    service = make.service(task=make.template(restart=RestartPolicy(max_attempts=1)))
    rejected = [make.task(service, 1, state=S.REJECTED, desired=S.SHUTDOWN) for _ in range(3)]
    rejected = [replace(task, status=replace(task.status, err="no space left on /var/lib/shoal")) for task in rejected]
    assert len(plan(service, [*rejected, make.task(service, 1, state=S.FAILED)]).groups[0]) == 2


@pytest.mark.promise("services.create.b13", "services.update.b14")
@pytest.mark.parametrize(("window", "restarts"), [(0, False), (50, True), (500, False)])
def test_attempts_count_within_the_window(window: int, restarts: bool) -> None:
    policy = RestartPolicy(max_attempts=1, window=window * NS)
    service = make.service(task=make.template(restart=policy))
    first = make.task(service, 1, state=S.FAILED, desired=S.SHUTDOWN, at=100)
    second = make.task(service, 1, state=S.FAILED, at=200)
    assert (len(plan(service, [first, second]).groups[0]) == 2) is restarts


def test_attempts_of_another_spec_do_not_count() -> None:
    service = make.service(task=make.template(restart=RestartPolicy(max_attempts=1)), version=9)
    old = make.task(service, 1, state=S.FAILED, desired=S.SHUTDOWN, version=3)
    assert len(plan(service, [old, make.task(service, 1, state=S.FAILED)]).groups[0]) == 2


# --- nodes -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "bad",
    [
        make.node("n1", state=NodeState.DOWN),
        make.node("n1", availability="drain"),
    ],
)
def test_tasks_leave_a_node_that_is_down_or_drained(bad: Node) -> None:
    service = make.service()
    running = make.task(service, 1, on="n1")
    found = plan(service, [running], bad, make.node("n2"))
    until_replaced = "running" if bad.status.state is NodeState.DOWN else "shutdown"
    assert summary(found) == [[(running.id, 1, until_replaced), ("new", 1, "ready")]]


def test_a_paused_node_keeps_its_tasks() -> None:
    service = make.service(task=make.template(constraints=["node.labels.zone == a"]))
    assert plan(service, [make.task(service, 1)], make.node("n1", availability="pause")).groups == []


def test_a_node_that_no_longer_meets_the_constraints_loses_its_tasks() -> None:
    service = make.service(task=make.template(constraints=["node.labels.zone == a"]))
    running = make.task(service, 1, on="n1")
    assert plan(service, [running], make.node("n1", labels={"zone": "a"})).groups == []
    ((moved, _),) = plan(service, [running], make.node("n1", labels={"zone": "b"})).groups
    assert moved.status.err == "assigned node no longer meets constraints"
    stopped = merge_status(moved, TaskStatus(state=S.SHUTDOWN))
    assert stopped is not None
    assert stopped.status.err == moved.status.err, "the node's report leaves the reason"
    assert [task_view(task).status.state for task in (moved, stopped)] == ["running", "rejected"], "as dockerd shows it"


def test_a_drained_tasks_successor_waits_until_it_has_stopped() -> None:
    service = make.service()
    stopping = make.task(service, 1, on="n1", desired=S.SHUTDOWN, updated=9_990)
    waiting = make.task(service, 1, on="n2", state=S.READY, desired=S.READY)
    drained = make.node("n1", availability="drain")
    early = plan(service, [stopping, waiting], drained, make.node("n2"))
    assert (early.groups, early.wake_at) == ([], 10_050 * NS)
    late = plan(service, [stopping, waiting], drained, make.node("n2"), now=10_050)
    assert summary(late) == [[(waiting.id, 1, "running")]], "a grace period of an hour leaves no slot empty"
    needs = msgspec.structs.replace(waiting, node_id="n1", generic_resources=[counted_resource("gpu", 1)])
    assert plan(service, [stopping, needs], make.node("n1"), now=10_050).groups == [], "the earlier task still has it"
    stopped = msgspec.structs.replace(stopping, status=msgspec.structs.replace(stopping.status, state=S.SHUTDOWN))
    found = plan(service, [stopped, waiting], drained, make.node("n2"))
    assert summary(found) == [[(waiting.id, 1, "running")]]
    found = plan(service, [stopping, waiting], make.node("n1", state=NodeState.DOWN), make.node("n2"))
    assert summary(found) == [[(waiting.id, 1, "running")]]


def test_tasks_of_a_removed_node_are_orphaned_and_replaced() -> None:
    service = make.service()
    lost = make.task(service, 1, on="gone")
    found = plan(service, [lost])
    assert [(put.status.state, put.desired_state) for put in found.groups[0]] == [(S.ORPHANED, S.SHUTDOWN)]
    assert summary(found)[1] == [("new", 1, "running")]


@pytest.mark.parametrize(
    "nodes", [[make.node("n1", availability="drain")], [make.node("n1", state=NodeState.DOWN)], []]
)
def test_a_task_without_restarts_is_not_begun_again_elsewhere(nodes: list[Node]) -> None:
    """Also not after its node is back. On a node that was only down, it keeps running."""
    service = make.service(task=make.template(restart=RestartPolicy(condition="none")))
    tasks = {task.id: task for task in [make.task(service, 1, on="n1")]}
    for present in (nodes, nodes, [make.node("n1")]):
        found = plan(service, list(tasks.values()), *present, make.node("n2"))
        tasks |= {put.id: put for group in found.groups for put in group}
    (task,) = tasks.values()
    was_down = any(node.status.state is NodeState.DOWN for node in nodes)
    assert task.desired_state is (S.RUNNING if was_down else S.SHUTDOWN)


def test_a_node_that_is_down_for_a_day_has_lost_its_tasks() -> None:
    service = make.service()
    ended, present = make.task(service, 1, on="n1", desired=S.SHUTDOWN), make.task(service, 1, on="n2")
    down = make.node("n1", state=NodeState.DOWN, meta=Meta(updated_at=100 * NS))
    early = plan(service, [ended, present], down, make.node("n2"), now=86_499)
    assert (early.groups, early.wake_at) == ([], 86_500 * NS)
    ((orphan,),) = plan(service, [ended, present], down, make.node("n2"), now=86_500).groups
    assert orphan.status.state is S.ORPHANED


def test_two_wanted_tasks_in_a_slot_become_one() -> None:
    service = make.service()
    first, second = make.task(service, 1), make.task(service, 1)
    assert summary(plan(service, [first, second])) == [[(first.id, 1, "shutdown")]]


def test_a_new_constraint_moves_a_task_from_a_paused_node() -> None:
    service = make.service(task=make.template(constraints=["node.id != n1"]), version=2)
    task = make.task(make.service(), 1, on="n1")
    assert replaced_slots(plan(service, [task], make.node("n1", availability="pause"), make.node("n2"))) == [1]


# --- global services ---------------------------------------------------------------------------------------------


@pytest.mark.promise("services.create.b15", "services.update.b16")
def test_a_global_service_has_a_task_on_each_fit_node() -> None:
    service = make.service(mode=ServiceMode(global_=GlobalService()), task=make.template(constraints=["node.id != n3"]))
    nodes = [
        make.node("n1"),
        make.node("n2", availability="drain"),
        make.node("n3"),
        make.node("n4", state=NodeState.DOWN),
    ]
    found = plan(service, [], *nodes)
    assert [(put.node_id, put.slot) for group in found.groups for put in group] == [("n1", 0)]
    running = make.task(service, 0, on="n1")
    assert plan(service, [running], *nodes).groups == []
    leaving = make.task(service, 0, on="n2")
    found = plan(service, [running, leaving], *nodes)
    assert [[(put.id, put.desired_state) for put in group] for group in found.groups] == [[(leaving.id, S.SHUTDOWN)]]


@pytest.mark.promise("services.update.b15")
@pytest.mark.parametrize("availability", ["active", "pause"])
@pytest.mark.parametrize("image", ["busybox", "busybox:2"])
def test_a_global_service_leaves_the_nodes_that_a_new_constraint_shuts_out(availability: str, image: str) -> None:
    mode = ServiceMode(global_=GlobalService())
    old = make.service(mode=mode, task=make.template("busybox"))
    service = make.service(mode=mode, task=make.template(image, constraints=["node.id != n2"]), version=2)
    tasks = [make.task(old, 0, on="n1"), make.task(old, 0, on="n2")]
    found = plan(service, tasks, make.node("n1"), make.node("n2", availability=availability))
    puts = [put for group in found.groups for put in group]
    assert [(put.id, put.desired_state) for put in puts if put.node_id == "n2"] == [(tasks[1].id, S.SHUTDOWN)]
    assert sum(put.desired_state < S.SHUTDOWN for put in puts if put.node_id == "n1") == 1


def test_a_global_service_stays_on_a_paused_node_whose_labels_change() -> None:
    template = make.template(constraints=["node.labels.a == b"])
    service = make.service(mode=ServiceMode(global_=GlobalService()), task=template)
    assert plan(service, [make.task(service, 0, on="n1")], make.node("n1", availability="pause")).groups == []


def test_the_update_of_a_global_service_waits_for_no_lost_node() -> None:
    mode = ServiceMode(global_=GlobalService())
    old = make.service(mode=mode)
    under_way = UpdateStatus(state="updating", started_at=1)
    service = make.service(
        mode=mode,
        task=make.template("busybox:2"),
        version=2,
        update=UpdateConfig(parallelism=1),
        update_status=under_way,
    )
    nodes = make.node("n1", state=NodeState.DOWN), make.node("n2"), make.node("n3")
    lost = make.task(old, 0, on="n1", desired=S.SHUTDOWN)
    begun = make.task(service, 0, on="n1", state=S.ASSIGNED, desired=S.SHUTDOWN)
    others = [make.task(old, 0, on=node.id) for node in nodes[1:]]
    found = plan(service, [lost, begun, *others], *nodes)
    made = [put for group in found.groups for put in group if put.id.startswith("new")]
    assert [task.node_id for task in made] == ["n2"]


def test_a_global_service_is_updated_one_node_at_a_time() -> None:
    mode = ServiceMode(global_=GlobalService())
    old = make.service(mode=mode)
    service = make.service(mode=mode, task=make.template("busybox:2"), version=2, update=UpdateConfig(parallelism=1))
    found = plan(service, [make.task(old, 0, on="n1"), make.task(old, 0, on="n2")])
    assert len([group for group in found.groups if len(group) == 2]) == 1


# --- the reaper --------------------------------------------------------------------------------------------------


def history(service: Service, count: int) -> list[Task]:
    return [make.task(service, 1, state=S.FAILED, desired=S.SHUTDOWN) for _ in range(count)]


def test_history_is_kept_up_to_the_limit() -> None:
    service = make.service()
    tasks = [*history(service, 7), make.task(service, 1)]
    assert [task.id for task in reap(tasks, {}, 5)] == [task.id for task in tasks[:3]]
    assert reap(tasks, {}, -1) == [], "as docker swarm update --task-history-limit=-1 asks"


@pytest.mark.parametrize(("attempts", "kept"), [(2, 3), (6, 7), (0, 5)])
def test_a_policy_that_counts_attempts_decides_how_much_history_is_kept(attempts: int, kept: int) -> None:
    service = make.service(task=make.template(restart=RestartPolicy(max_attempts=attempts)))
    tasks = [*history(service, 8), make.task(service, 1)]
    assert len(tasks) - len(reap(tasks, {}, 5)) == kept


def test_a_task_that_may_run_is_never_forgotten() -> None:
    service = make.service()
    nodes = {"n1": make.node("n1", state=NodeState.DOWN)}
    stopping = make.task(service, 1, desired=S.SHUTDOWN)
    going = make.task(service, 1, desired=S.REMOVE)
    assert reap([stopping, going, make.task(service, 1)], nodes, 1) == []
    assert {task.id for task in reap([stopping, going, make.task(service, 1)], {}, 1)} == {stopping.id, going.id}


def test_history_keeps_the_newest_task_and_counted_restart_attempts() -> None:
    service = make.service(task=make.template(restart=RestartPolicy(max_attempts=8)))
    tasks = history(service, 9)
    assert reap(tasks, {}, 0) == []
    assert reap(history(make.service(), 1), {}, 0) == []


def test_a_task_that_never_got_a_node_leaves_no_history() -> None:
    service = make.service()
    never = make.task(service, 1, state=S.PENDING, on="", desired=S.SHUTDOWN)
    assert reap([never, make.task(service, 1)], {}, 5) == [never]
    assert reap([make.task(service, 1, created=1), never], {}, 5) == [never], "a start-first update has been given up"
    assert reap([never], {}, 5) == []
