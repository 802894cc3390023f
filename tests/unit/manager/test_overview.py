"""The swarm at a glance: what a reader knows is what the store has, whatever happens."""

import asyncio
from collections.abc import Mapping
from contextlib import aclosing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from api.errors import Unavailable
from api.types.objects import Certificate, Node, Task, TaskState, UpdateStatus
from api.types.overview import OverviewMessage, Problem, TaskSummary, UsageSummary
from api.types.swarm import Placement
from api.types.usage import NodeUsage
from base.supervise import cancel_and_wait
from ca.certificates import create_root
from manager.events import emit_reachability
from manager.orchestrator.progress import Progress, measure_progress
from manager.overview import watch
from manager.overview.summaries import summarize_changes, summarize_updates
from manager.overview.watch import OverviewWatch
from manager.store.memory import Change
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from tests.unit.manager.make import Clock, node, service, task, template
from tests.unit.manager.swarm import Host, Swarm, service_spec

pytestmark = pytest.mark.virtual_time

MESSAGE = msgspec.json.Decoder(OverviewMessage)


class Reader:
    """Does what api/server/ENDPOINTS.md tells clients to do."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.leader = ""
        self.silent: list[str] = []
        self.usages: dict[str, UsageSummary] = {}
        self.problems: list[Problem] = []
        self.whole = False
        self.begun = 0
        self.known: dict[str, Any] = {}
        self.ended: list[TaskSummary] = []

    async def run(self) -> None:
        async with aclosing(self.host.control().overview()) as messages:
            async for line in messages:
                self.take(MESSAGE.decode(line))

    def take(self, message: OverviewMessage) -> None:
        if message.begins:
            self.known, self.whole, self.begun = {}, False, self.begun + 1
        if message.leader is not msgspec.UNSET:
            self.leader = message.leader
        if message.silent is not msgspec.UNSET:
            self.silent = message.silent
        if message.problems is not msgspec.UNSET:
            self.problems = message.problems
        self.usages |= {mark.node_id: mark for mark in message.usages}
        for item in (*message.nodes, *message.services, *message.tasks):
            self.known[item.id] = item
        for item_id in (*message.gone, *(entry.id for entry in message.ended)):
            self.known.pop(item_id, None)
        self.ended += message.ended
        self.whole = self.whole or message.whole

    def running(self) -> dict[str, str]:
        """Node by task."""
        tasks = [task for task in self.known.values() if isinstance(task, TaskSummary)]
        return {task.id: task.node_id for task in tasks if task.state == "running" and task.desired == "running"}


async def test_overview_readers_receive_swarm_changes(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm, asyncio.TaskGroup() as group:
        first, second = await swarm.add_worker("w1"), await swarm.add_worker("w2")
        control = swarm.first.control()
        await control.create_service(service_spec(replicas=6))
        tasks = {task.id: task.node_id for task in await swarm.until_running("web", 6)}
        readers = [Reader(swarm.first), Reader(swarm.first)]
        reading = [group.create_task(reader.run()) for reader in readers]
        await swarm.until(lambda: all(reader.whole and reader.running() == tasks for reader in readers))
        assert all(reader.leader == swarm.first.identity.node_id for reader in readers)

        await first.kill()
        lost = first.identity.node_id
        await swarm.until(lambda: all(lost not in reader.running().values() for reader in readers))
        await swarm.until(lambda: all(len(reader.running()) == 6 for reader in readers))
        assert all(reader.known[lost].state == "down" for reader in readers)
        assert second.identity.node_id in readers[0].running().values()

        await control.remove_service("web")
        await swarm.until(lambda: not any(reader.running() for reader in readers))
        here = {task_id for task_id, place in tasks.items() if place == second.identity.node_id}
        await swarm.until(lambda: here <= {task.id for task in readers[0].ended})
        assert [reader.begun for reader in readers] == [1, 1]
        for read_task in reading:
            read_task.cancel()


async def test_each_manager_shows_what_the_leader_sees(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm, asyncio.TaskGroup() as group:
        second, third = await swarm.add_manager("m2"), await swarm.add_manager("m3")
        worker = await swarm.add_worker("w1")
        reader, lost = Reader(second), third.identity.node_id
        reading = group.create_task(reader.run())
        worker.use = NodeUsage(cpu=250, memory_bytes=2**29, disk_bytes=1, disk_size=2)
        node_id = worker.identity.node_id
        await swarm.until(lambda: reader.usages.get(node_id) == UsageSummary(node_id, 250, 2**29, 1, 2))
        assert reader.silent == []
        assert not hasattr(swarm.control_store().view().get(Node, node_id), "use")  # nothing for the log

        assert second.manager is not None
        silences = second.manager.node_health.watch()
        told: list[tuple[str, ...]] = []

        def tell(kind: str, action: str, node: str, attributes: Mapping[str, str]) -> None:
            told.append((kind, action, node, attributes["reachability.old"], attributes["reachability.new"]))

        reporting = group.create_task(emit_reachability(silences, second.manager.store, tell))
        await third.stop_manager()
        await swarm.until(lambda: reader.silent == [lost])
        await third.start_manager()
        await swarm.until(lambda: reader.silent == [])
        changes = [("reachable", "unreachable"), ("unreachable", "reachable")]
        await swarm.until(lambda: told == [("node", "update", lost, *change) for change in changes])
        reading.cancel()
        reporting.cancel()


async def test_a_waiting_task_shows_its_reason(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm, asyncio.TaskGroup() as group:
        spec = service_spec()
        nowhere = Placement(constraints=["node.labels.zone == moon"])
        template = msgspec.structs.replace(spec.task_template, placement=nowhere)
        await swarm.first.control().create_service(msgspec.structs.replace(spec, task_template=template))
        reader = Reader(swarm.first)
        reading = group.create_task(reader.run())

        def reasons() -> list[str]:
            return [task.reason for task in reader.known.values() if isinstance(task, TaskSummary)]

        await swarm.until(lambda: any("no suitable node" in reason for reason in reasons()))
        reading.cancel()


async def test_web_ui_doctor_and_metrics_agree_about_a_certificate(tmp_path: Path) -> None:
    """Lives of certificates are too long for tests from outside."""
    async with Swarm(tmp_path) as swarm, asyncio.TaskGroup() as group:
        worker, manager = await swarm.add_worker("w1"), swarm.first.manager
        assert manager is not None
        reader = Reader(swarm.first)
        reading = group.create_task(reader.run())
        await swarm.until(lambda: reader.whole)
        assert (reader.problems, manager.problems(), await swarm.first.control().problems()) == ([], [], [])

        def grow_old(batch: Batch) -> None:
            found = batch.view.get(Node, worker.identity.node_id)
            assert found is not None
            old = Certificate(certificate_pem=create_root(0).certificate_pem, state="issued")
            batch.put(msgspec.structs.replace(found, certificate=old))

        await manager.store.update(Component.MANAGER, grow_old)
        await swarm.until(lambda: reader.problems)
        assert reader.problems == manager.problems() == await swarm.first.control().problems()
        assert [problem.what for problem in reader.problems] == [
            "The certificate of w1 has expired, and was not renewed"
        ]
        reading.cancel()


async def test_a_stream_ends_with_its_manager(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm:
        assert swarm.first.manager is not None
        overview_watch = OverviewWatch(
            swarm.control_store(), swarm.first.manager.problem_list, swarm.first.manager.node_health
        )
        running = asyncio.get_running_loop().create_task(overview_watch.run())
        async with aclosing(overview_watch.read()) as messages:
            assert MESSAGE.decode(await anext(messages)).begins
            await cancel_and_wait(running)
            assert [MESSAGE.decode(raw_line).begins for raw_line in [line async for line in messages]] in ([], [False])
        with pytest.raises(Unavailable):
            await anext(overview_watch.read())


async def test_a_slow_reader_gets_the_full_state_again(monkeypatch: pytest.MonkeyPatch) -> None:
    reader = watch._Reader()
    monkeypatch.setattr(watch, "BEHIND_BYTES", 10)
    reader.begun = True
    reader.put(b"x" * 6)
    assert reader.begun
    reader.put(b"x" * 6)
    assert not reader.begun
    reader.put(b"nobody hears this")
    reader.end()
    assert await reader.next() is None


def _change(old: Task | None, new: Task | None) -> Change:
    return Change(1, "tasks", (new or old).id, old, new)  # type: ignore[union-attr]


def test_the_end_of_a_task_is_reported_once() -> None:
    view, web = Store(Clock()).view(), service()
    runs = task(web)
    ended = msgspec.structs.replace(
        runs,
        desired_state=TaskState.SHUTDOWN,
        status=msgspec.structs.replace(runs.status, state=TaskState.FAILED, err="exit 1"),
    )
    told = summarize_changes(view, [_change(None, runs), _change(runs, ended)])
    assert [(task.state, task.reason) for task in told.ended] == [("failed", "exit 1")]
    assert not told.tasks
    assert not summarize_changes(view, [_change(ended, None)]).ended
    assert [task.id for task in summarize_changes(view, [_change(runs, None)]).ended] == [runs.id]


def test_an_update_reports_its_progress() -> None:
    store, web = Store(Clock()), service(2, version=2, update_status=UpdateStatus(state="updating"))

    def tasks(*versions: int) -> list[Task]:
        return [task(web, slot, version=version) for slot, version in enumerate(versions, 1)]

    assert summarize_updates(store.view(), ["gone"]) == OverviewMessage()
    assert measure_progress(service(2), tasks(1, 2)) is None
    other = service(2, task=template("busybox:2"), version=2, update_status=web.update_status)
    old = [msgspec.structs.replace(task, spec=template("busybox:1")) for task in tasks(1, 1)]
    assert measure_progress(other, old) == Progress(0, 2)
    begun = task(other, 2, state=TaskState.STARTING)
    assert measure_progress(other, [*old, begun]) == Progress(0, 2)
    runs = msgspec.structs.replace(begun, status=old[0].status)
    assert measure_progress(other, [*old, runs]) == Progress(1, 2)
    assert measure_progress(web, tasks(1, 1)) == Progress(2, 2)  # alike, whatever their version


def test_removed_objects_are_reported_as_gone() -> None:
    gone = node("n1")
    assert summarize_changes(Store(Clock()).view(), [Change(1, "nodes", "n1", gone, None)]).gone == ["n1"]
