"""What happens when a long-lived task fails or stalls, and how that is reported."""

import asyncio

import pytest

from base import supervise, taskhealth
from base.supervise import OnFailure, TaskFailed, TaskOwner, run_alongside, run_supervised
from base.taskhealth import State, isolate_errors, mark_busy
from tests.support.waiting import DEADLINE_S


@pytest.fixture(autouse=True)
def _short_backoff(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervise, "BACKOFF_MIN_S", 0.001)


def problems(name: str) -> list[tuple[State, str, int, str]]:
    return [(p.state, p.error, p.failures, p.object_id) for p in taskhealth.list_problems() if p.task == name]


async def test_work_is_restarted_and_reported_until_it_returns(caplog: pytest.LogCaptureFixture) -> None:
    seen = []

    async def work() -> str:
        seen.append(problems("test/work"))
        if len(seen) < 4:
            raise ExceptionGroup("group", [OverflowError("too\nlarge")])
        return "done"

    assert await run_supervised(work, name="test/work", on_failure=OnFailure.RESTART) == "done"
    assert seen == [[], *([(State.FAILING, "OverflowError: too large", count, "")] for count in (1, 2, 3))]
    assert problems("test/work") == []
    assert sum(record.exc_info is not None for record in caplog.records) == 1


async def test_a_cancelled_future_inside_the_work_is_a_failure() -> None:
    futures: list[asyncio.Future[int]] = [asyncio.Future(), asyncio.Future()]
    futures[0].set_result(7)
    futures[1].cancel()

    async def work() -> int:
        return await futures.pop()

    assert await run_supervised(work, name="test/work", on_failure=OnFailure.RESTART) == 7


async def test_an_error_during_cancellation_does_not_restart_the_work() -> None:
    owner, started = TaskOwner("test"), asyncio.Event()

    async def work() -> None:
        assert not started.is_set()
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            raise OSError

    task = owner.supervise(work, name="work", on_failure=OnFailure.RESTART)
    await started.wait()
    async with asyncio.timeout(DEADLINE_S):
        await owner.close()
    assert task.cancelled()


async def test_the_exit_policy_names_the_task_and_the_error(monkeypatch: pytest.MonkeyPatch) -> None:
    reasons: list[str] = []
    monkeypatch.setattr(supervise, "exit_handlers", [reasons.append])

    async def work() -> None:
        raise ValueError("bad")

    with pytest.raises(TaskFailed):
        await run_supervised(work, name="test/work", on_failure=OnFailure.EXIT)
    assert reasons == ["background task test/work failed: ValueError: bad"]


async def test_expected_errors_are_reported_only_if_they_recur() -> None:
    reported = []

    async def work() -> None:
        reported.append(bool(problems("test/work")))
        if not reported[-1]:
            raise TimeoutError

    await run_supervised(work, name="test/work", on_failure=OnFailure.RESTART, expected=(TimeoutError,))
    assert len(reported) == taskhealth.EXPECTED_MAX + 2


async def test_an_error_about_one_object_is_its_problem_until_it_succeeds() -> None:
    async def work() -> None:
        for divisors, expected in (({"a": 0, "b": 1}, ["a"]), ({"a": 1}, [])):
            for name, divisor in divisors.items():
                with isolate_errors(name) as outcome:
                    assert 1 / divisor
                assert outcome.failed == (divisor == 0)
            assert [object_id for *_, object_id in problems("test/work")] == expected

    await run_supervised(work, name="test/work", on_failure=OnFailure.EXIT)


async def test_only_busy_work_counts_as_stalled(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(taskhealth, "STALL_S", 0)
    working, finish, idle = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def work() -> None:
        with mark_busy():
            working.set()
            await finish.wait()
        idle.set()
        await asyncio.Event().wait()

    async with run_alongside(run_supervised(work, name="test/work", on_failure=OnFailure.RESTART)):
        await working.wait()
        assert problems("test/work") == [(State.STALLED, "", 0, "")]
        finish.set()
        await idle.wait()
        assert problems("test/work") == []


async def test_the_failure_of_short_work_is_reported() -> None:
    async def work() -> None:
        raise KeyError("x")

    owner = TaskOwner("test")
    owner.spawn(work(), name="short 123")
    await owner.drain()
    assert problems("test/short 123") == [(State.FAILING, "KeyError: 'x'", 1, "")]


async def test_cancelled_work_takes_no_further_step() -> None:
    owner, waiting, woken = TaskOwner("test"), asyncio.Event(), asyncio.Event()
    steps = []

    async def work() -> None:
        waiting.set()
        await woken.wait()
        steps.append("woken")

    task = owner.supervise(work, name="work", on_failure=OnFailure.RESTART)
    await waiting.wait()
    woken.set()
    task.cancel()
    await owner.drain()
    assert (task.cancelled(), steps) == (True, [])
