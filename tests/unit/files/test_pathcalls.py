"""Calls on a file system that does not respond."""

import asyncio
import errno
import threading

import pytest

from api.errors import Unavailable
from tests.support.waiting import eventually
from worker.engine.files import pathcalls


@pytest.fixture
def server(monkeypatch):
    """Blocked calls wait for this event."""
    monkeypatch.setattr(pathcalls, "DEADLINE_S", 0.2)
    monkeypatch.setattr(pathcalls, "STALLED_S", 0.01)
    monkeypatch.setattr(pathcalls, "_pending", set())
    back = threading.Event()
    yield back
    back.set()


async def test_blocked_calls_fail_at_the_deadline_and_name_their_path(server):
    errors = await asyncio.gather(*(pathcalls.run("/nas", server.wait) for _ in range(50)), return_exceptions=True)
    assert all(isinstance(error, Unavailable) and "/nas has not responded" in error.message for error in errors)
    assert [path.path for path in pathcalls.list_stalled()] == ["/nas"]
    server.set()
    await eventually(lambda: not pathcalls.is_in_progress("/nas"))
    assert pathcalls.list_stalled() == []


async def test_retries_add_no_threads_until_the_backoff_is_over(server, monkeypatch):
    with pytest.raises(Unavailable):
        await pathcalls.run("/nas", server.wait)
    (blocked,) = pathcalls._pending
    monkeypatch.setattr(pathcalls, "DEADLINE_S", 30)
    blocked.started -= 40
    with pytest.raises(Unavailable, match=r"for 4\d s"):
        await pathcalls.run("/nas", pytest.fail)
    assert await pathcalls.run("/other", lambda: 1) == 1
    assert await pathcalls.run("/nas", lambda: 2, cleanup=True) == 2

    blocked.started -= 40
    assert await pathcalls.run("/nas", lambda: 3) == 3, "the path was mounted again"
    assert pathcalls.list_stalled() == []


async def test_a_result_that_comes_too_late_is_undone(server):
    undone = []
    with pytest.raises(Unavailable):
        await pathcalls.run("/nas", lambda: server.wait() and "mount", undo=undone.append)
    server.set()
    await eventually(lambda: undone)
    assert undone == ["mount"]


async def test_a_long_call_has_no_deadline_while_its_path_responds(server, monkeypatch):
    monkeypatch.setattr(pathcalls, "DEADLINE_S", 30)
    probes = []

    def statvfs(path):
        probes.append(path)
        if len(probes) == 3:
            server.set()

    monkeypatch.setattr(pathcalls.os, "statvfs", statvfs)
    assert await pathcalls.run_long(["/nas"], server.wait) is True
    assert probes[:3] == ["/nas"] * 3


async def test_a_long_call_fails_once_its_path_stops_responding(server, monkeypatch):
    monkeypatch.setattr(pathcalls.os, "statvfs", lambda path: server.wait())
    with pytest.raises(Unavailable, match="/nas has not responded"):
        await pathcalls.run_long(["/nas"], server.wait)


async def test_a_disconnected_file_system_is_named_and_other_errors_pass():
    def fail(number):
        raise OSError(number, "text")

    with pytest.raises(Unavailable, match="at /nas is not available: stale file handle"):
        await pathcalls.run("/nas", lambda: fail(errno.ESTALE))
    with pytest.raises(FileNotFoundError):
        await pathcalls.run("/nas", lambda: fail(errno.ENOENT))
