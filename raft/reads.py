"""The index to wait for before a read is up to date: questions to the leader (ReadIndex, thesis §6.4).

A response is good for all callers from before its question, however late the response arrives. Meanwhile the leader is
asked again from time to time, for later callers, and because questions get lost.
"""

import asyncio
import itertools
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from api.rpc.codes import NotLeader
from raft.core.messages import ReadState
from raft.errors import fail

if TYPE_CHECKING:
    from random import Random

ASK_AGAIN_TICKS, ASK_AGAIN_TICKS_MAX = 3, 48
"""The pause doubles while no caller comes. Each question costs every member a round of heartbeats, so on starved
members quick repetitions would delay the response further."""


class ReadPoints:
    """Asks the leader for as long as anybody waits."""

    def __init__(self, ask: Callable[[int], None], tick_s: float, rng: Random) -> None:
        """`ask` sends a question with this context to the leader, which may be this member, and raises NotLeader
        without a known leader."""
        self._ask = ask
        self._tick_s = tick_s
        self._waiting: deque[tuple[int, asyncio.Future[int]]] = deque()
        """Callers with their numbers, in the order of their arrival."""
        self._came = 0
        self._asked: dict[int, int] = {}
        """Unanswered questions: context -> number of the last caller before the question."""
        # Random start: a response for a former life of this member matches nothing.
        self._contexts = itertools.count(rng.getrandbits(62))
        self._wanted = asyncio.Event()
        self._answered = asyncio.Event()

    async def latest(self) -> int:
        """An index at or above everything acknowledged anywhere before this call."""
        waiter: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._came += 1
        self._waiting.append((self._came, waiter))
        self._wanted.set()
        return await waiter

    def on_answer(self, read: ReadState) -> None:
        """The leader has answered."""
        last = self._asked.pop(read.context, 0)
        if not last:
            return
        self._asked = {context: number for context, number in self._asked.items() if number > last}
        while self._waiting and self._waiting[0][0] <= last:
            _, waiter = self._waiting.popleft()
            if not waiter.done():
                waiter.set_result(read.index)
        self._answered.set()

    def on_leader_change(self) -> None:
        """Questions to the former leader are lost."""
        self._answered.set()

    async def run(self) -> None:
        """Runs until cancelled."""
        while True:
            await self._wanted.wait()
            self._waiting = deque(waiting_read for waiting_read in self._waiting if not waiting_read[1].done())
            if not self._waiting:
                self._wanted.clear()
                self._asked.clear()
                continue
            self._answered.clear()
            context = next(self._contexts)
            self._asked[context] = self._came
            try:
                self._ask(context)
            except NotLeader:
                del self._asked[context]
                await asyncio.sleep(self._tick_s)
                continue
            await self._wait_for_answer(self._came)

    async def _wait_for_answer(self, last_caller: int) -> None:
        repetitions = sum(number == last_caller for number in self._asked.values()) - 1
        for _ in range(min(2 ** max(repetitions, 0), ASK_AGAIN_TICKS_MAX // ASK_AGAIN_TICKS)):
            with suppress(TimeoutError):
                async with asyncio.timeout(ASK_AGAIN_TICKS * self._tick_s):
                    await self._answered.wait()
            if self._answered.is_set() or self._came > last_caller:
                return

    def fail(self, error: Exception) -> None:
        """Nobody will answer any more."""
        for _, waiter in self._waiting:
            fail(waiter, error)
