"""The use of single tasks on this node, from the counters of their containers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NamedTuple

from api.types.usage import Spent, TaskUse
from base.clock import NS, Clock

BETWEEN_S = 1.0
"""A rate over less time is chance: heartbeats soon after another heartbeat repeat the last answer."""

READ_S = 1.0
"""A heartbeat waits no longer for the figures, whatever keeps the threads."""


class _Reading(NamedTuple):
    pid: int
    at: float
    spent: Spent


class TaskUses:
    """Each call tells the use since the call before."""

    def __init__(self, spent: Callable[[int], Spent | None], clock: Clock) -> None:
        """`spent`: reads the counters of the container with this main process; None if it has ended. Blocks."""
        self._spent = spent
        self._clock = clock
        self._readings: dict[str, _Reading] = {}
        self._last: dict[str, TaskUse] = {}
        self._read_at = 0.0

    async def since(self, pids: Mapping[str, int]) -> dict[str, TaskUse]:
        """For these tasks, with the main processes of their containers. Tasks without two readings are left out."""
        now = self._clock.monotonic()
        if self._readings and now - self._read_at < BETWEEN_S:
            return {task_id: use for task_id, use in self._last.items() if task_id in pids}
        before, self._readings, self._last, self._read_at = self._readings, {}, {}, now
        if pids:
            with suppress(TimeoutError):
                async with asyncio.timeout(READ_S):
                    self._readings = await asyncio.to_thread(self._read, pids)
            self._last = {
                task_id: _use(before[task_id], reading)
                for task_id, reading in self._readings.items()
                if task_id in before and before[task_id].pid == reading.pid
            }
        return self._last

    def _read(self, pids: Mapping[str, int]) -> dict[str, _Reading]:
        found = {task_id: (pid, self._clock.monotonic(), self._spent(pid)) for task_id, pid in pids.items()}
        return {task_id: _Reading(pid, at, spent) for task_id, (pid, at, spent) in found.items() if spent is not None}


def _use(before: _Reading, now: _Reading) -> TaskUse:
    took_ns = max(1, int((now.at - before.at) * NS))
    nano_cpus = NS * max(0, now.spent.cpu_ns - before.spent.cpu_ns) // took_ns
    return TaskUse(nano_cpus=nano_cpus, memory_bytes=now.spent.memory_bytes)
