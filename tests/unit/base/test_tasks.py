"""Who owns what runs in the background, and what is done in turn."""

import asyncio
import gc

import pytest

from base.locks import KeyedLocks
from base.supervise import TaskOwner, run_alongside, to_its_end


async def test_a_keyed_lock_serializes_one_key_without_blocking_others() -> None:
    locks = KeyedLocks()
    inside: set[str] = set()
    most = 0

    async def work(key: str) -> None:
        nonlocal most
        async with locks.of(key):
            assert key not in inside
            inside.add(key)
            most = max(most, len(inside))
            await asyncio.sleep(0)
            inside.remove(key)

    await asyncio.gather(*(work(key) for key in ("a", "b", "c") for _ in range(20)))
    assert most == 3
    gc.collect(0)
    assert not locks._locks, "what nobody holds is forgotten"


async def test_a_background_task_ends_with_its_with_block() -> None:
    ended: list[str] = []

    async def wait() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            ended.append("cancelled")

    async def fail() -> None:
        raise ValueError

    async with run_alongside(wait()), run_alongside(fail()) as failing:
        with pytest.raises(ValueError):
            await failing
    assert ended == ["cancelled"]


async def test_draining_waits_for_new_tasks_and_closing_cancels_them() -> None:
    owner = TaskOwner("test")
    done: list[str] = []

    async def first() -> None:
        await asyncio.sleep(0)
        owner.spawn(second(), name="second")
        done.append("first")

    async def second() -> None:
        await asyncio.sleep(0)
        done.append("second")

    owner.spawn(first(), name="first")
    await owner.drain()
    assert done == ["first", "second"]
    waiting = owner.spawn(asyncio.Event().wait(), name="for ever")
    assert owner.names() == ["test/for ever"]
    await owner.close()
    assert waiting.cancelled()
    refused = asyncio.sleep(0)
    with pytest.raises(RuntimeError, match="test is closed"):
        owner.spawn(refused, name="late")


async def test_shielded_work_finishes_despite_cancellation() -> None:
    may_end = asyncio.Event()
    steps: list[str] = []

    async def make() -> str:
        steps.append("begun")
        await may_end.wait()
        steps.append("made")
        return "it"

    async def user() -> None:
        made = await to_its_end(make())
        try:
            await asyncio.sleep(60)
            steps.append("used")
        finally:
            await asyncio.sleep(0)
            steps.append(f"{made} removed")

    using = TaskOwner("test").spawn(user(), name="user")
    while not steps:
        await asyncio.sleep(0)
    using.cancel()
    await asyncio.sleep(0)
    assert not using.done()
    may_end.set()
    with pytest.raises(asyncio.CancelledError):
        await using
    assert steps == ["begun", "made", "it removed"]


async def test_shielded_work_propagates_its_failure_or_cancellation() -> None:
    async def fail() -> None:
        await asyncio.sleep(0.01)
        raise ValueError("no")

    with pytest.raises(ValueError, match="no"):
        await to_its_end(fail())
    failing = TaskOwner("test").spawn(to_its_end(fail()), name="failing")
    await asyncio.sleep(0)
    failing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await failing


async def test_a_deadline_also_applies_to_shielded_work() -> None:
    async def late() -> None:
        async with asyncio.timeout(0.01):
            await to_its_end(asyncio.sleep(0.02))
            await asyncio.sleep(60)

    with pytest.raises(TimeoutError):
        await late()
