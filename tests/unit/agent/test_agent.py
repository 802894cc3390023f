"""The agent against a scripted dispatcher over real gRPC with mutual TLS."""

import asyncio
import random
import shutil
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace

from api import errors
from api.errors import Forbidden, NotFound, Unavailable
from api.rpc.client import Exchange
from api.rpc.codes import NodeRemoved, NotLeader
from api.rpc.swarm_methods import DISPATCHER_HEARTBEAT
from api.types.dataplane import OverlayChange
from api.types.dispatch import HeartbeatRequest, ManagerPeer, SessionMessage
from api.types.objects import EngineDescription, NodeDescription, Task, TaskState, TaskStatus
from base.clock import SystemClock
from ca.certificates import join_leaf
from ca.tls import open_channel
from ca.tokens import parse_token
from tests.support.waiting import DEADLINE_S
from tests.unit.agent.dispatcher import Dispatcher
from tests.unit.ca.swarm import Manager, new_identity
from tests.unit.exec.engine import FakeEngine
from tests.unit.slow import slow_link
from worker.agent.agent import Agent
from worker.agent.storage import AgentStorage
from worker.exec.step import Phase

S = TaskState


def task(task_id: str, desired: TaskState = S.RUNNING) -> Task:
    status = TaskStatus(state=S.ASSIGNED)
    return Task(id=task_id, service_name="web", slot=1, desired_state=desired, status=status)


@asynccontextmanager
async def node(
    manager: Manager,
    seeds: list[str],
    directory: Path,
    engine: FakeEngine,
    heard: Callable[[SessionMessage], None],
    description: Callable[[], NodeDescription],
) -> AsyncIterator[Agent]:
    identity = new_identity(manager.cluster(), "worker", "node1")
    agent = Agent(
        node_id="node1",
        description=description,
        managers=seeds,
        connect=lambda addr: open_channel(addr, identity, identity.root_pem),
        engine=engine,
        directory=directory,
        clock=SystemClock(),
        rng=random.Random(3),
        heard=heard,
    )
    ready = asyncio.Event()
    async with asyncio.TaskGroup() as group:
        work = group.create_task(agent.run(ready))
        await ready.wait()
        try:
            yield agent
        finally:
            work.cancel()


class World:
    """One manager, one node; the node can be taken away and brought back."""

    def __init__(self, directory: Path) -> None:
        self.manager, self.dispatcher, self.engine = Manager(), Dispatcher(), FakeEngine()
        self.directory = directory
        self.heard: list[SessionMessage] = []
        self.description = NodeDescription(hostname="host1")

    @asynccontextmanager
    async def up(self, seeds: list[str] | None = None) -> AsyncIterator[Agent]:
        addresses = seeds or [self.manager.addr]
        async with node(
            self.manager, addresses, self.directory, self.engine, self.heard.append, lambda: self.description
        ) as agent:
            yield agent


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    world = World(tmp_path)
    async with world.manager.serving(world.dispatcher.handlers()):
        yield world


async def test_a_session_identifies_the_node_by_its_certificate_and_sends_heartbeats(world: World) -> None:
    world.dispatcher.managers = [ManagerPeer(node_id="m1", addr=world.manager.addr)]
    async with world.up() as agent:
        await world.dispatcher.until(lambda: len(world.dispatcher.heartbeats) >= 3)
        assert agent.connected
        assert world.dispatcher.peers == {"node1"}
        assert world.dispatcher.description == NodeDescription(hostname="host1")
        assert agent.managers == world.dispatcher.managers
        assert world.dispatcher.heartbeats[-1] == world.dispatcher.index
        assert world.heard[0].role == "worker"


