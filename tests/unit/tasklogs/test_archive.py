"""Logs are kept as files, and searched by a real process."""

import asyncio
import errno
import os
import shutil
from contextlib import aclosing

import pytest

from api.errors import Unavailable
from api.types.container import TASK_ID_LABEL, ContainerConfig, HostConfig, LogConfig
from api.types.logsearch import LogSearch
from base.clock import SystemClock, parse_time
from tests.support.waiting import DEADLINE_S
from worker.engine.containers.model import ContainerRecord
from worker.engine.logs.jsonfile import JsonFileLog
from worker.tasklogs import files
from worker.tasklogs import search as searching
from worker.tasklogs.archive import LogArchive
from worker.tasklogs.retention import Limits
from worker.tasklogs.search import LogSearcher


class Node:
    def __init__(self, root, limits=Limits()):  # noqa: B008
        self.root, self.present = root, {}
        self.archive = LogArchive(root, limits, SystemClock())
        self.searcher = LogSearcher(self.archive.root, self.present.values)

    def run(self, task_id, *lines, service="web", name="", driver="json-file", rotate_at=0):
        record = ContainerRecord(
            id=f"c{task_id}",
            name=name or f"{service}.1.{task_id}",
            created_ns=1,
            image_id="",
            config=ContainerConfig(labels={TASK_ID_LABEL: task_id}),
            host_config=HostConfig(log_config=LogConfig(type=driver)),
            path="",
        )
        path = self.root / record.id / "json.log"
        path.parent.mkdir()
        log = JsonFileLog(str(path), rotate_at, 100)
        for line in lines:
            log.write(1, line.encode() + b"\n")
        log.close()
        self.present[task_id] = (record, path)

    async def remove(self, task_id):
        record, path = self.present.pop(task_id)
        await self.archive.archive_log(record, path)
        await self.archive.archive_log(record, path)  # as after a crash
        shutil.rmtree(path.parent)

    async def matches(self, **options):
        return [batch async for batch in self.searcher.search(LogSearch(**{"services": ["web"], **options}))]

    async def lines(self, **options):
        return [line.text for match in await self.matches(**options) for line in match.lines]


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path)


async def test_a_rotated_log_is_whole_before_and_after_its_compression(node):
    lines = [f"line {number}" for number in range(60)]
    node.run("a", *lines, rotate_at=300)
    assert await node.lines() == lines
    await node.remove("a")
    assert await node.lines() == lines
    await node.archive.collect()
    assert sorted(path.name for path in (node.archive.root / "ca").iterdir()) == [files.COMPRESSED, files.ABOUT]
    assert await node.lines() == lines


async def test_a_search_selects_tasks_and_lines(node):
    long = "x" * 16380 + "needle" + "y" * 20000
    node.run("a", "first", long, "last")
    node.run("b", "needle of the present task")
    node.run("c", "needle of another service", service="db")
    await node.remove("a")
    await node.archive.collect()
    assert await node.lines(pattern="ne+dle") == ["needle of the present task", long]
    assert await node.lines(removed_only=True, tail=1) == ["last"]
    assert await node.lines(services=[], task_id="c") == ["needle of another service"]
    present = (await node.matches())[0].lines[0]
    assert await node.lines(since_ns=parse_time(present.time)) == [present.text]


async def test_a_search_matches_the_text_without_its_colors(node):
    colored = "\x1b[31mERROR\x1b(B\x1b[m disk full"
    node.run("a", colored, "ERROR in 31m")
    assert await node.lines(pattern="^ERROR disk full$") == [colored]
    assert await node.lines(pattern="31m") == ["ERROR in 31m"]


async def test_only_readable_logs_of_tasks_are_kept(node):
    node.run("a", "a user's container with a task's labels", name="mine")
    node.run("b", "not for reading", driver="none")
    node.run("c")
    for task_id in "abc":
        await node.remove(task_id)
    assert files.list_directories(node.archive.root) == []


async def test_the_end_of_a_long_log_is_kept_also_from_another_file_system(tmp_path, monkeypatch):
    def refuse(*_):
        raise OSError(errno.EXDEV, "another file system")

    monkeypatch.setattr(os, "link", refuse)
    node = Node(tmp_path, Limits(max_bytes=40_000))
    node.run("a", *map(str, range(2000)), rotate_at=9000)
    await node.remove("a")
    await node.archive.collect()
    lines = await node.lines()
    assert 200 < len(lines) < 300
    assert lines == [str(number) for number in range(2000 - len(lines), 2000)]


async def test_limits_apply_after_a_restart_and_leftovers_are_deleted(node, tmp_path):
    for task_id in "abc":
        node.run(task_id, task_id)
        await node.remove(task_id)
        os.utime(node.archive.root / f"c{task_id}" / files.ABOUT, ns=(0, SystemClock().now_ns()))
    (node.archive.root / "cd.new").mkdir()
    await Node(tmp_path, Limits(max_bytes=6 * files.BLOCK_BYTES)).archive.collect()
    assert sorted(path.name for path in files.list_directories(node.archive.root)) == ["cb", "cc"]
    await Node(tmp_path, Limits(max_bytes=0)).archive.collect()
    assert files.list_directories(node.archive.root) == []


async def test_a_failure_to_keep_a_log_does_not_prevent_the_removal(node, caplog):
    node.archive.root.write_text("in the way")
    node.run("a", "lost")
    await node.remove("a")
    assert "cannot keep the log of a removed task task=web.1.a" in caplog.text


async def test_a_damaged_log_is_reported_and_the_others_are_read(node):
    for task_id in "ab":
        node.run(task_id, task_id)
        await node.remove(task_id)
    await node.archive.collect()
    os.truncate(node.archive.root / "ca" / files.COMPRESSED, 20)
    found = {match.task.task_id: match for match in await node.matches() if match.task}
    assert found["a"].error.startswith("cannot read the log of web.1")
    assert [line.text for line in found["b"].lines] == ["b"]


async def test_a_pattern_that_never_ends_blocks_nothing_and_ends_with_its_reader(node, monkeypatch):
    monkeypatch.setattr(searching, "KEEPALIVE_S", 0.05)
    monkeypatch.setattr(searching, "SEARCHES_MAX", 1)
    node.run("a", "a" * 80 + "!")
    async with asyncio.timeout(DEADLINE_S):
        async with aclosing(node.searcher.search(LogSearch(services=["web"], pattern="(a+)+$"))) as endless:
            assert [(await anext(endless)).task for _ in range(15)] == [None] * 15
            with pytest.raises(Unavailable, match="already running"):
                await node.lines()
        assert len(await node.lines()) == 1
