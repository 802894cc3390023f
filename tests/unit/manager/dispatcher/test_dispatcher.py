"""The dispatcher: differences of assignments, liveness, statuses, and sessions as a node sees them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any

import msgspec
import pytest
import pytest_asyncio

from api import errors
from api.rpc.server import Peer, host_of
from api.types.dispatch import (
    AssignmentsMessage,
    AssignmentsRequest,
    HeartbeatRequest,
    SessionRequest,
    TaskStatusUpdate,
    UpdateTaskStatusRequest,
)
from api.types.levels import LEVEL
from api.types.objects import Node, NodeDescription, NodeState, Task, TaskState, TaskStatus
from base.supervise import TaskOwner
from manager.dispatcher.assignments import diff_tasks, is_same_order, is_wanted
from manager.dispatcher.dispatcher import Dispatcher
from manager.dispatcher.liveness import Liveness
from manager.dispatcher.statuses import merge_status
from manager.store.store import Store
from manager.store.transitions import Component
from tests.support.manager_store import new_store
from tests.support.waiting import DEADLINE_S
from tests.unit.manager import make

replace = msgspec.structs.replace
S = TaskState


# --- pure parts --------------------------------------------------------------------------------------------------


def wanted(tasks):
    return {task.id: task for task in tasks if is_wanted(task)}


def test_applying_the_diff_to_the_sent_state_gives_the_desired_state() -> None:
    service = make.service()
    stays, changes, goes, comes = (make.task(service, slot) for slot in range(1, 5))
    sent = wanted([stays, changes, goes])
    ended = replace(changes, desired_state=S.SHUTDOWN)
    now = wanted([stays, ended, comes])
    update, remove = diff_tasks(sent, now)
    assert (update, remove) == ([ended, comes], [goes.id])
    for task in update:
        sent[task.id] = task
    for task_id in remove:
        del sent[task_id]
    assert sent == now


def test_a_nodes_own_report_is_not_sent_back() -> None:
    task = make.task(make.service())
    reported = replace(task, status=TaskStatus(state=S.FAILED), meta=replace(task.meta, version=99))
    assert is_same_order(task, reported)
    assert diff_tasks(wanted([task]), wanted([reported])) == ([], [])


def test_tasks_without_a_node_are_not_sent_and_ended_ones_are() -> None:
    service = make.service()
    waiting = make.task(service, 1, state=S.PENDING)
    over = make.task(service, 2, state=S.FAILED, desired=S.SHUTDOWN)
    assert list(wanted([waiting, over])) == [over.id]


def test_three_missed_heartbeats_mark_a_node_as_down() -> None:
    liveness = Liveness()
    liveness.record_heartbeat("a", now=100, period_s=5)
    assert liveness.find_overdue(["a", "new"], 114.9, 5) == []
    assert liveness.find_overdue(["a", "new"], 115, 5) == ["a"]
    liveness.forget("a")
    now = 115.0
    while (now := now + 0.5) < 129.9:
        assert liveness.find_overdue(["new"], now, 5) == []
    assert liveness.find_overdue(["new"], 129.9, 5) == ["new"], "one never heard of gets one full grace"


def test_a_manager_that_was_paused_marks_no_node_as_down() -> None:
    liveness = Liveness()
    assert liveness.find_overdue([], 100, 5) == []
    liveness.record_heartbeat("a", now=100, period_s=5)
    assert liveness.find_overdue(["a"], 160, 5) == []
    assert liveness.find_overdue(["a"], 161, 5) == []
    now = 161.0
    while (now := now + 0.5) < 175:
        assert liveness.find_overdue(["a"], now, 5) == []
    assert liveness.find_overdue(["a"], 175, 5) == ["a"], "its own silence counts, before and after"


@pytest.mark.parametrize(
    ("before", "report", "kept"),
    [
        (S.ASSIGNED, S.ACCEPTED, True),
        (S.ASSIGNED, S.RUNNING, True),
        (S.RUNNING, S.FAILED, True),
        (S.RUNNING, S.STARTING, False),
        (S.FAILED, S.RUNNING, False),
        (S.FAILED, S.SHUTDOWN, False),
        (S.PENDING, S.RUNNING, False),
        (S.ORPHANED, S.RUNNING, False),
        (S.RUNNING, S.ORPHANED, False),
        (S.RUNNING, S.REMOVE, False),
    ],
)
def test_reports_only_move_a_task_forward(before: TaskState, report: TaskState, kept: bool) -> None:
    task = make.task(make.service(), state=before)
    assert (merge_status(task, TaskStatus(state=report)) is not None) is kept


def test_the_end_of_a_task_tells_when_it_ran_if_nothing_else_has() -> None:
    """Or else a task that ran for hours while its node was cut off would count as one that never did."""
    task = make.task(make.service(), state=S.STARTING)
    ended = merge_status(task, TaskStatus(state=S.FAILED, timestamp=9, ran_at=5))
    assert ended is not None
    assert ended.status.ran_at == 5


def test_the_same_report_twice_changes_nothing() -> None:
    task = make.task(make.service())
    new = merge_status(task, TaskStatus(state=S.RUNNING, container_id="c"))
    assert new is not None
    assert merge_status(new, new.status) is None


def test_the_time_of_the_first_run_is_kept() -> None:
    task = make.task(make.service(), state=S.STARTING)
    for state, at in ((S.RUNNING, 5), (S.RUNNING, 6), (S.FAILED, 9)):
        task = merge_status(task, TaskStatus(state=state, timestamp=at)) or task
        assert (task.status.timestamp, task.status.ran_at) == (at, 5)


@pytest.mark.parametrize(
    ("peer", "host"),
    [
        ("ipv4:10.0.0.2:41234", "10.0.0.2"),
        ("ipv6:[fd00::1]:5", "fd00::1"),
        ("ipv6:%5Bfd00::1%5D:5", "fd00::1"),
        ("unix:", ""),
    ],
)
def test_the_host_is_extracted_from_a_peer_address(peer: str, host: str) -> None:
    assert host_of(peer) == host


# --- sessions ----------------------------------------------------------------------------------------------------


class Bench:
    """A dispatcher that serves over a memory store, and what a node does with it."""

    def __init__(self, store: Store, dispatcher: Dispatcher, owner: TaskOwner) -> None:
        self.store, self.dispatcher, self.owner = store, dispatcher, owner

    def peer(self, node_id: str) -> Peer:
        return Peer(node_id, "swarm-worker", "swarm", "ipv4:10.0.0.9:1")

    def session(self, node_id: str) -> Any:
        request = SessionRequest(description=NodeDescription(hostname=node_id, level=LEVEL))
        return aclosing(self.dispatcher.session(request, self.peer(node_id)))  # type: ignore[type-var]

    def assignments(self, node_id: str, session_id: str) -> Any:
        request = AssignmentsRequest(session_id=session_id)
        return aclosing(self.dispatcher.assignments(request, self.peer(node_id)))  # type: ignore[type-var]

    async def report(self, node_id: str, session_id: str, task_id: str, status: TaskStatus) -> None:
        updates = [TaskStatusUpdate(task_id=task_id, status=status)]
        request = UpdateTaskStatusRequest(session_id=session_id, updates=updates)
        await self.dispatcher.update_status(request, self.peer(node_id))

    async def write(self, *tasks: Task, by: Component = Component.ORCHESTRATOR) -> list[Task]:
        await self.store.update(by, lambda batch: [batch.put(task) for task in tasks])
        return [found for task in tasks if (found := self.store.view().get(Task, task.id)) is not None]

    async def assigned(self, task_id: str, node_id: str) -> Task:
        (new,) = await self.write(Task(id=task_id, service_id="svc", slot=1))
        (pending,) = await self.write(replace(new, status=replace(new.status, state=S.PENDING)), by=Component.ALLOCATOR)
        status = replace(pending.status, state=S.ASSIGNED)
        (done,) = await self.write(replace(pending, node_id=node_id, status=status), by=Component.SCHEDULER)
        return done

    def state(self, node_id: str) -> NodeState:
        node = self.store.view().get(Node, node_id)
        assert node is not None
        return node.status.state


@pytest_asyncio.fixture
async def bench() -> AsyncIterator[Bench]:
    store, _ = new_store()
    nodes = [Node(id="n1"), Node(id="n2")]
    await store.update(Component.MANAGER, lambda batch: [batch.put(node) for node in nodes])
    dispatcher = Dispatcher(store, lambda: errors.Unavailable("the leader is at 10.0.0.1:2377"))
    owner = TaskOwner("bench")
    owner.spawn(dispatcher.run(), name="dispatcher")
    await asyncio.sleep(0)
    yield Bench(store, dispatcher, owner)
    await owner.close()


async def first(stream: Any) -> Any:
    return await asyncio.wait_for(anext(stream), 5)


async def rest(stream: Any) -> None:
    """Read on until the stream ends or fails."""
    async with asyncio.timeout(DEADLINE_S):
        async for _ in stream:
            pass


async def test_a_session_makes_the_node_ready(bench: Bench) -> None:
    async with bench.session("n1") as stream:
        message = await first(stream)
        assert message.session_id
        assert message.heartbeat_period_ns == 5_000_000_000
        node = bench.store.view().get(Node, "n1")
        assert node is not None
        assert (node.status.state, node.status.addr) == (NodeState.READY, "10.0.0.9")
        assert node.description == NodeDescription(hostname="n1", level=LEVEL)


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("is_restarting", "returns", "down_after_s"), [(True, False, 60), (False, False, 15), (True, True, 15)]
)
async def test_only_an_announced_restart_gets_more_time(
    bench: Bench, is_restarting: bool, returns: bool, down_after_s: int
) -> None:
    async with bench.session("n1") as stream:
        request = HeartbeatRequest(session_id=(await first(stream)).session_id)
        await bench.dispatcher.heartbeat(replace(request, away_s=60, is_restarting=is_restarting), bench.peer("n1"))
        if returns:
            await bench.dispatcher.heartbeat(request, bench.peer("n1"))
    for seconds, state in ((down_after_s - 2, NodeState.READY), (4, NodeState.DOWN)):
        for _ in range(seconds):
            bench.store.clock.seconds += 1
            await asyncio.sleep(1)
        assert bench.state("n1") is state


async def test_an_unknown_node_gets_no_session(bench: Bench) -> None:
    async with bench.session("stranger") as stream:
        with pytest.raises(errors.Forbidden, match="not part of the swarm"):
            await first(stream)


async def test_a_newer_session_ends_the_older_one(bench: Bench) -> None:
    async with bench.session("n1") as old, bench.session("n1") as new:
        old_id, new_id = (await first(old)).session_id, (await first(new)).session_id
        with pytest.raises(errors.NotFound, match="invalid session"):
            await first(old)
        with pytest.raises(errors.NotFound):
            await bench.dispatcher.heartbeat(HeartbeatRequest(session_id=old_id), bench.peer("n1"))
        with pytest.raises(errors.NotFound):
            await bench.dispatcher.heartbeat(HeartbeatRequest(session_id=new_id), bench.peer("n2"))
        await bench.dispatcher.heartbeat(HeartbeatRequest(session_id=new_id), bench.peer("n1"))


async def test_a_lease_needs_a_confirmed_quorum(bench: Bench) -> None:
    async def no_quorum() -> None:
        raise errors.Unavailable("no quorum")

    bench.dispatcher._confirm_quorum = no_quorum
    async with bench.session("n1") as stream:
        request = HeartbeatRequest(session_id=(await first(stream)).session_id)
        assert not (await bench.dispatcher.heartbeat(request, bench.peer("n1"))).lease
        with pytest.raises(errors.Unavailable, match="no quorum"):
            await bench.dispatcher.heartbeat(replace(request, lease=True), bench.peer("n1"))


async def test_assignments_are_complete_first_then_gap_free(bench: Bench) -> None:
    task = await bench.assigned("t1", "n1")
    await bench.assigned("t2", "n2")
    async with bench.session("n1") as session:
        session_id = (await first(session)).session_id
        async with bench.assignments("n1", session_id) as stream:
            complete: AssignmentsMessage = await first(stream)
            assert (complete.complete, complete.sequence) == (True, 0)
            assert complete.update_tasks == [task]
            assert complete.index == bench.store.view().index
            await bench.report("n1", session_id, "t1", TaskStatus(state=S.RUNNING))
            running = bench.store.view().get(Task, "t1")
            assert running is not None
            assert running.status.state is S.RUNNING
            await bench.write(replace(running, desired_state=S.SHUTDOWN))
            change = await first(stream)
            assert (change.complete, change.sequence) == (False, 1)
            assert [(task.id, task.desired_state) for task in change.update_tasks] == [("t1", S.SHUTDOWN)]
            await bench.store.update(Component.REAPER, lambda batch: batch.delete(batch.view.tasks_on_node("n1")[0]))
            assert (await first(stream)).remove_tasks == ["t1"]


async def test_a_report_on_another_nodes_task_is_dropped(bench: Bench) -> None:
    await bench.assigned("t2", "n2")
    async with bench.session("n1") as session:
        await bench.report("n1", (await first(session)).session_id, "t2", TaskStatus(state=S.FAILED))
    task = bench.store.view().get(Task, "t2")
    assert task is not None
    assert task.status.state is S.ASSIGNED


async def test_a_removed_node_loses_its_session(bench: Bench) -> None:
    async with bench.session("n1") as session:
        await first(session)
        await bench.store.update(
            Component.CONTROL_API, lambda batch: batch.delete(next(n for n in batch.view.all(Node) if n.id == "n1"))
        )
        with pytest.raises(errors.Forbidden, match="removed"):
            await rest(session)


async def test_silence_makes_a_node_down_and_ends_its_session(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("manager.dispatcher.dispatcher.CHECK_S", 0.005)
    clock = bench.store.clock
    assert isinstance(clock, make.Clock)

    async def time_goes_by() -> None:
        while bench.state("n1") is not NodeState.DOWN:
            clock.seconds += 0.5
            await asyncio.sleep(0.01)

    async with bench.session("n1") as session:
        await first(session)
        bench.owner.spawn(time_goes_by(), name="time")
        with pytest.raises(errors.NotFound, match="heartbeats were missed"):
            await rest(session)
    assert bench.state("n1") is NodeState.DOWN


async def test_without_leadership_every_call_names_the_leader(bench: Bench) -> None:
    async with bench.session("n1") as session:
        session_id = (await first(session)).session_id
        await bench.owner.close()
        with pytest.raises(errors.Unavailable, match=r"10\.0\.0\.1:2377"):
            await first(session)
        with pytest.raises(errors.Unavailable, match=r"10\.0\.0\.1:2377"):
            await bench.dispatcher.heartbeat(HeartbeatRequest(session_id=session_id), bench.peer("n1"))
