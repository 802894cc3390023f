"""A start that would fail is spared while it changes its data."""

import os
import time

import pytest
from msgspec.structs import replace

from api.types.labels import DEPLOYED_BY
from api.types.objects import Task, TaskState, TaskStatus
from api.types.readiness import ClosedPort, Listener, PortCheck, StartChecks
from api.types.swarm import ContainerSpec, Mount, TaskSpec
from base.clock import NS
from worker.exec import datachanges
from worker.exec.datachanges import are_unchanged, find_change
from worker.exec.slowstart import CHANGING_DATA, FailedChecks
from worker.exec.step import UNHEALTHY, Action, Observation, Phase, needs_data_changes, next_step

WITH_VOLUME = TaskSpec(container_spec=ContainerSpec(mounts=[Mount(type="volume", source="data", target="/data")]))
TASK = Task(id="t1", labels={DEPLOYED_BY: "shoal"}, spec=WITH_VOLUME, start_checks=StartChecks.ONCE_LISTENING)
LISTENING = TaskStatus(state=TaskState.STARTING, listens=True)
FAILING = Observation(
    Phase.RUNNING, "c1", health=UNHEALTHY, failed_checks=FailedChecks(streak=3, retries=3, exit_code=1)
)


def write(directory, name):
    path = directory / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("x")
    return path


def a_minute_ago():
    return time.time_ns() - 60 * NS


@pytest.mark.parametrize("name", ["base/1/2601", "app.sqlite-wal", "db/000012.log", "ib_logfile0", "catalog", "clock"])
def test_a_data_file_is_progress(tmp_path, name):
    path = write(tmp_path, name)
    assert find_change([str(tmp_path)], a_minute_ago()) == path.stat().st_ctime_ns
    assert find_change([str(path)], a_minute_ago()) == path.stat().st_ctime_ns
    assert not find_change([str(tmp_path)], path.stat().st_ctime_ns)


@pytest.mark.parametrize(
    "name", ["app.log", "app.log.1", "error_log", "LOG", "logs/today", "postmaster.pid", "LOCK", "db.lock", "a.sock"]
)
def test_a_log_or_lock_is_no_progress(tmp_path, name):
    write(tmp_path, name)
    assert not find_change([str(tmp_path)], a_minute_ago())


def test_a_file_with_an_old_date_counts_and_a_link_or_pipe_does_not(tmp_path):
    volume, outside = tmp_path / "volume", write(tmp_path, "outside/file")
    volume.mkdir()
    (volume / "link").symlink_to(outside.parent)
    os.mkfifo(volume / "pipe")
    assert not find_change([str(volume)], a_minute_ago())
    os.utime(write(volume, "unpacked"), (0, 0))
    assert find_change([str(volume)], a_minute_ago())


@pytest.mark.parametrize(
    "change",
    [
        lambda volume: write(volume, "base/table"),
        lambda volume: write(volume, "postmaster.pid"),
        lambda volume: (volume / "base/table").unlink(),
        lambda volume: (volume / "base").rename(volume / "old"),
    ],
    ids=["a write", "a PID file", "a removal", "a renamed directory"],
)
def test_any_change_touches_the_data(tmp_path, change):
    volume = write(tmp_path, "volume/base/table").parent.parent
    started_ns = write(tmp_path, "clock").stat().st_ctime_ns
    while write(tmp_path, "clock").stat().st_ctime_ns == started_ns:  # the clock of files is coarse
        pass
    (volume / "base/table").read_text()
    assert are_unchanged([str(volume), str(volume / "base/table")], started_ns)
    change(volume)
    assert not are_unchanged([str(volume)], started_ns)


def test_an_incomplete_search_does_not_show_that_data_is_untouched(tmp_path, monkeypatch):
    assert are_unchanged([str(tmp_path)], time.time_ns())
    monkeypatch.setattr(datachanges, "SEARCH_S", -1)
    assert not are_unchanged([str(tmp_path)], time.time_ns())


@pytest.mark.parametrize("start_checks", [StartChecks.ONCE_LISTENING, StartChecks.ALWAYS])
def test_failed_checks_count_only_once_the_data_stays(start_checks):
    task, changing = replace(TASK, start_checks=start_checks), replace(FAILING, changes_data=True)
    assert needs_data_changes(task, LISTENING, FAILING, NS)
    spared = next_step(task, LISTENING, changing, NS).status
    assert spared.err == CHANGING_DATA
    assert next_step(task, spared, changing, NS).action is Action.WATCH
    assert needs_data_changes(task, spared, FAILING, NS)
    assert next_step(task, spared, FAILING, NS).status.state is TaskState.FAILED


@pytest.mark.parametrize(
    ("task", "status", "seen"),
    [
        (replace(TASK, labels={}), LISTENING, FAILING),
        (replace(TASK, spec=TaskSpec()), LISTENING, FAILING),
        (TASK, replace(LISTENING, state=TaskState.RUNNING), FAILING),
        (TASK, LISTENING, replace(FAILING, failed_checks=FailedChecks(streak=1, retries=3))),
    ],
    ids=["plain service", "no data", "was healthy", "no failure yet"],
)
def test_the_data_is_read_only_when_it_can_decide(task, status, seen):
    assert not needs_data_changes(task, status, seen, NS)


def test_a_temporary_server_on_loopback_does_not_fail_a_migration():
    routed = {"shoal.http.host": "shop.test", "shoal.http.port": "80"}
    task = replace(TASK, labels=TASK.labels | routed, requires_ports=True)
    closed = ClosedPort(80, [Listener(protocol="tcp", address="127.0.0.1", port=80)])
    seen = Observation(Phase.RUNNING, "c1", closed=(closed,))
    status = next_step(task, LISTENING, seen, 3 * NS).status
    assert needs_data_changes(task, status, seen, 40 * NS)
    assert next_step(task, status, replace(seen, changes_data=True), 40 * NS).action is Action.PAUSE
    assert next_step(task, status, seen, 40 * NS).status.port_check is PortCheck.FAILED
