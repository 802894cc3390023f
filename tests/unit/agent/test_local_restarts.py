"""Which containers a node restarts in place while no manager acknowledges its reports."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from api.errors import Unavailable
from api.rules.specs import localrestarts
from api.types.dispatch import AssignmentsMessage
from api.types.labels import DEPLOYED_BY, SCHEDULE, STANDBY, VOLUMES
from api.types.lease import EXCLUSIVE
from api.types.objects import Task, TaskState, TaskStatus
from api.types.swarm import ContainerSpec, Driver, Mount, RestartPolicy, TaskSpec, VolumeOptions
from api.types.volumelocations import LOCATION_LABEL
from base.clock import NS, SystemClock
from tests.unit.exec.engine import FakeEngine
from worker.agent.storage import AgentStorage
from worker.agent.tasks import TaskManager
from worker.exec.step import HEALTHY, UNHEALTHY, Phase

S = TaskState
DIRECTORY = Mount(type="bind", source="/srv/data", target="/data")
NFS = Mount(source="data", target="/data", volume_options=VolumeOptions(driver_config=Driver(options={"type": "nfs"})))
LONG_S = 60


def task(*mounts, labels=None, policy=None, **fields):
    spec = TaskSpec(container_spec=ContainerSpec(image="app", mounts=list(mounts)), restart_policy=policy)
    labels = {DEPLOYED_BY: "shoal"} | (labels or {})
    return Task(
        id="t", service_id="s", spec=spec, labels=labels, status=TaskStatus(state=S.ASSIGNED), **{"slot": 1} | fields
    )


@pytest.mark.parametrize(
    ("candidate", "is_eligible"),
    [
        (task(), True),
        (task(Mount(source="data", target="/data")), True),
        (replace(task(), labels={}), False),
        (task(job_iteration=0), False),
        (task(labels={SCHEDULE: "@daily"}), False),
        (task(labels={EXCLUSIVE: "true"}), False),
        (task(labels={STANDBY: "1m"}), False),
        (task(NFS), False),
        (task(replace(NFS, read_only=True)), True),
        (task(DIRECTORY), False),
        (task(DIRECTORY, slot=0), True),
        (task(DIRECTORY, labels={LOCATION_LABEL: "/srv/data"}), True),
        (task(DIRECTORY, labels={LOCATION_LABEL: "/srv/data", VOLUMES: "prefer"}), False),
    ],
)
def test_a_task_whose_work_or_data_another_node_may_have_is_not_eligible(candidate, is_eligible):
    assert localrestarts.is_eligible(candidate, candidate.labels) == is_eligible


def count_restarts(policy, state=S.FAILED, interval_s=10):
    """Returns the status after up to 30 ends."""
    status = TaskStatus(state=state, ran_at=NS)
    for number in range(1, 31):
        status = replace(status, timestamp=number * interval_s * NS)
        if localrestarts.find_delay_ns(task(policy=policy), status) is None:
            break
        status = replace(status, restarts=localrestarts.add_restart(status, status.timestamp))
    return [restart.number for restart in status.restarts]


def test_the_restart_policy_decides_and_the_record_is_limited():
    assert count_restarts(None) == [1, *range(22, 31)]
    assert count_restarts(RestartPolicy(condition="none")) == []
    assert count_restarts(RestartPolicy(condition="on-failure"), S.COMPLETE) == []
    assert count_restarts(RestartPolicy(condition="on-failure", max_attempts=2)) == [1, 2]
    assert count_restarts(RestartPolicy(max_attempts=12))[-1] == 12
    assert count_restarts(RestartPolicy(max_attempts=2, window=25 * NS)) == [1, 2]
    assert count_restarts(RestartPolicy(max_attempts=2, window=15 * NS))[-1] == 30


class Node:
    def __init__(self, tasks, engine):
        self.tasks, self.engine = tasks, engine

    @property
    def status(self):
        return self.tasks.statuses()["t"]

    @property
    def runs(self):
        return self.engine.boxes["t"].phase is Phase.RUNNING

    async def assign(self, assigned):
        await self.tasks.assign(AssignmentsMessage(complete=True, sequence=0, index=0, update_tasks=[assigned]))
        await asyncio.sleep(1)

    async def meet_manager(self):
        """Returns the states that it has got within a second."""
        states = []

        async def send(updates):
            states.extend(update.status.state for update in updates)

        with pytest.raises(TimeoutError):
            await asyncio.wait_for(self.tasks.reporter.run(send), 1)
        return states


@asynccontextmanager
async def running(directory, assigned, excepted=(), health=""):
    storage, engine = AgentStorage(directory), FakeEngine()
    engine.may_restart, engine.health = True, health
    await storage.open()
    node = Node(TaskManager(storage, engine, SystemClock()), engine)
    try:
        await node.tasks.local_restarts.update(None if excepted is None else list(excepted))
        await node.assign(assigned)
        await node.meet_manager()
        assert node.status.state is S.RUNNING
        yield node
    finally:
        await node.tasks.close()
        await storage.close()


@pytest.mark.virtual_time
async def test_a_container_restarts_after_its_delay_and_the_crash_is_reported(tmp_path):
    async with running(tmp_path, task(policy=RestartPolicy(delay=30 * NS))) as node:
        node.engine.exit("t", 3)
        await asyncio.sleep(29)
        assert not node.runs
        assert node.tasks.has_unreported_ends()
        await asyncio.sleep(2)
        assert node.runs
        assert [(restart.exit_code, restart.err) for restart in node.status.restarts] == [
            (3, "task: non-zero exit (3)")
        ]
        assert node.tasks.has_unreported_ends()
        assert await node.meet_manager() == [S.RUNNING]
        assert not node.tasks.has_unreported_ends()


@pytest.mark.virtual_time
async def test_a_manager_that_returns_during_the_delay_decides(tmp_path):
    async with running(tmp_path, task(policy=RestartPolicy(delay=30 * NS))) as node:
        node.engine.exit("t", 3)
        await asyncio.sleep(10)
        assert await node.meet_manager() == [S.RUNNING, S.FAILED]
        await asyncio.sleep(LONG_S)
        assert not node.runs


@pytest.mark.virtual_time
@pytest.mark.parametrize("obstacle", ["older manager", "excepted", "docker stop", "told to stop", "start fails"])
async def test_a_container_stays_down(tmp_path, obstacle):
    async with running(tmp_path, task(), {"older manager": None, "excepted": ["s"]}.get(obstacle, [])) as node:
        node.engine.boxes["t"].was_stopped = obstacle == "docker stop"
        if obstacle == "start fails":
            node.engine.fail("start", Unavailable("no manager has sent the secrets of this task yet"))
        node.engine.exit("t", 3)
        await asyncio.sleep(1)
        if obstacle == "told to stop":
            await node.assign(task(desired_state=S.SHUTDOWN))
        await asyncio.sleep(LONG_S)
        assert not node.runs
        assert (node.status.state, node.status.exit_code, node.status.restarts) == (S.FAILED, 3, [])


@pytest.mark.virtual_time
async def test_an_unhealthy_container_restarts_once_until_it_has_been_healthy_again(tmp_path):
    async with running(tmp_path, task(), health=HEALTHY) as node:
        node.engine.health = UNHEALTHY
        for count in (1, 2):
            node.engine.judge("t", UNHEALTHY)
            await asyncio.sleep(LONG_S)
            assert node.runs
            assert len(node.status.restarts) == count
            node.engine.judge("t", HEALTHY)
            await asyncio.sleep(10)


@pytest.mark.virtual_time
@pytest.mark.parametrize("is_allowed", [True, False])
async def test_the_permission_is_checked_again_after_the_delay(tmp_path, monkeypatch, is_allowed):
    async with running(tmp_path, task(policy=RestartPolicy(delay=30 * NS))) as node:
        node.engine.exit("t", 3)
        await asyncio.sleep(10)
        monkeypatch.setattr("worker.agent.localrestarts.LocalRestarts.allow_restart", lambda self, task: is_allowed)
        await asyncio.sleep(LONG_S)
        assert bool(node.runs) is is_allowed
