"""Services that start after others."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.objects import Hold, Service, Task, TaskState
from api.types.swarm import ReplicatedJob, ServiceMode
from manager.labels.dependson import check_order
from manager.startup.order import find_wait
from manager.store.memory import Memory
from manager.store.view import View
from tests.unit.manager import make
from tests.unit.manager.swarm import Swarm, service_spec

pytestmark = pytest.mark.virtual_time

STACK = {"com.docker.stack.namespace": "shop"}


def hindrance(view, task):
    wait = find_wait(view, task, 0)
    return wait.reason if wait is not None else ""


def view(db: Service | None, *tasks: Task) -> View:
    memory = Memory()
    if db is not None:
        memory.rows["services"].put(replace(db, spec=replace(db.spec, name="shop_db")))
    for task in tasks:
        memory.rows["tasks"].put(task)
    return View(memory)


def test_a_task_starts_once_the_other_service_runs() -> None:
    waits = replace(make.task(make.service()), service_id="other", labels=STACK | {"shoal.after": "db"})
    db = make.service(2)
    assert hindrance(view(None), waits) == "waiting for service db, which does not exist"
    first, second = make.task(db, 1), make.task(db, 2)
    starts = make.task(db, 2, state=TaskState.STARTING)
    assert hindrance(view(db, starts), waits) == "waiting for service shop_db"
    assert hindrance(view(db, first, starts), waits) == ""
    assert hindrance(view(db, first, second), waits) == ""
    assert hindrance(view(make.service(0)), waits) == ""


def test_a_task_starts_once_a_job_is_done() -> None:
    waits = replace(make.task(make.service()), service_id="other", labels={"shoal.after": "shop_db"})
    mode = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1))
    job = make.service(mode=mode)
    assert hindrance(view(job, make.task(job)), waits) == "waiting for service shop_db"
    assert hindrance(view(job, make.task(job, state=TaskState.COMPLETE)), waits) == ""


@pytest.mark.parametrize(("text", "why"), [(" , ", "names no service"), ("db,web", "would wait for itself")])
def test_an_impossible_start_order_is_refused(text: str, why: str) -> None:
    with pytest.raises(InvalidArgument, match=why):
        check_order("shop_web", STACK | {"shoal.after": text})


async def test_services_come_up_in_their_order(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm:
        await swarm.add_worker("w1")
        control = swarm.first.control()
        await control.create_service(replace(service_spec("web", replicas=2), labels={"shoal.after": "db"}))

        def reasons() -> set[str]:
            return {task.status.err for task in swarm.control_store().view().all(Task)}

        def holds() -> set[Hold]:
            return {task.status.hold for task in swarm.control_store().view().all(Task) if task.service_name == "web"}

        await swarm.until(lambda: reasons() == {"waiting for service db, which does not exist"})
        assert holds() == {Hold.NONE}
        await control.create_service(replace(service_spec("db", replicas=1), labels={"shoal.after": "disk"}))
        await swarm.until(lambda: holds() == {Hold.SERVICE})
        await control.create_service(service_spec("disk", replicas=1))
        await swarm.until_running("web", 2)
        assert holds() == {Hold.NONE}
