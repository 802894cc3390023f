"""What must not grow with the size of the swarm: who wakes for a change, and what a plan costs."""

import asyncio
from collections import Counter

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as some

from api.types.objects import Endpoint, Task, TaskState, TaskStatus
from api.types.swarm import PortConfig
from base.incremental import Seen
from manager.dispatcher.assignmentset import AssignmentSet
from manager.dispatcher.dispatcher import find_affected_nodes
from manager.dispatcher.draining import Draining, Progress
from manager.dispatcher.wakeups import Wakeup, Wakeups
from manager.orchestrator.loop import is_relevant_task_change
from manager.orchestrator.plan import plan_service
from manager.scheduler.decide import decide
from manager.scheduler.load import Load
from manager.store.memory import Change
from tests.support import manager_networks as networks
from tests.support.calls import counted_calls
from tests.unit.manager import make

S = TaskState


def moved(old: Task | None, new: Task | None) -> Change:
    task = new or old
    assert task is not None
    return Change(7, "tasks", task.id, old, new)


async def test_a_change_wakes_the_streams_of_its_nodes_alone() -> None:
    signals = Wakeups()
    with signals.open("a") as a, signals.open("a") as another, signals.open("b") as b:
        signals.wake(["a", "gone"])
        assert (a.due, another.due, b.due) == (True, True, False)
        await a.wait()
        assert a.consume()
        assert not a.consume()
        await b.wait(0.001)
        assert not b.due, "the time was up"
        waiting = asyncio.gather(b.wait())
        signals.wake_all()
        await waiting
        assert b.consume()
    signals.wake_all()
    assert not signals._by_node, "streams that ended are forgotten"


def test_a_change_notifies_the_old_and_new_node_of_a_task_or_the_changed_node() -> None:
    service = make.service()
    task = make.task(service, 1, on="n1")
    elsewhere = msgspec.structs.replace(task, node_id="n2")
    unplaced = msgspec.structs.replace(task, node_id="")
    changed = Change(8, "nodes", "n3", make.node("n3"), make.node("n3"))
    assert find_affected_nodes([moved(task, elsewhere), changed]) == {"n1", "n2", "n3"}
    assert find_affected_nodes([moved(None, unplaced)]) == set()
    assert find_affected_nodes([moved(unplaced, task), moved(elsewhere, None)]) == {"n1", "n2"}


def test_a_stream_without_relevant_changes_counts_as_up_to_date() -> None:
    signal = Wakeup()
    progress = Progress(signal, looked=3)
    assert progress.has(9)
    progress.sent = 5
    assert not progress.has(9), "the node has not confirmed what it was sent"
    progress.acknowledged = 5
    assert progress.has(9)
    signal.wake()
    assert not progress.has(9)
    assert progress.has(3)


@pytest.mark.parametrize(
    ("before", "after", "matters"),
    [
        (S.ASSIGNED, S.PREPARING, False),
        (S.STARTING, S.RUNNING, False),
        (S.RUNNING, S.FAILED, True),
        (S.RUNNING, S.SHUTDOWN, True),
        (S.PENDING, S.ORPHANED, True),
    ],
)
def test_progress_of_a_task_does_not_change_the_plan(before: TaskState, after: TaskState, matters: bool) -> None:
    service = make.service(2)
    old = make.task(service, 1, state=before)
    new = msgspec.structs.replace(old, status=TaskStatus(state=after))
    assert is_relevant_task_change(moved(old, new)) is matters
    if not matters:
        other = make.task(service, 2)
        plans = [plan_service(make.context(service, make.node("n1")), [task, other]) for task in (old, new)]
        assert plans[0].groups == plans[1].groups == []
    assert is_relevant_task_change(moved(None, old))
    assert is_relevant_task_change(moved(old, None))
    assert is_relevant_task_change(moved(old, msgspec.structs.replace(old, desired_state=S.SHUTDOWN)))
    assert is_relevant_task_change(moved(old, msgspec.structs.replace(old, node_id="n9")))


