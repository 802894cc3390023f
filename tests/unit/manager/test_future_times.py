"""No delay or schedule waits for a time that a wrong clock has stored."""

import asyncio

import pytest
from msgspec.structs import replace

from api.types.dispatch import TaskStatusUpdate
from api.types.labelstate import ScheduleStatus
from api.types.objects import Cluster, Eviction, EvictionCause, Meta, Node, Service, Task, TaskState, TaskStatus
from api.types.swarm import ReplicatedJob, ServiceMode, ServiceSpec
from base.clock import NS
from base.supervise import run_alongside
from manager.cluster import clockwatch
from manager.cron import runs
from manager.cron.schedule import schedule_or_none
from manager.dispatcher.statuses import StatusWriter
from manager.store.futuretimes import clamp_future_times
from manager.store.proposer import MemoryProposer
from manager.store.store import Store
from manager.store.transitions import Component
from tests.support.manager_store import put
from tests.support.waiting import DEADLINE_S

MINUTE = 60 * NS
MIDNIGHT = 1_800_057_600 * NS


class Clock:
    now = MIDNIGHT

    def now_ns(self):
        return self.now


@pytest.fixture
def store():
    store, proposer = Store(Clock()), MemoryProposer()
    proposer.apply = store.apply
    store.bind(proposer)
    return store


async def add_task(store, task_id):
    await store.update(Component.ORCHESTRATOR, lambda batch: batch.put(Task(id=task_id, service_id="web", slot=1)))
    return store.view().get(Task, task_id)


async def test_times_return_to_the_present_in_their_order_and_with_their_versions(store):
    early = await add_task(store, "early")
    store.clock.now += 31 * MINUTE
    ahead = [await add_task(store, "first"), await add_task(store, "second")]
    store.clock.now -= 30 * MINUTE
    await add_task(store, "corrected")
    await add_task(store, "later")
    tasks = sorted(store.view().all(Task), key=lambda task: task.meta.created_at)
    assert [task.id for task in tasks] == ["early", "first", "second", "corrected", "later"]
    assert tasks[0] == early
    assert all(0 < task.meta.updated_at - store.clock.now < 10 for task in tasks[1:])
    assert [task.meta.version for task in tasks[1:3]] == [task.meta.version for task in ahead]


async def test_leaders_whose_clocks_differ_by_seconds_correct_nothing(store):
    task = await add_task(store, "first")
    store.clock.now -= 5 * NS
    assert (await add_task(store, "second")).meta.created_at > task.meta.created_at
    assert store.view().get(Task, "first") == task


def test_deadlines_keep_their_remaining_time_after_a_clock_correction():
    wrong = MIDNIGHT + 30 * MINUTE
    node = Node(id="n", meta=Meta(updated_at=wrong), away_until=wrong + 5 * MINUTE)
    task = Task(id="t", eviction=Eviction(cause=EvictionCause.DRAIN, since=wrong, deadline=wrong + MINUTE))
    (node, task), latest = clamp_future_times([node, task], MIDNIGHT)
    assert (node.away_until, task.eviction.deadline) == (latest + 5 * MINUTE, latest + MINUTE)


async def test_a_new_leader_corrects_an_idle_swarm(store):
    await put(store, Cluster(id="swarm"))
    store.clock.now += 30 * MINUTE
    await add_task(store, "task")
    store.clock.now = MIDNIGHT
    async with store.watch(("tasks",)) as watch, run_alongside(clockwatch.run(store)), asyncio.timeout(DEADLINE_S):
        (change,) = (await watch.next()).changes
    assert change.new.meta.created_at < MIDNIGHT + NS


async def test_a_status_from_a_node_whose_clock_is_ahead_gets_the_time_of_the_leader(store):
    store._memory.rows["tasks"].put(Task(id="t", node_id="n", status=TaskStatus(state=TaskState.RUNNING)))
    wrong, writer = MIDNIGHT + 30 * MINUTE, StatusWriter(store)
    status = TaskStatus(state=TaskState.FAILED, timestamp=wrong, ran_at=wrong - MINUTE)
    async with run_alongside(writer.run()):
        await writer.report("n", [TaskStatusUpdate(task_id="t", status=status)])
    assert store.view().get(Task, "t").status == replace(status, timestamp=MIDNIGHT, ran_at=MIDNIGHT - MINUTE)


@pytest.mark.parametrize(
    ("times", "minutes", "started"),
    [
        ("* * * * *", [0, 30, 1, 2, 3], [0, 30, 2, 3]),
        ("* * * * *", [0, 2, 1, 2, 3], [0, 2, 3]),
        ("0 * * * *", [0, 2, -5, 0, 60], [0, 60]),
        ("*/5 * * * *", [0, 5, 10, -1, 0, 5, 10, 15], [0, 5, 10, 15]),
        ("0 0 * * *", [0, 1440, 1, 1440], [0, 1440, 1440]),
    ],
    ids=["was ahead", "was a little ahead", "set back over a run", "set back over several runs", "was a day ahead"],
)
def test_schedules_after_a_step_of_the_clock(store, times, minutes, started):
    spec = ServiceSpec(name="job", labels={"shoal.schedule": times}, mode=ServiceMode(replicated_job=ReplicatedJob()))
    spec = replace(spec, labels=spec.labels | {"shoal.schedule.overlap": "replace"})
    service, found = Service(id="job", spec=spec, schedule=ScheduleStatus(handled_until=MIDNIGHT - NS)), []
    for minute in minutes:
        before = service
        service = runs.advance_schedule(store.view(), before, schedule_or_none(spec.labels), MIDNIGHT + minute * MINUTE)
        if service.spec != before.spec:
            found.append(minute)
    assert found == started