async def test_tasks_start_and_stop_as_assigned(world: World) -> None:
    world.dispatcher.tasks = {"t1": task("t1")}
    async with world.up() as agent:
        await world.dispatcher.task_is("t1", S.RUNNING)
        world.dispatcher.assign(task("t2"))
        await world.dispatcher.task_is("t2", S.RUNNING)
        world.dispatcher.assign(task("t1", S.SHUTDOWN))
        await world.dispatcher.task_is("t1", S.SHUTDOWN)
        world.engine.exit("t2", 1)
        assert (await world.dispatcher.task_is("t2", S.FAILED)).err == "task: non-zero exit (1)"
        world.dispatcher.unassign("t1", "t2")
        async with asyncio.timeout(DEADLINE_S):
            while agent.statuses():
                await asyncio.sleep(0.01)
    assert world.engine.boxes == {}
    sent = [status.state for task_id, status in world.dispatcher.reports if task_id == "t1"]
    assert sent == sorted(sent), "statuses arrive in order"


async def test_a_slow_node_applies_waiting_assignments_together(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    apply, tasks = world.engine.apply_networks, [task(f"t{number}") for number in range(30)]

    async def slowly(change: OverlayChange) -> bool:
        await asyncio.sleep(0.2)
        return await apply(change)

    monkeypatch.setattr(world.engine, "apply_networks", slowly)
    async with world.up():
        await world.dispatcher.until(lambda: world.dispatcher.index in world.dispatcher.heartbeats)
        for other_task in tasks:
            world.dispatcher.assign(other_task)
        await world.dispatcher.until(lambda: world.dispatcher.index in world.dispatcher.heartbeats)
        assert len(world.engine.networks) < len(tasks) / 2
        for other_task in tasks:
            await world.dispatcher.task_is(other_task.id, S.RUNNING)


async def test_a_restarted_agent_adopts_containers_and_reports_their_current_state(world: World) -> None:
    world.dispatcher.tasks = {"t1": task("t1"), "t2": task("t2")}
    async with world.up():
        await world.dispatcher.task_is("t1", S.RUNNING)
        await world.dispatcher.task_is("t2", S.RUNNING)
    assert {box.phase for box in world.engine.boxes.values()} == {Phase.RUNNING}, "containers run on"
    world.engine.exit("t1", 0)
    async with world.up() as agent:
        await world.dispatcher.task_is("t1", S.COMPLETE)
        assert agent.statuses()["t2"].state is S.RUNNING
    assert world.engine.made == 2
    assert [call for call in world.engine.calls if call[0] in ("stop", "remove")] == []


async def test_without_its_records_a_node_keeps_what_it_is_assigned_and_removes_the_rest(world: World) -> None:
    world.dispatcher.tasks = {"t1": task("t1"), "t2": task("t2")}
    async with world.up():
        await world.dispatcher.task_is("t1", S.RUNNING)
        await world.dispatcher.task_is("t2", S.RUNNING)
    shutil.rmtree(world.directory / "records")  # the mirror copies
    for path in world.directory.glob("worker.db*"):
        path.unlink()
    del world.dispatcher.tasks["t2"]
    world.dispatcher.statuses.clear()
    async with world.up(), asyncio.timeout(DEADLINE_S):
        await world.dispatcher.task_is("t1", S.RUNNING)
        while "t2" in world.engine.boxes:
            await asyncio.sleep(0.01)
    assert world.engine.made == 2, "the container that was there is the task's"
    assert [call for call in world.engine.calls if call[0] in ("stop", "remove")] == [("stop", "t2"), ("remove", "t2")]


async def test_cut_off_tasks_run_on_and_the_next_session_reconciles(tmp_path: Path) -> None:
    world = World(tmp_path)
    world.dispatcher.tasks = {"t1": task("t1"), "t2": task("t2")}
    async with world.manager.serving(world.dispatcher.handlers()) as addr:
        port = int(addr.rpartition(":")[2])
        agent_up = world.up()
        agent = await agent_up.__aenter__()
        await world.dispatcher.task_is("t1", S.RUNNING)
        await world.dispatcher.task_is("t2", S.RUNNING)
    async with asyncio.timeout(DEADLINE_S):
        while agent.connected:
            await asyncio.sleep(0.01)
    world.engine.exit("t1", 3)
    async with asyncio.timeout(DEADLINE_S):
        while agent.statuses()["t1"].state is not S.FAILED:
            await asyncio.sleep(0.01)
    assert world.engine.boxes["t2"].phase is Phase.RUNNING
    del world.dispatcher.tasks["t2"]
    world.dispatcher.index += 1
    async with world.manager.serving(world.dispatcher.handlers(), port):
        await world.dispatcher.task_is("t1", S.FAILED)
        async with asyncio.timeout(DEADLINE_S):
            while "t2" in agent.statuses():
                await asyncio.sleep(0.01)
        await agent_up.__aexit__(None, None, None)
    assert list(world.engine.boxes) == ["t1"]


async def test_a_failed_report_is_sent_again_in_the_next_session(world: World) -> None:
    world.dispatcher.update_errors = [Unavailable("no longer the leader")]
    world.dispatcher.tasks = {"t1": task("t1")}
    async with world.up():
        await world.dispatcher.task_is("t1", S.RUNNING)
    assert len(world.dispatcher.sessions) == 2


async def test_an_unacknowledged_status_survives_a_restart(world: World) -> None:
    world.dispatcher.tasks = {"t1": task("t1")}
    async with world.up():
        await world.dispatcher.task_is("t1", S.RUNNING)
    storage = AgentStorage(world.directory)
    await storage.open()
    item = (await storage.tasks())["t1"]
    failed = replace(item.status, state=S.FAILED, err="told to nobody")
    await storage.save([replace(item, status=failed, reported=False)])
    await storage.close()
    async with world.up():
        assert (await world.dispatcher.task_is("t1", S.FAILED)).err == "told to nobody"


async def test_a_follower_that_names_the_leader_is_followed(world: World) -> None:
    follower, asleep = Manager(), Dispatcher()
    follower.tls = world.manager.tls
    asleep.refusal = NotLeader(world.manager.addr)
    async with follower.serving(asleep.handlers()) as addr, world.up([addr]) as agent:
        await world.dispatcher.until(lambda: world.dispatcher.heartbeats)
        assert agent.connected
    assert asleep.sessions == []


async def test_when_the_manager_ends_the_session_another_begins(world: World) -> None:
    async with world.up():
        await world.dispatcher.until(lambda: len(world.dispatcher.sessions) == 1)
        world.dispatcher.end_session(NotFound("invalid session"))
        await world.dispatcher.until(lambda: len(world.dispatcher.sessions) == 2)


async def test_a_node_that_was_removed_stops_its_tasks(world: World) -> None:
    world.dispatcher.tasks = {"t1": task("t1"), "t2": task("t2")}
    async with world.up() as agent:
        for task_id in ("t1", "t2"):
            await world.dispatcher.task_is(task_id, S.RUNNING)
        world.dispatcher.refusal = errors.Forbidden("no certificate of this swarm")
        world.dispatcher.end_session(errors.Forbidden("node node1 was removed from the swarm"))  # only a text
        await asyncio.sleep(0.1)
        assert len(world.engine.boxes) == 2, "a refusal is not a removal"
        world.dispatcher.refusal = NodeRemoved("node1")
        async with asyncio.timeout(DEADLINE_S):
            while agent.statuses() or world.engine.boxes:
                await asyncio.sleep(0.01)


async def test_a_gap_in_the_assignments_ends_the_session(world: World) -> None:
    async with world.up():
        await world.dispatcher.until(lambda: world.dispatcher.heartbeats)
        world.dispatcher.skip_sequence = True
        world.dispatcher.assign(task("t1"))
        await world.dispatcher.until(lambda: len(world.dispatcher.sessions) == 2)
        await world.dispatcher.task_is("t1", S.RUNNING)


async def test_reconnect_begins_a_new_session_at_once(world: World) -> None:
    async with world.up() as agent:
        await world.dispatcher.until(lambda: world.dispatcher.heartbeats)
        agent.reconnect()
        await world.dispatcher.until(lambda: len(world.dispatcher.sessions) == 2)


async def test_a_changed_node_description_is_sent_in_a_new_session(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("worker.agent.agent.DESCRIBE_S", 0.01)
    async with world.up():
        await world.dispatcher.until(lambda: world.dispatcher.heartbeats)
        world.description = NodeDescription(hostname="host1", engine=EngineDescription(labels={"disk": "ssd"}))
        await world.dispatcher.until(lambda: world.dispatcher.description == world.description)
        assert len(world.dispatcher.sessions) == 2


async def test_managers_are_remembered_when_the_seed_is_gone(world: World) -> None:
    world.dispatcher.managers = [ManagerPeer(node_id="m1", addr=world.manager.addr)]
    async with world.up() as agent:
        await world.dispatcher.until(lambda: world.dispatcher.heartbeats)
        async with asyncio.timeout(DEADLINE_S):
            while not await agent._storage.managers():
                await asyncio.sleep(0.01)
    async with world.up(["127.0.0.1:1"]):
        await world.dispatcher.until(lambda: len(world.dispatcher.sessions) == 2)


async def test_a_manager_that_lags_behind_does_not_take_tasks_away(world: World) -> None:
    world.dispatcher.tasks = {"t1": task("t1")}
    async with world.up() as agent:
        await world.dispatcher.task_is("t1", S.RUNNING)
        world.dispatcher.index -= 5
        tasks, world.dispatcher.tasks = world.dispatcher.tasks, {}
        world.dispatcher.end_session(NotFound("invalid session"))
        await world.dispatcher.until(lambda: len(world.dispatcher.sessions) >= 3)
        assert agent.statuses()["t1"].state is S.RUNNING
        world.dispatcher.tasks = tasks
        world.dispatcher.index += 5
        count = len(world.dispatcher.heartbeats)
        await world.dispatcher.until(lambda: len(world.dispatcher.heartbeats) > count + 2)
    assert world.engine.boxes["t1"].phase is Phase.RUNNING


async def test_a_join_certificate_cannot_open_a_session(world: World) -> None:
    token = parse_token(world.manager.cluster().join_tokens.manager)
    leaf = join_leaf(token.secret, token.digest, "manager", SystemClock().now_ns())
    connection = open_channel(world.manager.addr, leaf, world.manager.identity.root_pem)
    try:
        with pytest.raises(Forbidden, match="not open to swarm-join-manager"):
            await Exchange(connection, DISPATCHER_HEARTBEAT).call(HeartbeatRequest(session_id="x"), timeout=5)
    finally:
        await connection.close(None)
    assert world.dispatcher.sessions == []


async def test_a_node_on_a_slow_link_gets_its_session(world: World) -> None:
    """TCP, TLS and the first frames alone take four round trips."""
    world.dispatcher.tasks = {"t1": task("t1")}
    async with slow_link(world.manager.addr, 0.3) as addr, world.up([addr]):
        await world.dispatcher.task_is("t1", S.RUNNING)
    assert len(world.dispatcher.sessions) == 1


async def test_a_task_that_is_assigned_again_during_its_removal_is_reported_as_ended(world: World) -> None:
    """A restored manager knows a task that the manager before it had deleted."""
    running = replace(task("t1"), status=TaskStatus(state=S.RUNNING))
    stopping, may_stop, stop = asyncio.Event(), asyncio.Event(), world.engine.stop

    async def slow_stop(container_id: str, grace_ns: int) -> None:
        stopping.set()
        await may_stop.wait()
        await stop(container_id, grace_ns)

    world.engine.stop = slow_stop  # type: ignore[method-assign]
    world.dispatcher.tasks = {"t1": task("t1")}
    async with world.up():
        await world.dispatcher.task_is("t1", S.RUNNING)
        world.dispatcher.unassign("t1")
        await stopping.wait()
        world.dispatcher.assign(running)
        await world.dispatcher.until(lambda: world.dispatcher.heartbeats[-1:] == [world.dispatcher.index])
        may_stop.set()
        await world.dispatcher.task_is("t1", S.SHUTDOWN)
