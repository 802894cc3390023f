"""Logs of services through a swarm in one process: real managers and agents, logs of made-up containers."""

import asyncio
from contextlib import aclosing
from pathlib import Path

import pytest
from msgspec.structs import replace

from api import errors
from api.types.logs import SEEN_MAX, LogCursor, LogEntry, LogPiece, LogsMessage, LogsWanted, advance
from api.types.objects import NodeState, Task, TaskState
from tests.unit.manager.swarm import Host, Swarm, service_spec
from worker.exec.logs import LONG_BYTES, Pieces, Unseen

pytestmark = pytest.mark.virtual_time

WANTED = LogsWanted(stdout=True, stderr=True)


def entries(*times: int) -> list[LogEntry]:
    return [LogEntry(time, b"x\n") for time in times]


def test_a_log_position_distinguishes_lines_with_the_same_time() -> None:
    seen: dict[str, LogCursor] = {}
    lines = entries(1, 1, 1, 2, 2, 2, 2, 3)
    for at in range(1, len(lines) + 1):
        advance(seen, [LogPiece(task_id="t", lines=[lines[at - 1]])])
        place = seen["t"]
        again = [line for line in lines if line.time_ns >= place.time_ns]
        assert Unseen(place).of(again) == lines[at:]
    advance(seen, [LogPiece(task_id="new", from_ns=7), LogPiece(task_id="t", from_ns=7)])
    assert (seen["new"], seen["t"].time_ns) == (LogCursor(time_ns=7), 3)
    advance(seen, [LogPiece(task_id=str(number), lines=entries(1)) for number in range(SEEN_MAX)])
    assert len(seen) == SEEN_MAX
    assert "t" not in seen


def test_pieces_are_bounded_and_end_where_lines_do() -> None:
    part = b"x" * 16_000
    texts = [b"short\n", part, part, part, b"end\n", *(b"%d\n" % number for number in range(9_000)), *[part] * 40]
    lines = [LogEntry(at, text) for at, text in enumerate(texts)]
    cutter = Pieces()
    found = [piece for at in range(0, len(lines), 2) for piece in cutter.of(lines[at : at + 2])]
    assert [line for piece in [*found, cutter.rest()] for line in piece] == lines
    assert [line.data for line in found[1]] == [part, part, part, b"end\n"], "in one"
    assert max(sum(len(line.data) for line in piece) for piece in found) < LONG_BYTES + len(part), "but not for ever"
    (many,) = {len(piece) for piece in Pieces().of(lines[5:9_005]) if len(piece) > 6_000}
    assert many < 9_000


class Reader:
    """Reads in the background, as a client does; `lines` has them by task."""

    def __init__(self, host: Host, wanted: LogsWanted) -> None:
        self.messages = host.control().logs(wanted)
        self.lines: dict[str, list[str]] = {}
        self.nodes: set[str] = set()
        self.incomplete = ""

    async def run(self) -> None:
        async with aclosing(self.messages) as messages:
            async for message in messages:
                self.take(message)

    def take(self, message: LogsMessage) -> None:
        for piece in message.pieces:
            self.lines.setdefault(piece.task_id, []).extend(line.data.decode().strip() for line in piece.lines)
            self.nodes.add(piece.node_id)
        self.incomplete = message.incomplete

    def all(self) -> list[str]:
        return sorted(line for lines in self.lines.values() for line in lines)


async def of_service(host: Host, **more: object) -> LogsWanted:
    return replace(WANTED, service_id=(await host.control().get_service("web")).id, **more)


def host_of(swarm: Swarm, task: Task) -> Host:
    return next(host for host in swarm.hosts.values() if host.identity.node_id == task.node_id)


def write(swarm: Swarm, tasks: list[Task], *lines: str) -> None:
    for task in tasks:
        host_of(swarm, task).engine.write(task.id, *lines)


