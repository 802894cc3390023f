"""The resource usage of single tasks on this node, from the counters of their containers."""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NamedTuple

from api.types.usage import CounterSample, TaskUsage
from base.clock import NS, Clock

BETWEEN_S = 1.0
"""A rate over less time is chance: heartbeats soon after another heartbeat repeat the last response."""

READ_S = 1.0
"""A heartbeat waits no longer for the metrics, whatever keeps the threads."""


class _Reading(NamedTuple):
    pid: int
    at: float
    counters: CounterSample


class TaskStats:
    """Each call returns the usage since the call before."""

    def __init__(self, counters: Callable[[int], CounterSample | None], clock: Clock) -> None:
        """`counters`: reads the counters of the container with this main process; None if it has ended. Blocks."""
        self._counters = counters
        self._clock = clock
        self._readings: dict[str, _Reading] = {}
        self._last: dict[str, TaskUsage] = {}
        self._read_at = 0.0

    async def measure_usage(self, pids: Mapping[str, int]) -> dict[str, TaskUsage]:
        """For these tasks, with the main processes of their containers. Tasks without two readings are left out."""
        now = self._clock.monotonic()
        if self._readings and now - self._read_at < BETWEEN_S:
            return {task_id: usage for task_id, usage in self._last.items() if task_id in pids}
        before, self._readings, self._last, self._read_at = self._readings, {}, {}, now
        if pids:
            with suppress(TimeoutError):
                async with asyncio.timeout(READ_S):
                    self._readings = await asyncio.to_thread(self._read, pids)
            self._last = {
                task_id: _usage_between(before[task_id], reading)
                for task_id, reading in self._readings.items()
                if task_id in before and before[task_id].pid == reading.pid
            }
        return self._last

    def _read(self, pids: Mapping[str, int]) -> dict[str, _Reading]:
        readings = {task_id: (pid, self._clock.monotonic(), self._counters(pid)) for task_id, pid in pids.items()}
        return {
            task_id: _Reading(pid, at, counters)
            for task_id, (pid, at, counters) in readings.items()
            if counters is not None
        }


def _usage_between(before: _Reading, now: _Reading) -> TaskUsage:
    took_ns = max(1, int((now.at - before.at) * NS))
    nano_cpus = NS * max(0, now.counters.cpu_ns - before.counters.cpu_ns) // took_ns
    return TaskUsage(nano_cpus=nano_cpus, memory_bytes=now.counters.memory_bytes)
