"""The leader's loops begin and end with each term."""

import asyncio
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any, cast

from api.errors import Unavailable
from base.supervise import run_alongside
from manager.leadership import Leadership
from raft.node import LeadershipChange
from tests.support.waiting import DEADLINE_S


class FakeRaft:
    """Tells of leadership what the test puts in."""

    def __init__(self) -> None:
        self.changes: asyncio.Queue[LeadershipChange] = asyncio.Queue()
        self.leads = False

    def lead(self, term: int, *, leads: bool) -> None:
        self.leads = leads
        self.changes.put_nowait(LeadershipChange(term=term, leader_id=1, leader_addr="", is_leader=leads))

    def status(self) -> SimpleNamespace:
        return SimpleNamespace(is_leader=self.leads)

    async def watch_leadership(self) -> AsyncIterator[LeadershipChange]:
        while True:
            yield await self.changes.get()


async def test_a_loop_that_fails_as_its_term_ends_does_not_outlive_it() -> None:
    """All that waits for the log fails the moment leadership is lost: the failure must not hide the end of the term."""
    raft, lost = FakeRaft(), asyncio.Event()
    begun: asyncio.Queue[None] = asyncio.Queue()
    running = 0

    async def loop() -> None:
        nonlocal running
        running += 1
        begun.put_nowait(None)
        try:
            await lost.wait()
            raise Unavailable("leadership was lost")
        finally:
            running -= 1

    async with asyncio.timeout(DEADLINE_S), asyncio.TaskGroup() as group:
        work = group.create_task(Leadership(cast(Any, raft), lambda: asyncio.sleep(0), {"loop": loop}).run())
        for turns in range(5):  # between the two: in some of these the loop has failed when it is cancelled
            lost.clear()
            raft.lead(2 * turns + 1, leads=True)
            await begun.get()
            raft.lead(2 * turns + 2, leads=False)
            for _ in range(turns):
                await asyncio.sleep(0)
            lost.set()
        work.cancel()
    assert running == 0


async def test_a_failing_loop_restarts_alone() -> None:
    raft, starts, restarted = FakeRaft(), {"failing": 0, "healthy": 0}, asyncio.Event()

    async def fail() -> None:
        raise OverflowError

    async def failing() -> None:
        starts["failing"] += 1
        if starts["failing"] == 3:
            restarted.set()
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())

    async def healthy() -> None:
        starts["healthy"] += 1
        await asyncio.Event().wait()

    leadership = Leadership(cast(Any, raft), lambda: asyncio.sleep(0), {"failing": failing, "healthy": healthy})
    async with asyncio.timeout(DEADLINE_S), run_alongside(leadership.run()):
        raft.lead(1, leads=True)
        await restarted.wait()
    assert starts == {"failing": 3, "healthy": 1}
