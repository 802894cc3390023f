"""A node never runs a task beside the stopping task that it replaces."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from api.types.dispatch import AssignmentsMessage
from api.types.objects import Task, TaskState, TaskStatus
from api.types.swarm import ContainerSpec, Driver, Mount, TaskSpec, VolumeOptions
from base.clock import SystemClock
from tests.support.waiting import DEADLINE_S
from tests.unit.exec.engine import Box, FakeEngine
from worker.agent.storage import AgentStorage
from worker.agent.tasks import TaskManager
from worker.exec import predecessors
from worker.exec.barrier import StartBarrier
from worker.exec.step import UNHEALTHY, Phase

S = TaskState
VOLUME = Mount(source="data", target="/data")
RENAMED = {"service_id": "s2", "service_name": "pg"}


def task(task_id, *mounts, **fields):
    spec = TaskSpec(container_spec=ContainerSpec(image="postgres", mounts=list(mounts)))
    defaults = {"service_id": "s1", "service_name": "db", "slot": 1, "stop_first": True}
    return Task(id=task_id, spec=spec, status=TaskStatus(state=S.ASSIGNED), **defaults | fields)


def stopped(task):
    return replace(task, desired_state=S.SHUTDOWN)


class SlowStops(FakeEngine):
    """Containers ignore the stop signal until `may_exit` is set."""

    def __init__(self):
        super().__init__()
        self.may_exit = asyncio.Event()

    async def stop(self, container_id, grace_ns):
        await self.may_exit.wait()
        await super().stop(container_id, grace_ns)


class Node:
    def __init__(self, directory):
        self.directory, self.engine = directory, SlowStops()

    @asynccontextmanager
    async def daemon(self):
        storage = AgentStorage(self.directory)
        await storage.open()
        self.tasks = TaskManager(storage, self.engine, SystemClock())
        try:
            await self.tasks.start_up()
            yield
        finally:
            await self.tasks.close()
            await storage.close()

    async def assign(self, *tasks):
        await self.tasks.assign(AssignmentsMessage(complete=True, sequence=0, index=0, update_tasks=list(tasks)))

    async def until(self, task_id, condition):
        with self.tasks.watch() as changed:
            async with asyncio.timeout(DEADLINE_S):
                while not condition(status := self.tasks.statuses()[task_id]):
                    await changed.wait()
                    changed.clear()
        return status

    async def running(self, task_id):
        return await self.until(task_id, lambda status: status.state is S.RUNNING)

    async def held(self, task_id):
        """The reason why the task waits; empty if it started."""
        return (await self.until(task_id, lambda status: status.err or status.state is S.RUNNING)).err

    async def finish_stop(self, task_id):
        assert self.engine.boxes[task_id].phase is Phase.CREATED
        self.engine.may_exit.set()
        assert (await self.running(task_id)).err == ""
        assert [call for call, _ in self.engine.calls if call in ("start", "stop")][-2:] == ["stop", "start"]


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path)


@pytest.mark.parametrize(
    "mount",
    [VOLUME, Mount(type="bind", source="/srv/db", target="/data"), Mount(source="d{{.Task.Slot}}", target="/data")],
    ids=["volume", "bind", "template"],
)
async def test_shared_data_holds_the_new_task_without_time_limit(node, mount, monkeypatch):
    monkeypatch.setattr(predecessors, "STOP_WAIT_S", 0)
    async with node.daemon():
        await node.assign(old := task("old", mount))
        await node.running("old")
        await node.assign(task("new", mount), stopped(old))
        assert (await node.held("new")).startswith("waiting for task old to stop: both use the ")
        await node.finish_stop("new")


@pytest.mark.parametrize(
    "mounts", [[], [replace(VOLUME, read_only=True)], [Mount(target="/d")], [Mount(source="{{.Task.ID}}", target="/d")]]
)
async def test_without_shared_data_the_hold_has_a_time_limit(node, mounts, monkeypatch):
    monkeypatch.setattr(predecessors, "STOP_WAIT_S", 0.05)
    async with node.daemon():
        await node.assign(old := task("old", *mounts))
        await node.running("old")
        await node.assign(stopped(old), task("new", *mounts))
        await node.running("new")
        assert node.engine.boxes["old"].phase is Phase.RUNNING


async def test_the_hold_survives_a_daemon_restart(node):
    async with node.daemon():
        await node.assign(old := task("old", VOLUME))
        await node.running("old")
        await node.assign(task("new", VOLUME), stopped(old))
        assert await node.held("new")
    async with node.daemon():
        await node.assign(task("new", VOLUME), stopped(old), task("other", slot=2))
        await node.running("other")
        await node.finish_stop("new")


async def test_an_unhealthy_task_counts_until_its_container_has_exited(node):
    async with node.daemon():
        await node.assign(old := task("old", VOLUME))
        await node.running("old")
        node.engine.judge("old", UNHEALTHY)
        await node.until("old", lambda status: status.state is S.FAILED)
        await node.assign(old, task("new", VOLUME, stop_first=False))
        assert await node.held("new")
        await node.finish_stop("new")


async def test_the_new_task_waits_also_when_the_stop_request_comes_later(node):
    async with node.daemon():
        await node.assign(old := task("old"))
        await node.running("old")
        await node.assign(old, task("new"))
        assert await node.held("new") == "waiting for task old to stop"
        await node.assign(stopped(old), task("new"))
        await node.finish_stop("new")


async def test_start_first_runs_both_tasks(node):
    async with node.daemon():
        await node.assign(old := task("old", VOLUME))
        await node.running("old")
        await node.assign(old, task("new", VOLUME, stop_first=False))
        assert await node.held("new") == ""


@pytest.mark.parametrize(
    "fields", [{"service_id": "s2"}, {"slot": 2}, RENAMED], ids=["created again", "scaled up again", "renamed"]
)
async def test_a_removed_task_holds_back_the_next_user_of_its_volume(node, fields):
    async with node.daemon():
        await node.assign(task("old", VOLUME))
        await node.running("old")
        await node.assign(task("new", VOLUME, **fields))
        assert await node.held("new")
        await node.finish_stop("new")


async def test_replicas_that_share_a_volume_do_not_wait_for_other_slots(node):
    async with node.daemon():
        await node.assign(first := task("first", VOLUME), task("second", VOLUME, slot=2))
        await node.running("first")
        await node.running("second")
        await node.assign(first, task("third", VOLUME, slot=3))
        assert await node.held("third") == ""


async def test_a_renamed_service_waits_although_a_third_one_shares_the_volume(node):
    async with node.daemon():
        await node.assign(task("old", VOLUME), dump := task("dump", VOLUME, service_id="s3", service_name="dump"))
        await node.running("old")
        await node.running("dump")
        await node.assign(dump, task("new", VOLUME, **RENAMED))
        assert await node.held("new") == "waiting for task old to stop: both use the volume data"
        await node.finish_stop("new")


async def test_a_service_waits_for_a_stopping_task_whose_directory_it_takes_over(node):
    async with node.daemon():
        await node.assign(old := task("old", Mount(type="bind", source="/srv/db", target="/data")))
        await node.running("old")
        await node.assign(stopped(old), task("new", Mount(type="bind", source="/srv/db/pg", target="/pg"), **RENAMED))
        assert await node.held("new") == "waiting for task old to stop: both use the path /srv/db/pg"
        await node.finish_stop("new")


@pytest.mark.parametrize("name", ["link", "volume", "volume on a link"])
async def test_a_directory_is_the_same_data_under_each_of_its_names(node, tmp_path, name):
    (directory := tmp_path / "db").mkdir()
    (link := tmp_path / "link").symlink_to(directory)
    driver = Driver(
        name="local", options={"type": "none", "o": "bind", "device": str(link if "link" in name else directory)}
    )
    other = Mount(source="v", target="/data", volume_options=VolumeOptions(driver_config=driver))
    if name == "link":
        other = Mount(type="bind", source=str(link), target="/data")
    async with node.daemon():
        await node.assign(old := task("old", other))
        await node.running("old")
        await node.assign(stopped(old), task("new", Mount(type="bind", source=str(directory), target="/d"), **RENAMED))
        assert await node.held("new") == f"waiting for task old to stop: both use the path {directory}"
        await node.finish_stop("new")


async def test_services_that_share_a_volume_do_not_wait_for_each_other(node):
    async with node.daemon():
        await node.assign(worker := task("worker", VOLUME), web := task("web", VOLUME, **RENAMED))
        await node.running("worker")
        await node.running("web")
        node.engine.exit("web", 1)
        await node.until("web", lambda status: status.state is S.FAILED)
        await node.assign(stopped(worker), stopped(web), task("web2", VOLUME, **RENAMED))
        assert await node.held("web2") == ""


@pytest.mark.parametrize(
    "mount", [replace(VOLUME, read_only=True), Mount(type="bind", source="/run/docker.sock", target="/docker.sock")]
)
async def test_a_stopping_task_that_writes_no_data_holds_no_other_service(node, mount):
    async with node.daemon():
        await node.assign(old := task("old", mount))
        await node.running("old")
        await node.assign(stopped(old), task("new", replace(mount, read_only=False), **RENAMED))
        assert await node.held("new") == ""


async def test_a_container_of_an_unknown_task_holds_back_tasks_with_volumes(node):
    node.engine.boxes["lost"] = Box("container-lost", Phase.RUNNING)
    async with node.daemon():
        await node.assign(task("new", VOLUME))
        assert "unknown task" in await node.held("new")
        await node.finish_stop("new")


async def test_a_held_task_can_be_shut_down(node):
    async with node.daemon():
        await node.assign(old := task("old", VOLUME))
        await node.running("old")
        await node.assign(stopped(old), new := task("new", VOLUME))
        assert await node.held("new")
        await node.assign(stopped(old), stopped(new))
        await node.until("new", lambda status: status.state is S.SHUTDOWN)
        assert ("start", "new") not in node.engine.calls


def bind(path, **fields):
    return Mount(type="bind", source=str(path), target=str(path), **fields)


async def hold_after_running_together(of_db, before, after):
    """Of a service whose mounts change from `before` to `after` while db stops."""
    barrier = StartBarrier(SystemClock())
    db, old, new = task("db", *of_db), task("old", *before, **RENAMED), task("new", *after, **RENAMED)
    for tracked_task in (db, old, stopped(db)):
        barrier.track(tracked_task, TaskStatus(state=S.RUNNING))
    barrier.release(old)
    barrier.track(new, new.status)
    await barrier.resolve_links(new)
    return barrier.why_blocked(new)


@pytest.mark.parametrize(
    "common", [bind("/etc/localtime"), bind("/run/docker.sock"), Mount(source="logs", target="/logs")]
)
async def test_a_common_mount_is_no_consent_to_share_another_one(common):
    assert await hold_after_running_together([common, VOLUME], [common], [common]) is None
    hold = await hold_after_running_together([common, VOLUME], [common], [common, VOLUME])
    assert hold.reason == "waiting for task db to stop: both use the volume data"


@pytest.mark.parametrize(
    ("before", "after", "waits"),
    [
        (bind("/srv/db/logs"), bind("/srv/db"), True),
        (bind("/srv/db/logs"), bind("/srv/db/logs"), False),
        (bind("/srv/db"), bind("/srv/db/logs"), False),
        (bind("/srv/db"), bind("/srv"), False),
        (bind("/", read_only=True), bind("/srv/db"), True),
        (bind("/", read_only=True), bind("/", read_only=True), False),
    ],
)
async def test_a_service_waits_only_for_access_that_it_did_not_have(before, after, waits):
    assert bool(await hold_after_running_together([bind("/srv/db")], [before], [after])) is waits


async def test_sharing_still_counts_after_its_link_is_resolved(tmp_path):
    (link := tmp_path / "link").symlink_to(tmp_path / "uploads")
    assert await hold_after_running_together([bind(link)], [bind(link)], [bind(link)]) is None


async def test_gaining_a_file_of_the_host_does_not_make_a_sharing_service_wait():
    both = [VOLUME, bind("/etc/localtime")]
    assert await hold_after_running_together(both, [VOLUME], both) is None