@given(
    placed=some.lists(some.tuples(some.sampled_from(["n1", "n2", "n3"]), some.booleans()), max_size=12),
    wanted=some.integers(0, 12),
)
def test_scaling_down_removes_each_task_by_the_same_rule(placed: list[tuple[str, bool]], wanted: int) -> None:
    """The plan makes one heap of it; this is the rule, taken word by word."""
    service = make.service(wanted)
    tasks = [
        make.task(service, number, on=node, state=S.RUNNING if runs else S.PREPARING)
        for number, (node, runs) in enumerate(placed, 1)
    ]
    left, gone = list(tasks), []
    while len(left) > wanted:
        held = {task.node_id: sum(other.node_id == task.node_id and runs(other) for other in left) for task in left}
        worst = max(left, key=lambda task: (not runs(task), held[task.node_id] if runs(task) else 0, task.slot))
        left.remove(worst)
        gone.append(worst.id)
    nodes = [make.node(name) for name in ("n1", "n2", "n3")]
    groups = plan_service(make.context(service, *nodes), tasks).groups
    assert [group[0].id for group in groups if group[0].desired_state is S.REMOVE] == gone


def runs(task: Task) -> bool:
    return task.status.state is S.RUNNING


@given(some.lists(some.dictionaries(some.sampled_from("abcd"), some.integers(0, 2)), max_size=6))
def test_the_changes_of_a_mapping_are_reported_once(states: list[dict[str, int]]) -> None:
    seen, before = Seen[int](), dict[str, int]()
    for now in states:
        assert seen.changes(now) == {key: now.get(key) for key in before | now if before.get(key) != now.get(key)}
        before = now


def _placed(name: str, node: str, state: TaskState, desired: TaskState, kind: str) -> Task:
    task = make.task(make.service(task=make.template(cpus=1, memory=2**28)), state=state, desired=desired, on=node)
    port = PortConfig(protocol="tcp", target_port=80, published_port=80, publish_mode="host")
    endpoint = Endpoint(ports=[port]) if kind == "port" else None
    return msgspec.structs.replace(task, id=name, service_id="other" if kind == "other" else "svc", endpoint=endpoint)


PLACED = some.builds(
    _placed,
    some.sampled_from("abcdef"),
    some.sampled_from(["n1", "n2", "gone"]),
    some.sampled_from([S.PENDING, S.ASSIGNED, S.RUNNING, S.FAILED, S.SHUTDOWN]),
    some.sampled_from([S.RUNNING, S.SHUTDOWN]),
    some.sampled_from(["plain", "port", "other"]),
)


@given(some.lists(some.tuples(PLACED, some.booleans()), max_size=20))
def test_the_kept_load_of_nodes_leads_to_the_same_decisions_as_all_tasks(changes: list[tuple[Task, bool]]) -> None:
    nodes = [make.node("n1", cpus=3), make.node("n2", cpus=8)]
    pending = [_placed(f"new{n}", "", S.PENDING, S.RUNNING, "plain" if n else "port") for n in range(8)]
    load, tasks = Load(), dict[str, Task]()
    for task, stays in changes:
        tasks[task.id] = task
        if not stays:
            del tasks[task.id]
        load.update(tasks)
        assert decide(pending, nodes, load.others.values(), 0, load.totals) == decide(pending, nodes, tasks.values())
    load.update({})
    assert (load.totals, load.others) == ({}, {})


async def test_one_more_assignment_costs_the_same_beside_5_and_50_others() -> None:
    async def calls_beside(count: int) -> Counter[str]:
        tasks = [networks.task(f"t{number}", f"10.1.0.{number + 3}") for number in range(count + 1)]
        store, state = await networks.make_network_state(*tasks[1:])
        orders = AssignmentSet("n1", state, Draining(0.0), store.clock.now_ns)
        orders.complete_message(store.view(), 0.0)
        store._memory.rows["tasks"].put(tasks[0])
        with counted_calls("manager", "base") as calls:
            (message,) = orders.next(store.view(), 0.0)
        assert message.update_tasks == tasks[:1]
        return calls

    assert await calls_beside(50) == await calls_beside(5)
