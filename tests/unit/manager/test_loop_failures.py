"""Errors and hangs in the leader's loops, in a real swarm: other work continues, and the cause is reported."""

import asyncio
import itertools
from collections.abc import Callable
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from api.types.objects import Service, Task
from api.types.swarm import RestartPolicy
from api.types.usage import BackgroundProblem, NodeUsage
from base import supervise, taskhealth
from manager import leadership
from manager.allocator import loop as allocator
from manager.cron import runs
from manager.dispatcher import networks
from manager.dispatcher.dispatcher import Dispatcher
from manager.orchestrator import balance
from manager.orchestrator import loop as orchestrator
from manager.overview import watch
from manager.problems import rules
from manager.scheduler import loop as scheduler
from tests.unit.manager.swarm import Host, Swarm, service_spec

pytestmark = pytest.mark.virtual_time


@pytest.fixture(autouse=True)
def _short_times(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervise, "BACKOFF_MAX_S", 0.05)
    monkeypatch.setattr(taskhealth, "RETRY_OBJECT_S", 0.1)
    monkeypatch.setattr(leadership, "CHECK_S", 0.1)


def concerns(value: Any, name: str) -> bool:
    if isinstance(value, list | tuple):
        return any(concerns(item, name) for item in value)
    if isinstance(value, Task):
        return value.service_name == name
    service = getattr(value, "service", value)
    return isinstance(service, Service) and service.spec.name == name


def failing_for(name: str, function: Callable[..., Any]) -> Callable[..., Any]:
    def wrapped(*args: Any, **kwargs: Any) -> Any:
        if concerns(args[:2], name):
            raise OverflowError("too large")
        return function(*args, **kwargs)

    return wrapped


async def reported(host: Host) -> list[str]:
    return [f"{problem.what}: {problem.why}" for problem in await host.control().problems()]


@pytest.mark.parametrize(
    ("module", "function", "labels"),
    [
        (orchestrator, "plan_service", {}),
        (allocator.nets, "wanted_networks", {}),
        (scheduler, "_refresh_task", {}),
        (scheduler, "decide", {}),
        (runs, "advance_schedule", {"shoal.schedule": "@daily"}),
        (balance, "next_move", {"shoal.rebalance": "1"}),
        (rules, "service_problems", {}),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_an_error_about_one_service_is_its_problem_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, module: Any, function: str, labels: dict[str, str]
) -> None:
    spec = service_spec("bad")
    spec = replace(
        spec,
        labels=labels,
        task_template=replace(
            spec.task_template, restart_policy=RestartPolicy(condition="none" if "shoal.schedule" in labels else "any")
        ),
    )
    async with Swarm(tmp_path) as swarm:
        control = swarm.first.control()
        with monkeypatch.context() as patch:
            patch.setattr(module, function, failing_for("bad", getattr(module, function)))
            await control.create_service(spec)
            await control.create_service(service_spec("good"))
            await swarm.until_running("good", 1)

            async def is_reported() -> bool:
                return any(
                    "cannot process bad" in problem and "too large" in problem
                    for problem in await reported(swarm.first)
                )

            await swarm.until(is_reported)
            assert all(health.starts == 1 for health in taskhealth.supervised if health.name.startswith("leader/"))
        if not labels:  # it is tried again without a change
            await swarm.until_running("bad", 1)


async def test_an_error_in_the_feed_of_the_web_ui_does_not_stop_the_manager(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with Swarm(tmp_path) as swarm:
        assert swarm.first.manager is not None
        overview = swarm.first.manager._running_parts().overview_watch
        with monkeypatch.context() as patch:
            patch.setattr(watch, "with_consequence_entries", lambda *_: 1 / 0)
            async for _ in overview.read():
                pass
        await swarm.first.control().create_service(service_spec())
        await swarm.until_running("web", 1)
        await swarm.until(lambda: not overview._ended)
        async with aclosing(overview.read()) as messages:
            assert await anext(messages)


async def test_a_follower_reports_a_failing_dispatcher(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with Swarm(tmp_path) as swarm:
        follower = await swarm.add_manager("m2")
        monkeypatch.setattr(Dispatcher, "_watch_removals", lambda _: fail())

        async def fail() -> None:
            raise OverflowError("too large")

        taskhealth.interrupt("leader/dispatcher", OverflowError("too large"))

        async def is_reported() -> bool:
            return any("leader/dispatcher has failed" in problem for problem in await reported(follower))

        await swarm.until(is_reported)


async def test_a_worker_reports_its_own_tasks_and_cannot_blame_a_service(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm:
        worker = await swarm.add_worker("w1")
        service_id = await swarm.first.control().create_service(service_spec())
        worker.use = NodeUsage(background=[BackgroundProblem(message="it failed", object_id=service_id)])
        await swarm.until(partial(reported, swarm.first))
        assert await reported(swarm.first) == ["The daemon of w1 has a problem: it failed"]


@pytest.mark.parametrize("fault", ["hangs", "fails"])
@pytest.mark.parametrize("managers", [1, 2])
async def test_a_leader_without_progress_hands_over_or_restarts_the_loop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, managers: int, fault: str
) -> None:
    async with Swarm(tmp_path) as swarm:
        for number in range(2, managers + 1):
            await swarm.add_manager(f"m{number}")
        schedule, store, calls = scheduler.Scheduler.schedule, swarm.control_store(), itertools.count()

        async def faulty(self: scheduler.Scheduler) -> None:
            """For ever on the first manager; for a while if there is no other."""
            if self._store is store and (managers > 1 or next(calls) == 0):
                if fault == "fails":
                    raise OverflowError
                await asyncio.Event().wait()
            await schedule(self)

        monkeypatch.setattr(scheduler.Scheduler, "schedule", faulty)
        monkeypatch.setattr(taskhealth, "STALL_S", 1.5)
        await swarm.first.control().create_service(service_spec())

        async def runs_anywhere() -> bool:
            return any(host.engine.boxes for host in swarm.hosts.values())

        await swarm.until(runs_anywhere)
        assert swarm.first.control_raft().status().is_leader == (managers == 1)


async def test_an_error_about_one_service_ends_no_session(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    entries_of = networks.entries_of

    def failing(view: Any, service_id: str) -> Any:
        if concerns(view.get(Service, service_id), "bad"):
            raise OverflowError("too large")
        return entries_of(view, service_id)

    async with Swarm(tmp_path) as swarm:
        with monkeypatch.context() as patch:
            patch.setattr(networks, "entries_of", failing)
            for name in ("bad", "good"):
                await swarm.first.control().create_service(service_spec(name))
            await swarm.until_running("good", 1)
            await swarm.until(partial(reported, swarm.first))
            (problem,) = await reported(swarm.first)
            assert problem.startswith("The managers cannot process bad")
            assert "OverflowError" in problem

        async def is_resolved() -> bool:
            return not await reported(swarm.first)

        await swarm.until(is_resolved)
