"""Early health checks of starting tasks: the engine's loop on virtual time, with a program that the test describes."""

import asyncio
import math
from collections.abc import Callable
from typing import Any

import pytest

from api.types.container import HealthConfig
from base.clock import NS
from tests.unit.containers.conftest import Bench
from worker.engine.containers.lifecycle.health import HEALTHY, STARTING, UNHEALTHY
from worker.engine.containers.model import TASK_NAME_LABEL
from worker.engine.interfaces import CheckLimits, CheckResult

pytestmark = pytest.mark.virtual_time
NAME = "web.1.task"


class Program:
    """Responds to checks by its age. All times are seconds since its start."""

    def __init__(self, bench: Bench) -> None:
        self.bench = bench
        self.passes: Callable[[float], bool] = lambda age: True
        self.takes: Callable[[float], float] = lambda age: 0
        self.checked_at: list[float] = []
        self._started = 0.0

    @property
    def age(self) -> float:
        return round(_now() - self._started, 2)

    async def start(self, *, task: str = NAME, host: dict[str, Any] | None = None, **times: int) -> None:
        check = HealthConfig(test=["CMD", "check"], **{name: value * NS for name, value in times.items()})
        await self.bench.run(NAME, healthcheck=check, labels={TASK_NAME_LABEL: task}, host=host)
        self._started = self.bench.containers.get(NAME).record.started_ns / NS

    async def run_check(self, container_id: str, process: dict[str, Any], limits: CheckLimits) -> CheckResult:
        age = self.age
        self.checked_at.append(age)
        await asyncio.sleep(min(self.takes(age), limits.timeout_s))
        return CheckResult(None if self.takes(age) > limits.timeout_s else int(not self.passes(age)), b"")

    async def becomes(self, status: str, *, after: str = STARTING) -> float:
        await self.bench.containers.wait_for_health_change(NAME, after)
        assert self.bench.containers.get(NAME).health.status == status
        return round(self.age, 1)


def _now() -> float:
    return asyncio.get_running_loop().time()


