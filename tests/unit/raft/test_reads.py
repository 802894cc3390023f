"""Read points: which question's response is good for whom, and that a slow answer is one."""

import asyncio
import random
from collections.abc import AsyncIterator

import pytest

from base.supervise import run_alongside
from raft.core.messages import ReadState
from raft.reads import ReadPoints
from tests.support.waiting import DEADLINE_S

TICK_S = 0.01


class Leader:
    """Hears questions; a test answers them."""

    def __init__(self) -> None:
        self.questions: list[int] = []
        self.asked = asyncio.Event()

    def ask(self, context: int) -> None:
        self.questions.append(context)
        self.asked.set()

    async def next_question(self) -> int:
        self.asked.clear()
        async with asyncio.timeout(DEADLINE_S):
            await self.asked.wait()
        return self.questions[-1]


@pytest.fixture
async def leader() -> Leader:
    return Leader()


@pytest.fixture
async def reads(leader: Leader) -> AsyncIterator[ReadPoints]:
    points = ReadPoints(leader.ask, TICK_S, random.Random(1))
    async with asyncio.TaskGroup() as group:
        running = group.create_task(points.run())
        yield points
        running.cancel()


async def test_a_read_response_still_counts_after_the_request_was_repeated(leader: Leader, reads: ReadPoints) -> None:
    """As on a link whose round trip is longer than three ticks: each question would come too late for the last."""
    async with asyncio.TaskGroup() as group:
        caller = group.create_task(reads.latest())
        first = await leader.next_question()
        await leader.next_question()
        await leader.next_question()
        reads.on_answer(ReadState(context=first, index=7))
        async with asyncio.timeout(DEADLINE_S):
            assert await caller == 7


@pytest.mark.virtual_time
async def test_a_question_is_repeated_less_often_until_a_caller_or_a_leader_comes() -> None:
    leader = Leader()
    reads = ReadPoints(leader.ask, 0.1, random.Random(1))
    async with run_alongside(reads.run()), run_alongside(reads.latest()):
        await asyncio.sleep(10)
        assert len(leader.questions) == 6
        reads.on_leader_change()
        await asyncio.sleep(0.01)
        assert len(leader.questions) == 7
        async with run_alongside(reads.latest()):
            await asyncio.sleep(0.31)
            assert len(leader.questions) == 8


async def test_a_read_waits_for_a_request_that_was_sent_after_it_began(leader: Leader, reads: ReadPoints) -> None:
    async with asyncio.TaskGroup() as group:
        early = group.create_task(reads.latest())
        first = await leader.next_question()
        late = group.create_task(reads.latest())
        await asyncio.sleep(0)
        reads.on_answer(ReadState(context=first, index=7))
        assert await early == 7
        second = await leader.next_question()
        assert not late.done(), "something may have been agreed between the first question and this call"
        reads.on_answer(ReadState(context=second, index=9))
        assert await late == 9


async def test_no_read_index_is_requested_without_waiting_readers(leader: Leader, reads: ReadPoints) -> None:
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(5 * TICK_S):
            await reads.latest()
    await asyncio.sleep(5 * TICK_S)
    before = len(leader.questions)
    await asyncio.sleep(10 * TICK_S)
    assert len(leader.questions) == before
