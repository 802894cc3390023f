"""A node corrects managers whose task states differ from its own, for example after `shoal restore`."""

import asyncio
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from api.errors import NotFound
from api.types.dataplane import OverlayChange
from api.types.dispatch import AssignmentsMessage
from api.types.objects import Task, TaskState, TaskStatus
from api.types.secret import Dependency, DependencySpec
from api.types.swarm import ContainerSpec, FileTarget, SecretReference, TaskSpec
from manager.dispatcher.statuses import StatusWriter
from tests.support.waiting import DEADLINE_S
from tests.unit.exec.engine import FakeEngine
from tests.unit.manager.swarm import CLOCK, Swarm, service_spec
from worker.agent import session, tasks
from worker.agent.storage import AgentStorage
from worker.exec.step import Phase

pytestmark = pytest.mark.virtual_time


def containers(swarm: Swarm) -> set[str]:
    return {task_id for task_id, box in swarm.first.engine.boxes.items() if box.phase is Phase.RUNNING}


async def until_true_state(swarm: Swarm, *, without: str) -> None:
    """Wait until the managers count one running task, and exactly its container runs."""

    async def agree() -> bool:
        counted = {task.id for task in await swarm.running("web")}
        return len(counted) == 1 and counted == containers(swarm) and without not in counted

    await swarm.until(agree)


async def test_a_restored_manager_learns_that_its_task_has_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks, "LAG_TOLERATED_S", 0)
    async with Swarm(tmp_path) as swarm:
        host = swarm.first
        service = await host.control().create_service(service_spec())
        (old,) = await swarm.until_running("web", 1)
        await host.stop_manager()
        shutil.copytree(host.directory, tmp_path / "backup", ignore=shutil.ignore_patterns("agent"))
        await host.start_manager()
        await swarm.until(lambda: host.control_raft().status().is_leader)
        stored = await host.control().get_service(service)
        await host.control().update_service(service, service_spec(image="alpine"), stored.meta.version)
        await until_true_state(swarm, without=old.id)

        await host.stop_manager()
        for path in host.directory.glob("raft.db*"):
            path.unlink()
        shutil.copytree(tmp_path / "backup", host.directory, dirs_exist_ok=True)
        await host.start_manager()
        await swarm.until(lambda: host.control_raft().status().is_leader)
        await until_true_state(swarm, without=old.id)


async def test_a_lost_report_is_noticed_within_a_session(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "COMPARE_S", 0)
    async with Swarm(tmp_path) as swarm:
        await swarm.first.control().create_service(service_spec())
        (old,) = await swarm.until_running("web", 1)
        report = StatusWriter.report

        async def lose(*_: object) -> None:
            monkeypatch.setattr(StatusWriter, "report", report)

        monkeypatch.setattr(StatusWriter, "report", lose)
        swarm.first.engine.exit(old.id, 1)
        await until_true_state(swarm, without=old.id)


async def test_a_container_that_vanishes_without_an_event_is_noticed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with Swarm(tmp_path) as swarm:
        await swarm.first.control().create_service(service_spec())
        (old,) = await swarm.until_running("web", 1)
        del swarm.first.engine.boxes[old.id]
        await until_true_state(swarm, without=old.id)


async def test_a_task_keeps_its_secret_until_it_knows_that_it_must_stop(tmp_path: Path) -> None:
    """The stop order and the removal of the secret arrive together, but networks are applied in between."""
    engine, storage = FakeEngine(), AgentStorage(tmp_path, None)
    reference = SecretReference(secret_id="s", secret_name="pw", file=FileTarget(name="pw"))
    spec = TaskSpec(container_spec=ContainerSpec(secrets=[reference]))
    task = Task(id="t", spec=spec, desired_state=TaskState.RUNNING, status=TaskStatus(state=TaskState.ASSIGNED))
    pulling, pulled, manager = asyncio.Event(), asyncio.Event(), tasks.TaskManager(storage, engine, CLOCK)
    read = asyncio.Event()

    async def prepare(task: Task) -> None:
        pulling.set()
        await pulled.wait()
        read.set()
        engine.dependencies.files_for(task)
        await asyncio.Event().wait()

    async def apply_networks(change: OverlayChange) -> bool:
        if not change.complete:
            pulled.set()
            await read.wait()
        return True

    engine.prepare, engine.apply_networks = prepare, apply_networks  # type: ignore[method-assign]
    first = AssignmentsMessage(
        complete=True,
        sequence=0,
        index=1,
        update_tasks=[task],
        update_dependencies=[Dependency(id="s", spec=DependencySpec())],
    )
    stop = replace(task, desired_state=TaskState.SHUTDOWN)
    second = AssignmentsMessage(complete=False, sequence=1, index=2, update_tasks=[stop], remove_dependencies=["s"])
    await storage.open()
    try:
        async with asyncio.timeout(DEADLINE_S):
            await manager.assign(first)
            await pulling.wait()
            await manager.assign(second)
            while not manager.statuses()["t"].state.terminal:
                await asyncio.sleep(0.01)
        assert manager.statuses()["t"].state is TaskState.SHUTDOWN
        with pytest.raises(NotFound):
            engine.dependencies.files_for(task)
    finally:
        await manager.close()
        await storage.close()
