"""Shared by the tests of task controller."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from api.types.objects import Task, TaskState, TaskStatus
from base.clock import SystemClock
from tests.support.waiting import DEADLINE_S
from tests.unit.exec.engine import FakeEngine
from worker.exec.barrier import StartBarrier
from worker.exec.controller import Controller

S = TaskState
TASK = Task(id="t1", service_name="web", slot=1, desired_state=S.RUNNING)
ASSIGNED = TaskStatus(state=S.ASSIGNED)


class Driven:
    """A controller that runs, and the statuses it reported."""

    def __init__(self, engine: FakeEngine, task: Task = TASK, status: TaskStatus = ASSIGNED) -> None:
        self.engine = engine
        self.reported: list[TaskStatus] = []
        self._news = asyncio.Condition()
        self.controller = Controller(task, status, engine, self._report, SystemClock(), StartBarrier(SystemClock()))

    async def _report(self, task_id: str, status: TaskStatus) -> None:
        assert task_id == TASK.id
        async with self._news:
            self.reported.append(status)
            self._news.notify_all()

    async def reaches(self, state: TaskState) -> TaskStatus:
        async with asyncio.timeout(DEADLINE_S), self._news:
            await self._news.wait_for(lambda: any(status.state is state for status in self.reported))
        return next(status for status in self.reported if status.state is state)

    def states(self) -> list[TaskState]:
        return [status.state for status in self.reported]


@asynccontextmanager
async def running(driven: Driven) -> AsyncIterator[asyncio.Task[None]]:
    async with asyncio.TaskGroup() as group:
        work = group.create_task(driven.controller.run())
        yield work
        work.cancel()
