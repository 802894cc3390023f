"""How tests wait. That something happens has one generous deadline, which no busy machine should reach.

That it happens in time is another test: it has the marker `timed`, passes its own limit, and runs alone.
"""

import asyncio
import inspect
from collections.abc import Callable
from typing import Any

from lab import wait

DEADLINE_S = wait.DEADLINE_S


def until[T](
    look: Callable[[], T | None], *, what: str = "a condition", timeout_s: float = DEADLINE_S, interval_s: float = 0.05
) -> T:
    """Calls `look` until it returns something other than None or False, and returns that. Raises LabError."""
    return wait.until(look, timeout_s=timeout_s, what=what, interval_s=interval_s)


async def eventually(condition: Callable[[], Any], *, interval_s: float = 0.01) -> Any:
    """Calls a function or a coroutine function until its result is true, and returns that. Raises TimeoutError."""
    async with asyncio.timeout(DEADLINE_S):
        while True:
            result = condition()
            if inspect.iscoroutine(result):
                result = await result
            if result:
                return result
            await asyncio.sleep(interval_s)
