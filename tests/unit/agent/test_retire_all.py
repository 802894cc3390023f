"""A node that is removed from the swarm removes each of its tasks once."""

import asyncio

from msgspec.structs import replace

from api.types.dispatch import AssignmentsMessage
from api.types.objects import Task, TaskState, TaskStatus
from api.types.swarm import ContainerSpec, TaskSpec
from base.clock import SystemClock
from tests.unit.exec.engine import FakeEngine
from worker.agent.storage import AgentStorage
from worker.agent.tasks import TaskManager


class SlowStorage(AgentStorage):
    """The first write of a retired task returns only after a task has been removed."""

    def __init__(self, directory):
        super().__init__(directory)
        self.writing, self.removed = asyncio.Event(), asyncio.Event()

    async def save(self, items):
        items = list(items)
        await super().save(items)
        if any(item.retired for item in items) and not self.writing.is_set():
            self.writing.set()
            await self.removed.wait()

    async def remove(self, task_id):
        await super().remove(task_id)
        self.removed.set()


class SlowRemovals(FakeEngine):
    def __init__(self, storage):
        super().__init__()
        self.storage = storage

    async def remove(self, container_id):
        await self.storage.writing.wait()
        await super().remove(container_id)


async def test_a_task_that_ends_during_the_write_gets_no_second_controller(tmp_path):
    storage = SlowStorage(tmp_path)
    await storage.open()
    tasks = TaskManager(storage, SlowRemovals(storage), SystemClock())
    spec = TaskSpec(container_spec=ContainerSpec(image="busybox"))
    task = Task(id="t1", service_id="s1", slot=1, spec=spec, status=TaskStatus(state=TaskState.ASSIGNED))

    async def assign(task):
        await tasks.assign(AssignmentsMessage(complete=True, sequence=0, index=0, update_tasks=[task]))

    try:
        async with asyncio.timeout(10):
            await tasks.start_up()
            with tasks.watch() as changed:
                await assign(task)
                while tasks.statuses()["t1"].state is not TaskState.RUNNING:
                    await changed.wait()
                    changed.clear()
            await assign(replace(task, desired_state=TaskState.REMOVE))
            await tasks.retire_all()
        assert tasks.statuses() == {}
        assert not tasks._controllers
    finally:
        await tasks.close()
        await storage.close()
