"""When the reaper deletes tasks; which ones is in test_orchestrator.py."""

import asyncio

import pytest
from msgspec.structs import replace

from api.types.objects import Meta, Task, TaskState, TaskStatus
from api.types.swarm import RestartPolicy
from base.clock import NS
from manager.orchestrator.reaper import Reaper, reap
from manager.orchestrator.slots import Slot, make_task
from manager.store.transitions import Component
from tests.support.manager_store import new_store
from tests.support.waiting import DEADLINE_S
from tests.unit.manager import make


async def test_a_new_task_pushes_out_the_oldest_where_all_others_have_failed() -> None:
    store, _ = new_store()
    service = make.service(task=make.template(restart=RestartPolicy(max_attempts=2)))

    async def create() -> str:
        task = replace(make.task(service, state=TaskState.NEW, on=""), meta=Meta())
        await store.update(Component.ORCHESTRATOR, lambda batch: batch.put(task))
        return task.id

    async def fail(task_id: str) -> None:
        for component, state in (
            (Component.ALLOCATOR, TaskState.PENDING),
            (Component.SCHEDULER, TaskState.ASSIGNED),
            (Component.DISPATCHER, TaskState.FAILED),
        ):
            task = store.view().get(Task, task_id)
            assert task is not None
            moved = replace(task, status=replace(task.status, state=state), desired_state=TaskState.SHUTDOWN)
            await store.update(component, lambda batch, moved=moved: batch.put(moved))  # type: ignore[misc]

    failed = [await create() for _ in range(3)]
    for failed_task in failed:
        await fail(failed_task)
    async with asyncio.timeout(DEADLINE_S), asyncio.TaskGroup() as group:
        running = group.create_task(Reaper(store).run())
        await asyncio.sleep(0)
        await create()
        while store.view().get(Task, failed[0]) is not None:
            await asyncio.sleep(0.01)
        running.cancel()
    assert len(store.view().all(Task)) == 3


@pytest.mark.parametrize(("history", "kept"), [(5, [1, 2, 17, 18, 19]), (3, [2, 18, 19]), (2, [18, 19])])
def test_a_crash_loop_keeps_its_first_failures(history: int, kept: list[int]) -> None:
    """Tasks 0 and 1 fail after a long run, all later tasks at once. The slot is reaped after each restart."""
    service = make.service()
    tasks: list[Task] = []
    for number in range(20):
        new = make_task(make.context(service), Slot(1, "", tasks))
        tasks.append(replace(new, id=str(number), node_id="n1", meta=Meta(created_at=number)))
        deleted = reap(tasks, {}, history)
        tasks = [task for task in tasks if task not in deleted]
        ended = (number + 1) * 100 * NS
        status = TaskStatus(state=TaskState.FAILED, timestamp=ended, ran_at=ended - (90 if number < 2 else 1) * NS)
        tasks[-1] = replace(tasks[-1], status=status, desired_state=TaskState.SHUTDOWN)
    assert [int(task.id) for task in tasks] == kept
