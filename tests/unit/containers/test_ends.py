"""A run may end at any moment, also while something else is being written of its container: neither may be lost."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from api.errors import Conflict, NotModified
from api.types.container import RestartPolicy
from tests.support.waiting import DEADLINE_S
from tests.unit.containers.conftest import Bench
from worker.engine.containers.states import Status

ALWAYS = {"restart_policy": RestartPolicy(name="always")}


class Gate:
    """Holds back the next write of a record."""

    def __init__(self, bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
        self.entered = asyncio.Event()
        self._open = asyncio.Event()
        self._write = bench.records.write
        monkeypatch.setattr(bench.records, "write", self._held)

    async def _held(self, *changes: object, **how: bool) -> None:
        self.entered.set()
        await self._open.wait()
        await self._write(*changes, **how)  # type: ignore[arg-type]

    async def meanwhile(self, *steps: Callable[[], object]) -> None:
        """Take steps while the write waits, and let it go once others had their turns."""
        await self.entered.wait()
        for step in steps:
            step()
        for _ in range(20):
            await asyncio.sleep(0)
        self._open.set()

    async def then(self, work: Callable[[], Awaitable[object]]) -> object:
        """Begin work while the write waits."""
        await self.entered.wait()
        return await work()


async def finish(*work: Awaitable[object]) -> list[object]:
    async with asyncio.timeout(DEADLINE_S):
        return await asyncio.gather(*work, return_exceptions=True)


async def test_a_container_exits_while_its_stop_is_being_recorded(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    container_id = await bench.run(host=ALWAYS)
    gate = Gate(bench, monkeypatch)
    stop, _ = await finish(
        bench.containers.stop(container_id, 1),
        gate.meanwhile(lambda: bench.runtime.processes[container_id].ends(7)),
    )
    assert stop is None
    record = bench.containers.get(container_id).record
    assert (record.status, record.exit_code, record.manually_stopped) == (Status.EXITED, 7, True)


async def test_a_stop_while_the_exit_is_being_recorded_cancels_the_restart(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    container_id = await bench.run(host=ALWAYS)
    gate = Gate(bench, monkeypatch)
    bench.runtime.processes[container_id].ends(7)
    assert await finish(gate.then(lambda: bench.containers.stop(container_id, 1)), gate.meanwhile()) == [None, None]
    container = bench.containers.get(container_id)
    assert (container.record.status, container.record.exit_code) == (Status.EXITED, 7)
    assert container.record.manually_stopped
    assert container.restart_task is None
    with pytest.raises(NotModified):
        await bench.containers.stop(container_id, 1)


async def test_a_program_that_obeys_quickly_is_not_killed_even_without_a_timeout(bench: Bench) -> None:
    container_id = await bench.run()
    bench.runtime.obeys = {9}
    async with asyncio.timeout(5), asyncio.TaskGroup() as group:
        group.create_task(bench.containers.stop(container_id, 0))
        while not bench.runtime.signals:
            await asyncio.sleep(0)
        asyncio.get_running_loop().call_later(0.005, bench.runtime.processes[container_id].ends, 3)
    assert bench.runtime.signals == [15]
    assert bench.containers.get(container_id).record.exit_code == 3


async def test_a_container_exits_while_its_pause_is_being_recorded(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    container_id = await bench.run()
    bench.runtime.processes[container_id].ends(7)
    gate = Gate(bench, monkeypatch)
    answer, _ = await finish(gate.then(lambda: bench.containers.pause(container_id)), gate.meanwhile())
    assert isinstance(answer, Conflict)
    assert bench.containers.get(container_id).record.status is Status.EXITED


async def test_host_shutdown_stops_all_containers_and_boot_restarts_those_not_stopped_by_hand(bench: Bench) -> None:
    back = await bench.run("back", host=ALWAYS)
    deaf = await bench.run("deaf", stop_signal="SIGUSR1", stop_timeout=0)
    paused = await bench.run("paused", host={"restart_policy": RestartPolicy(name="unless-stopped")})
    await bench.containers.pause(paused)
    assert await finish(bench.containers.end_all(15)) == [None]
    assert sorted(bench.runtime.signals) == [9, 10, 15, 15]
    assert not bench.runtime.paused
    containers = [bench.containers.get(container_id) for container_id in (back, deaf, paused)]
    assert [container.record.status for container in containers] == [
        Status.RESTARTING,
        Status.EXITED,
        Status.RESTARTING,
    ]
    assert not any(container.record.manually_stopped or container.restart_task for container in containers)

    again = await bench.again()
    await again.returned()
    assert [again.get(container_id).record.status for container_id in (back, paused)] == [Status.RUNNING] * 2
    assert again.get(deaf).record.status is Status.EXITED


@pytest.mark.parametrize(
    ("signal", "after_s", "code", "is_stopped"),
    [
        ("HUP", 3, 3, False),  # a reload, and then a crash
        ("HUP", 3600, 0, False),
        ("QUIT", 3600, 1, False),  # a dump of threads
        ("HUP", 0, 129, True),
        ("USR1", 0, 4, True),
        ("USR2", 3, 0, True),
        ("INT", 3, 1, True),
        ("TERM", 3600, 1, True),  # the stop signal, however long the program needs
    ],
)
async def test_only_a_signal_that_ends_a_container_turns_its_restart_policy_off(
    bench: Bench, signal: str, after_s: int, code: int, is_stopped: bool
) -> None:
    bench.runtime.obeys = set()
    container = bench.containers.get(await bench.run(host=ALWAYS))
    await bench.containers.kill(container.id, signal)
    bench.clock.advance(after_s)
    bench.runtime.processes[container.id].ends(code)
    await container.run_ended.wait()
    assert (container.record.status is Status.EXITED, container.record.manually_stopped) == (is_stopped, is_stopped)


@pytest.mark.parametrize("is_orderly", [False, True])
async def test_a_container_returns_after_a_reload_and_a_reboot(bench: Bench, is_orderly: bool) -> None:
    container_id = await bench.run(host={"restart_policy": RestartPolicy(name="unless-stopped")})
    await bench.containers.kill(container_id, "INT")
    if is_orderly:
        await bench.containers.end_all(10)
    bench.runtime.processes.clear()
    containers = await bench.again()
    await containers.returned()
    assert bench.runtime.started == [container_id] * 2


async def test_a_reload_between_two_runs_cancels_no_restart(bench: Bench) -> None:
    container = bench.containers.get(await bench.run(host=ALWAYS))
    bench.runtime.processes[container.id].ends(1)
    await container.run_ended.wait()
    await bench.containers.kill(container.id, "HUP")
    assert container.live