async def test_every_tasks_lines_come_once_through_any_manager(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm:
        follower = await swarm.add_manager("m2", voter=False)
        await swarm.add_worker("w1")
        await swarm.first.control().create_service(service_spec(replicas=4))
        tasks = await swarm.until_running("web", 4)
        write(swarm, tasks, *(str(number) for number in range(500)))
        for host in (swarm.first, follower):
            reader = Reader(host, await of_service(host))
            await reader.run()
            assert reader.lines == {task.id: [str(number) for number in range(500)] for task in tasks}
            assert reader.nodes == {task.node_id for task in tasks}
            assert reader.incomplete == ""
        last = Reader(follower, await of_service(follower, tail=2))
        await last.run()
        assert last.lines == {task.id: ["498", "499"] for task in tasks}, "of each task"
        one = Reader(follower, replace(WANTED, task_id=tasks[0].id))
        await one.run()
        assert list(one.lines) == [tasks[0].id]


async def test_the_logs_of_a_service_include_a_task_that_is_not_healthy_yet(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm:
        swarm.first.engine.health = "starting"
        control = swarm.first.control()
        await control.create_service(service_spec())

        async def list_starting() -> list[Task]:
            tasks = await control.list_tasks({})
            return [task for task in tasks if task.status.state is TaskState.STARTING]

        await swarm.until(list_starting)
        write(swarm, await list_starting(), "cannot join")
        reader = Reader(swarm.first, await of_service(swarm.first))
        await reader.run()
        assert reader.all() == ["cannot join"]


async def test_a_log_follower_gets_new_tasks_and_leaves_nothing_behind(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm:
        await swarm.add_worker("w1")
        control = swarm.first.control()
        await control.create_service(service_spec(replicas=1))
        tasks = await swarm.until_running("web", 1)
        write(swarm, tasks, "old")
        reader = Reader(swarm.first, await of_service(swarm.first, follow=True, tail=0))
        running = swarm.owner.spawn(reader.run(), name="reader")
        await swarm.until(lambda: host_of(swarm, tasks[0]).engine.reading == 1)
        write(swarm, tasks, "new")
        service = await control.get_service("web")
        await control.update_service("web", service_spec(replicas=4), service.meta.version)
        tasks = await swarm.until_running("web", 4)
        write(swarm, tasks, "all")
        await swarm.until(lambda: reader.all() == ["all"] * 4 + ["new"])
        running.cancel()
        await swarm.until(lambda: not any(host.engine.reading for host in swarm.hosts.values()))


@pytest.mark.parametrize("tail", [-1, 0])
async def test_logs_resume_at_their_position_after_a_node_returns(tmp_path: Path, tail: int) -> None:
    async with Swarm(tmp_path) as swarm:
        worker = await swarm.add_worker("w1")
        await swarm.first.control().create_service(service_spec(replicas=2))
        tasks = await swarm.until_running("web", 2)
        reader = Reader(swarm.first, await of_service(swarm.first, follow=True, tail=tail))
        swarm.owner.spawn(reader.run(), name="reader")
        if tail < 0:
            write(swarm, tasks, "a", "b")
        await swarm.until(lambda: len(reader.lines) == 2)  # each task has said where its reader stands
        await worker.kill()
        write(swarm, tasks, "c")
        worker.start_agent()
        write(swarm, tasks, "d")
        expected = ["a", "b", "c", "d"] if tail < 0 else ["c", "d"]
        await swarm.until(lambda: len(reader.all()) >= 2 * len(expected))
        assert reader.lines == {task.id: expected for task in tasks}


async def test_a_slow_reader_slows_the_reading(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm:
        worker = await swarm.add_worker("w1")
        await swarm.first.control().create_service(service_spec(replicas=2))
        tasks = await swarm.until_running("web", 2)
        box = worker.engine.boxes[next(task.id for task in tasks if task.node_id == worker.identity.node_id)]
        text = "x" * 1_000
        write(swarm, tasks, *(text for _ in range(20_000)))
        messages = swarm.first.control().logs(await of_service(swarm.first, follow=True))
        got = 0
        async with aclosing(messages):
            await anext(messages)
            while not got:
                got = sum(len(piece.lines) for piece in (await anext(messages)).pieces)
            before = worker.engine.read_lines
            await asyncio.sleep(0.3)  # a time in which all would be read, if nothing held it
            assert worker.engine.read_lines - before < 1_000 < len(box.log)
            while got < 40_000:
                got += sum(len(piece.lines) for piece in (await anext(messages)).pieces)


async def test_the_next_leader_goes_on_where_the_last_one_stopped(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm:
        second, third = await swarm.add_manager("m2"), await swarm.add_manager("m3")
        worker = await swarm.add_worker("w1")
        await second.control().create_service(service_spec(replicas=4))
        tasks = [task for task in await swarm.until_running("web", 4) if task.node_id != swarm.first.identity.node_id]
        readers = [Reader(host, await of_service(host, follow=True)) for host in (second, third)]
        for reader in readers:
            swarm.owner.spawn(reader.run(), name="reader")
        expected: list[str] = []

        async def say(*lines: str) -> None:
            write(swarm, tasks, *lines)
            expected.extend(lines)

        await say("a", "b", "c")
        await swarm.until(lambda: all(len(reader.all()) == 3 * len(tasks) for reader in readers))
        await swarm.first.kill()
        for number in range(20):
            await say(str(number), str(number))
            await asyncio.sleep(0.05)  # an election's time
        await swarm.until(lambda: all(len(reader.all()) >= len(expected) * len(tasks) for reader in readers))
        for reader in readers:
            assert reader.lines == {task.id: expected for task in tasks}
        assert worker.engine.reading


async def test_logs_of_an_unavailable_node_are_reported_missing_without_a_wait(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm:
        worker = await swarm.add_worker("w1")
        await swarm.add_worker("w2")
        await swarm.first.control().create_service(service_spec(replicas=3))
        tasks = await swarm.until_running("web", 3)
        write(swarm, tasks, "here")
        await worker.kill()
        await swarm.until_state(worker, NodeState.DOWN)
        reader = Reader(swarm.first, await of_service(swarm.first))
        async with asyncio.timeout(2):
            await reader.run()
        assert "here" in reader.all()
        assert f"node {worker.identity.node_id} is not available" in reader.incomplete


@pytest.mark.parametrize("follow", [False, True])
async def test_a_log_that_cannot_be_read_is_an_error(tmp_path: Path, follow: bool) -> None:
    async with Swarm(tmp_path) as swarm:
        await swarm.first.control().create_service(service_spec())
        await swarm.until_running("web", 1)
        swarm.first.engine.fail("logs", errors.NotSupported("configured logging driver does not support reading"))
        reader = Reader(swarm.first, await of_service(swarm.first, follow=follow))
        await reader.run()
        assert reader.incomplete.endswith("reasons: configured logging driver does not support reading")