@pytest.fixture
def program(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> Program:
    made = Program(bench)
    monkeypatch.setattr(bench.clock, "monotonic", _now)
    monkeypatch.setattr(bench.clock, "now_ns", lambda: int(_now() * NS))
    monkeypatch.setattr(bench.runtime, "run_check", made.run_check)
    return made


@pytest.mark.parametrize("ready", [0, 0.5, 7, 35])
@pytest.mark.parametrize("start_period", [0, 60])
async def test_a_task_is_healthy_soon_after_it_is_ready(program: Program, ready: float, start_period: int) -> None:
    program.passes = lambda age: age >= ready
    await program.start(start_period=start_period)
    assert ready <= await program.becomes(HEALTHY) <= ready * 1.25 + 0.1


async def test_only_regular_checks_follow_a_pass(program: Program, bench: Bench) -> None:
    await program.start()
    await asyncio.sleep(70)
    assert program.checked_at == pytest.approx([0.1, 30, 60], abs=0.05)
    assert bench.actions().count("health_status: healthy") == 1


@pytest.mark.parametrize(("ready", "early_s"), [(0, 29.9), (29.5, 0)])
async def test_the_time_until_the_regular_check_is_known(program: Program, ready: float, early_s: float) -> None:
    program.passes = lambda age: age >= ready
    await program.start()
    await program.becomes(HEALTHY)
    assert program.bench.containers.get_early_health_ns(NAME) / NS == pytest.approx(early_s, abs=0.05)


async def test_a_plain_container_keeps_dockers_timing(program: Program) -> None:
    await program.start(task="the.task.that.its.image.was.committed.from")
    assert await program.becomes(HEALTHY) == 30


async def test_early_failures_do_not_count(program: Program, bench: Bench) -> None:
    program.passes = lambda age: False
    await program.start()
    assert await program.becomes(UNHEALTHY) == 90
    assert len(bench.containers.get(NAME).health.log) == bench.containers.health_checks.failed == 3
    assert 20 < len(program.checked_at) < 35


async def test_an_early_pass_does_not_end_the_start_period(program: Program) -> None:
    program.passes = lambda age: age < 1
    await program.start(interval=5, start_period=58)
    assert await program.becomes(HEALTHY) == 0.1
    assert await program.becomes(UNHEALTHY, after=HEALTHY) == pytest.approx(70, abs=0.5)


@pytest.mark.parametrize("start_period", [0, 60])
async def test_no_check_comes_sooner_than_the_start_interval(program: Program, start_period: int) -> None:
    program.passes = lambda age: age > 15
    await program.start(start_interval=10, start_period=start_period)
    await program.becomes(HEALTHY)
    assert program.checked_at == pytest.approx([10, 20], abs=0.05)


async def test_a_short_interval_needs_no_early_check(program: Program) -> None:
    await program.start(interval=1)
    assert await program.becomes(HEALTHY) == 1


async def test_a_hanging_check_does_not_delay_the_regular_one(program: Program) -> None:
    program.takes = lambda age: math.inf if age < 1 else 0
    await program.start(interval=5)
    assert await program.becomes(HEALTHY) == 5


async def test_an_expensive_check_runs_a_quarter_of_the_time(program: Program) -> None:
    program.passes, program.takes = lambda age: False, lambda age: 2
    await program.start()
    await asyncio.sleep(31)
    assert program.checked_at == pytest.approx([0.1, 8.1, 16.1, 24.1, 30], abs=0.05)


async def test_a_paused_task_is_not_checked(program: Program, bench: Bench) -> None:
    await program.start()
    await bench.containers.pause(NAME)
    await asyncio.sleep(4)
    await bench.containers.unpause(NAME)
    assert 4 <= await program.becomes(HEALTHY) <= 5.1


async def test_a_pass_after_the_end_is_ignored(program: Program, bench: Bench) -> None:
    program.takes = lambda age: 2
    await program.start()
    await asyncio.sleep(1)
    bench.runtime.processes[bench.containers.get(NAME).id].ends(0)
    await asyncio.sleep(60)
    assert (len(program.checked_at), bench.containers.get(NAME).health.status) == (1, STARTING)


@pytest.mark.parametrize("is_bind", [False, True])
@pytest.mark.parametrize(
    ("before", "mode", "writes", "healthy_at"),
    [
        ([], "rw", True, 30),
        (["lost+found/1", ".gitkeep"], "rw", True, 30),
        (["base/1"], "rw", True, 1.1),
        (["17/pgdata/", "wal/.gitkeep"], "rw", True, 30),
        ([f"cache/{number}/" for number in range(300)], "rw", True, 1.1),
        ([], "rw", False, 1.1),
        ([], "ro", True, 1.1),
    ],
)
async def test_a_task_that_sets_up_new_data_waits_for_the_regular_check(
    program: Program, bench: Bench, is_bind: bool, before: list[str], mode: str, writes: bool, healthy_at: float
) -> None:
    data = bench.volumes.directory / "data"
    data.mkdir(parents=True)
    for name in before:
        (data / name.rpartition("/")[0]).mkdir(parents=True, exist_ok=True)
        (data / name).touch()
    program.takes = lambda age: 1 if age < 1 else 0
    await program.start(host={"binds": [f"{data if is_bind else 'data'}:/data:{mode}"]})
    await asyncio.sleep(0.5)  # the first check has begun
    if writes:
        (data / "postmaster.pid").touch()
        (data / "PG_VERSION").touch()
    assert await program.becomes(HEALTHY) == healthy_at


@pytest.mark.parametrize("image_volumes", [{}, {"/run/app": {}}])
async def test_a_volume_that_gets_only_a_pid_file_is_no_new_data(program: Program, bench: Bench, image_volumes) -> None:
    bench.images.config["Volumes"] = image_volumes
    data = bench.volumes.directory / "data"
    data.mkdir(parents=True)
    program.takes = lambda age: 1 if age < 1 else 0
    await program.start(host={"binds": ["data:/run/app"]})
    await asyncio.sleep(0.5)
    (data / "pids").mkdir()
    (data / "pids/server.pid").touch()
    assert await program.becomes(HEALTHY) == 1.1


@pytest.mark.parametrize(("target", "healthy_at"), [("/data", 30), ("/tmp", 0.1)])
async def test_data_in_a_tmpfs_is_always_new(program: Program, bench: Bench, target: str, healthy_at: float) -> None:
    bench.images.config["Volumes"] = {"/data": {}}
    (bench.volumes.directory / "data").mkdir(parents=True)
    (bench.volumes.directory / "data/table").touch()
    await program.start(host={"tmpfs": {target: ""}, "binds": [] if target == "/data" else ["data:/data"]})
    assert await program.becomes(HEALTHY) == healthy_at


async def test_a_daemon_restart_lets_no_temporary_server_pass(program: Program, bench: Bench) -> None:
    await program.start(host={"binds": ["data:/data"]})
    (bench.volumes.directory / "data/base").touch()
    await asyncio.sleep(2)
    await bench.again()
    assert await program.becomes(HEALTHY) == pytest.approx(32, abs=0.5)


@pytest.mark.parametrize("is_bind", [False, True])
@pytest.mark.parametrize(
    ("target", "first_at"), [("/srv/data", 30), ("/srv", 30), ("/srv/data/logs", 0.1), ("/sr", 0.1)]
)
async def test_no_early_check_runs_on_an_empty_volume_of_the_image(
    program: Program, bench: Bench, is_bind: bool, target: str, first_at: float
) -> None:
    bench.images.config["Volumes"] = {"/srv/data/": {}}
    empty, full = bench.volumes.directory / "empty", bench.volumes.directory / "full"
    empty.mkdir(parents=True)
    full.mkdir()
    (full / "table").touch()
    sources = {"/srv/data": "full"} | {target: str(empty) if is_bind else "empty"}
    await program.start(host={"binds": [f"{source}:{path}" for path, source in sources.items()]})
    await program.becomes(HEALTHY)
    assert program.checked_at == pytest.approx([first_at], abs=0.05)


@pytest.mark.parametrize("start_period", [0, 45, 300])
@pytest.mark.parametrize("interval", [5, 30])
async def test_a_start_interval_equal_to_the_interval_keeps_dockers_timing(
    program: Program, interval: int, start_period: int
) -> None:
    """That is the timing of 0.4.0, and the changelog recommends it."""
    program.passes = lambda age: age > 2.1 * interval
    await program.start(interval=interval, start_interval=interval, start_period=start_period)
    assert await program.becomes(HEALTHY) == 3 * interval
    assert program.checked_at == pytest.approx([interval, 2 * interval, 3 * interval], abs=0.05)
