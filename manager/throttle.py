"""Yields the CPU to other work. A loop that plans over thousands of tasks keeps the event loop from everything else. So
it rests afterwards, longer than it worked: heartbeats, requests and Raft go first, and changes in the meantime are
planned together."""

import asyncio
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

REST: Final = 3
"""Times as long as the work: each loop takes a quarter of a CPU at most."""
SHORT_S: Final = 0.005
"""Shorter work needs no rest."""
STEP_TASKS: Final = 500
"""A loop that has examined so many tasks lets other work run, also if it has changed none of them."""


class Throttle:
    """The pace of a loop."""

    def __init__(self) -> None:
        self._worked_s = 0.0

    @contextmanager
    def work(self) -> Iterator[None]:
        """Around work without a pause."""
        began = time.perf_counter()
        try:
            yield
        finally:
            self._worked_s += time.perf_counter() - began

    async def rest(self) -> None:
        """Between two pieces of work."""
        worked_s, self._worked_s = self._worked_s, 0.0
        if worked_s > SHORT_S:
            await asyncio.sleep(REST * worked_s)
