"""Health checks: what answers mean, and that the loop follows the container's life."""

import asyncio
from collections import deque

import pytest
from msgspec.structs import replace

from api.types.container import HealthConfig
from base.supervise import run_alongside
from tests.support.waiting import DEADLINE_S
from tests.unit.containers.conftest import Bench
from worker.engine.containers.lifecycle.health import (
    HEALTHY,
    KILLED_EXIT_CODE,
    STARTING,
    UNHEALTHY,
    command_of,
    judge,
    pause_ns,
)
from worker.engine.interfaces import CheckResult

MS = 1_000_000
S = 1000 * MS


@pytest.mark.promise("containers.create.b13")
def test_a_health_check_test_becomes_its_command_line() -> None:
    assert command_of(HealthConfig(test=["CMD", "a", "b"])) == ["a", "b"]
    assert command_of(HealthConfig(test=["CMD-SHELL", "a | b"])) == ["/bin/sh", "-c", "a | b"]
    assert command_of(HealthConfig(test=["curl", "x"])) is None
    for config in (None, HealthConfig(), HealthConfig(test=["NONE"])):
        assert command_of(config) is None


@pytest.mark.promise("containers.create.b18", "containers.create.b20")
def test_check_results_determine_the_health_status() -> None:
    assert judge(STARTING, 0, passed=True, starting=True, retries=3) == (HEALTHY, 0)
    assert judge(STARTING, 0, passed=False, starting=True, retries=1) == (STARTING, 0)
    assert judge(STARTING, 0, passed=False, starting=False, retries=2) == (STARTING, 1)
    assert judge(HEALTHY, 1, passed=False, starting=False, retries=2) == (UNHEALTHY, 2)
    assert judge(HEALTHY, 0, passed=False, starting=True, retries=1) == (UNHEALTHY, 1)
    assert judge(UNHEALTHY, 7, passed=True, starting=False, retries=2) == (HEALTHY, 0)


@pytest.mark.promise("1.44/containers.create.body.Healthcheck.StartInterval")
def test_a_starting_container_is_checked_more_often() -> None:
    config = HealthConfig(test=["CMD", "check"], interval=60 * S, start_period=20 * S)
    assert pause_ns(config, STARTING, 19 * S) == 5 * S
    assert pause_ns(replace(config, interval=2 * S), STARTING, 0) == 2 * S
    assert pause_ns(replace(config, start_interval=S), STARTING, 0) == S
    assert pause_ns(replace(config, start_interval=S), STARTING, 20 * S) == 60 * S
    assert pause_ns(replace(config, start_interval=S), HEALTHY, 0) == 60 * S


async def next_check(bench: Bench, number: int) -> None:
    async with asyncio.timeout(DEADLINE_S):
        while len(bench.runtime.execs) < number:
            await asyncio.sleep(0.002)


@pytest.mark.promise("containers.create.b14")
async def test_checks_run_while_the_container_does(bench: Bench) -> None:
    config = HealthConfig(test=["CMD", "check", "me"], interval=5 * MS, retries=1)
    container_id = await bench.run("web", healthcheck=config)
    assert (await bench.containers.list())[0].status.endswith("(health: starting)")
    for number, (code, status) in enumerate([(0, HEALTHY), (1, UNHEALTHY)], start=1):
        await next_check(bench, number)
        async with run_alongside(
            bench.containers.wait_for_health_change("web", [STARTING, HEALTHY][number - 1])
        ) as waiting:
            await asyncio.sleep(0)
            assert not waiting.done()
            bench.runtime.checks[-1].set_result(CheckResult(code, b"seen"))
            await asyncio.wait_for(waiting, 5)
        assert bench.containers.get("web").health.status == status
    assert bench.runtime.execs[0]["args"] == ["check", "me"]
    health = (await bench.containers.inspect("web")).state.health
    assert [(result.exit_code, result.output) for result in health.log] == [(0, "seen"), (1, "seen")]  # type: ignore[union-attr]
    assert [action for action in bench.actions() if "health" in action] == [
        "health_status: healthy",
        "health_status: unhealthy",
    ]
    await bench.containers.wait_for_health_change("web", HEALTHY)  # it has changed since
    async with run_alongside(bench.containers.wait_for_health_change("web", UNHEALTHY)) as waiting:
        await asyncio.sleep(0)
        bench.runtime.processes[container_id].ends(0)
        await asyncio.wait_for(waiting, 5)


async def test_a_check_that_ends_with_its_container_is_no_failure(bench: Bench) -> None:
    config = HealthConfig(test=["CMD", "check"], interval=5 * MS, retries=1)
    container_id = await bench.run("web", healthcheck=config)
    await next_check(bench, 1)
    bench.runtime.checks[0].set_result(
        CheckResult(KILLED_EXIT_CODE, b"")
    )  # by the kernel, before the engine hears of the container's end
    await asyncio.sleep(0)
    bench.runtime.processes[container_id].ends(0)
    await bench.containers.wait("web")
    await bench.containers.close()
    assert bench.containers.get("web").health.log == deque()


@pytest.mark.promise("containers.create.b19")
async def test_a_check_that_hangs_is_a_failure(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "worker.engine.containers.lifecycle.health._END_HEARD_S", 0.01
    )  # the test's processes have no pid
    config = HealthConfig(test=["CMD", "check"], interval=5 * MS, timeout=10 * MS, retries=1)
    await bench.run("web", healthcheck=config)
    await next_check(bench, 1)
    bench.runtime.checks[0].set_result(CheckResult(None, b""))
    await asyncio.wait_for(bench.containers.wait_for_health_change("web", STARTING), 5)
    assert bench.containers.get("web").health.status == UNHEALTHY
    assert "exceeded timeout" in bench.containers.get("web").health.log[0].output
