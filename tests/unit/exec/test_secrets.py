"""Secrets and configs on a node: a task waits for a manager's word of them, and templates are filled in for it."""

import asyncio
import socket

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument, NotFound, Unavailable
from api.types.objects import Task, TaskState, TaskStatus
from api.types.secret import Dependency, DependencySpec
from api.types.swarm import ConfigReference, ContainerSpec, Driver, FileTarget, SecretReference, TaskSpec
from tests.support.task_controller import TASK, Driven, running
from tests.unit.exec.engine import Box, FakeEngine
from worker.engine.containers.rootfs.secrets import SecretFile
from worker.exec.dependencies import DependencyStore, list_references

S = TaskState
SPEC = ContainerSpec(
    image="busybox",
    env=["LEVEL={{.Task.Slot}}"],
    secrets=[SecretReference(file=FileTarget(name="key", uid="7", mode=0o440), secret_id="s", secret_name="secret")],
    configs=[
        ConfigReference(file=FileTarget(name="/etc/../etc/app", gid="8", mode=0o755), config_id="c", config_name="app")
    ],
)
USING = replace(TASK, spec=TaskSpec(container_spec=SPEC))
GOLANG = Driver(name="golang")


def payload(dependency_id: str, data: bytes, *, template: bool = False) -> Dependency:
    return Dependency(
        id=dependency_id, spec=DependencySpec(name=dependency_id, data=data, templating=GOLANG if template else None)
    )


def holding(*dependencies: Dependency) -> DependencyStore:
    held = DependencyStore()
    held.apply_update(dependencies, (), complete=True)
    return held


def test_files_have_their_places_owners_and_modes() -> None:
    files = holding(payload("s", b"\xff{{"), payload("c", b"conf")).files_for(USING)
    assert files == [
        SecretFile("/run/secrets/key", b"\xff{{", uid=7, gid=0, mode=0o440),
        SecretFile("/etc/app", b"conf", uid=0, gid=8, mode=0o755),
    ]
    assert "conf" not in repr(files)


def test_templates_see_the_task_and_its_other_files() -> None:
    text = b'{{env "LEVEL"}}{{env "NONE"}} {{.Node.Hostname}} {{secret "key"}} \xff'
    (_, config) = holding(payload("s", b"\xfe"), payload("c", text, template=True)).files_for(USING)
    assert config.data == b"1 " + socket.gethostname().encode() + b" \xfe \xff"


def test_a_secret_that_cannot_be_filled_in_is_reported_without_its_text() -> None:
    with pytest.raises(InvalidArgument) as caught:
        holding(payload("s", b"{{hunter2}}", template=True), payload("c", b"")).files_for(USING)
    assert "secret secret: something at character 1" in caught.value.message
    assert "hunter2" not in caught.value.message


def test_an_error_is_text_whatever_the_template_is() -> None:
    with pytest.raises(InvalidArgument) as caught:
        holding(payload("s", b""), payload("c", b"{{.\xff}}", template=True)).files_for(USING)
    assert "config app: {{.?}} cannot be expanded" in caught.value.message
    caught.value.message.encode()


async def test_a_secret_counts_as_missing_only_if_a_manager_confirms_it() -> None:
    held = DependencyStore()
    await held.ready(TASK)
    with pytest.raises(Unavailable):
        held.files_for(USING)
    held.apply_update([payload("s", b"1")], (), complete=True)
    with pytest.raises(NotFound, match="config app not found"):
        await held.ready(USING)
    held.apply_update([payload("c", b"2")], (), complete=False)
    await held.ready(USING)
    held.apply_update((), ["s"], complete=False)
    with pytest.raises(NotFound, match="secret secret not found"):
        await held.ready(USING)
    held.forget()
    with pytest.raises(Unavailable):
        held.files_for(USING)


@pytest.mark.parametrize("ends", [False, True])
async def test_a_start_after_a_restart_waits_for_the_manager(ends: bool) -> None:
    engine = FakeEngine()
    engine.boxes[TASK.id] = Box("c1")
    driven = Driven(engine, USING, TaskStatus(state=S.READY))
    async with running(driven):
        await driven.reaches(S.STARTING)
        for _ in range(20):
            await asyncio.sleep(0)
        assert engine.calls == []
        if ends:
            driven.controller.update(replace(USING, desired_state=S.SHUTDOWN))
            await driven.reaches(S.SHUTDOWN)
            assert engine.calls == []
        else:
            engine.dependencies.apply_update([payload("s", b"1"), payload("c", b"2")], (), complete=True)
            await driven.reaches(S.RUNNING)


async def test_a_start_without_its_secret_fails_the_task() -> None:
    engine = FakeEngine()
    engine.boxes[TASK.id] = Box("c1")
    engine.dependencies = holding()
    driven = Driven(engine, USING, TaskStatus(state=S.READY))
    async with running(driven):
        assert "secret secret not found" in (await driven.reaches(S.FAILED)).err


def test_a_task_without_files_uses_none() -> None:
    assert list_references(Task(id="t").spec.container_spec) == []
