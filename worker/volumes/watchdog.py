"""Ends a pass of a copy that makes no progress, or that is about to fill the disk."""

import asyncio
import socket
from collections import deque
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

from api.errors import Unavailable
from base.programs import quote_last_line
from base.supervise import run_alongside
from worker.volumes import programs
from worker.volumes.filesystems import available

STALL_S = 120.0
PREPARATION_S = 3600.0
"""For steps that show no progress: the source flushes its disk, or waits for the freeze of another volume."""
POLL_S = 0.1


class Watchdog:
    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._limit_s = self._deadline = 0.0

    def set_timeout(self, seconds: float) -> None:
        """From now on, the longest time between two signs of progress."""
        self._limit_s = seconds
        self.report_progress()

    def report_progress(self, size: int = 0) -> None:
        self._deadline = asyncio.get_running_loop().time() + self._limit_s

    async def run[T](self, work: Coroutine[Any, Any, T], stall_s: float | None = None) -> T:
        """Cancels the work and raises Unavailable."""
        self.set_timeout(stall_s or STALL_S)
        said: deque[str] = deque([""], maxlen=1)
        with programs.listening(said.append):
            return await self._watch(work, said)

    async def _watch[T](self, work: Coroutine[Any, Any, T], said: deque[str]) -> T:
        floor = min(available(self._directory), 0)  # a pass may still free space
        async with run_alongside(work) as task:
            while not (await asyncio.wait([task], timeout=POLL_S))[0]:
                if available(self._directory) < floor:
                    raise Unavailable(f"not enough disk space on node {socket.gethostname()}: the copy would fill it")
                if asyncio.get_running_loop().time() > self._deadline:
                    raise Unavailable(f"the copy made no progress for {self._limit_s:g} s{quote_last_line(said[-1])}")
            return task.result()
