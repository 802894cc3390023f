"""Work that several ask for at once is done once."""

import asyncio

import pytest

from api.errors import Unavailable
from base.supervise import TaskOwner
from worker.engine.usage import Shared


@pytest.mark.promise("1.42/misc.df.concurrent")
async def test_concurrent_callers_share_one_result() -> None:
    go, results = asyncio.Event(), iter(["one", "two"])

    async def work() -> str:
        await go.wait()
        return next(results)

    shared = Shared(work)
    async with asyncio.TaskGroup() as group:
        asking = [group.create_task(shared()) for _ in range(3)]
        await asyncio.sleep(0)
        go.set()
    assert [task.result() for task in asking] == ["one"] * 3
    assert await shared() == "two"


async def test_a_failure_or_cancellation_reaches_all_callers() -> None:
    go = asyncio.Event()

    async def work() -> str:
        await go.wait()
        raise Unavailable("not now")

    shared = Shared(work)
    asking = asyncio.gather(shared(), shared(), return_exceptions=True)
    await asyncio.sleep(0)
    go.set()
    assert [type(error) for error in await asking] == [Unavailable] * 2
    go.clear()
    owner = TaskOwner("test")
    first = owner.spawn(shared(), name="first")
    await asyncio.sleep(0)
    ended = asyncio.gather(first, shared(), return_exceptions=True)
    await asyncio.sleep(0)
    first.cancel()
    assert [type(error) for error in await ended] == [asyncio.CancelledError] * 2
    await owner.close()
