"""Threads for blocking work."""

import asyncio
import threading
import time

import pytest

from base.offload import Pool


async def test_a_single_thread_works_in_order() -> None:
    pool, seen = Pool("one", 1), list[int]()
    await asyncio.gather(*(pool.run(seen.append, number) for number in range(100)))
    assert seen == list(range(100))
    pool.close()


async def test_threads_come_with_the_work_and_never_more_than_allowed() -> None:
    pool, here = Pool("some", 3), threading.Barrier(3)
    assert len({await pool.run(threading.get_ident) for _ in range(10)}) == 1
    await asyncio.gather(*(pool.run(here.wait, 10) for _ in range(6)))  # ends only with three at a time
    assert len([thread for thread in threading.enumerate() if thread.name.startswith("some_")]) == 3
    pool.close()
    assert not [thread for thread in threading.enumerate() if thread.name.startswith("some_")]


async def test_failures_reach_the_caller() -> None:
    pool = Pool("one", 1)
    with pytest.raises(ZeroDivisionError):
        await pool.run(lambda: 1 // 0)
    with pytest.raises(RuntimeError, match="StopIteration"):
        await pool.run(lambda: next(iter(())))
    assert await pool.run(int, "7") == 7
    pool.close()


async def test_cancelled_work_ends_if_it_has_begun_and_else_never_begins() -> None:
    pool, seen = Pool("one", 1), list[str]()
    begun, go_on = threading.Event(), threading.Event()

    def work() -> None:
        begun.set()
        go_on.wait(10)
        seen.append("first")

    first = asyncio.get_running_loop().create_task(pool.run(work))
    second = asyncio.get_running_loop().create_task(pool.run(seen.append, "second"))
    await asyncio.to_thread(begun.wait, 10)
    for task in (first, second):
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
    go_on.set()
    await pool.run(seen.append, "third")
    assert seen == ["first", "third"]
    pool.close()


async def test_a_clean_up_that_waits_for_a_thread_runs_although_its_caller_is_cancelled() -> None:
    pool, seen, go_on = Pool("one", 1), list[str](), threading.Event()

    async def clean_up() -> None:
        await pool.clean_up(seen.append, "cleaned")
        seen.append("went on")

    async with asyncio.TaskGroup() as group:
        group.create_task(pool.run(go_on.wait, 10))
        cleaning = group.create_task(clean_up())
        await asyncio.sleep(0)
        cleaning.cancel()
        go_on.set()
        await asyncio.wait([cleaning])
        assert cleaning.cancelled()
        assert seen == ["cleaned"]
    pool.close()


async def test_close_waits_for_all_that_was_asked_for() -> None:
    pool, seen = Pool("one", 1), list[int]()
    tasks = [
        asyncio.get_running_loop().create_task(pool.run(lambda: (time.sleep(0.01), seen.append(1)))) for _ in range(5)
    ]
    await asyncio.sleep(0)
    pool.close()
    assert len(seen) == 5
    await asyncio.gather(*tasks)
    with pytest.raises(RuntimeError, match="closed"):
        await pool.run(int)


def test_the_end_of_a_loop_ends_no_thread() -> None:
    pool, go_on = Pool("one", 1), threading.Event()

    async def leave() -> None:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.01):
                await pool.run(go_on.wait, 10)

    asyncio.run(leave())
    go_on.set()
    assert asyncio.run(pool.run(int, "7")) == 7
    pool.close()
