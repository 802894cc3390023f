"""Waits for a condition, with a deadline, so that the lab and its tests need no fixed sleeps."""

import time
from collections.abc import Callable

from lab.paths import LabError

DEADLINE_S = 120
"""For something that only has to happen. Hosts share the CPU, so a busy machine starts an engine very slowly."""


def until[T](look: Callable[[], T | None], *, timeout_s: float, what: str, interval_s: float = 0.05) -> T:
    """Call `look` until it returns something other than None or False, and return that. Raises LabError at the
    deadline."""
    deadline = time.monotonic() + timeout_s
    while True:
        asked = time.monotonic()
        found = look()
        if found is not None and found is not False:
            return found
        now = time.monotonic()
        if now > deadline:
            raise LabError(f"timed out after {timeout_s:g} s waiting for {what}")
        # A look that starts programs must not take the CPU from what is waited for.
        time.sleep(max(interval_s, now - asked))
