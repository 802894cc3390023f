"""A monitor's watch over a lease: the container is stopped when the lease ends. Standard library only.

The lease is a file with its end on CLOCK_BOOTTIME, which the daemon replaces at each renewal.
"""

import contextlib
import os
import signal
import time
from typing import Any

from base import smallfiles

REASON = "stopped because the node lost contact with the managers (shoal.exclusive)"
POLL_SECONDS = 0.5


class Fence:
    def __init__(self, plan: dict[str, Any]) -> None:
        self._file: str = plan["file"]
        self._signal: int = plan["signal"]
        self._grace_s: float = plan["grace_s"]
        self._ends_s = 0.0
        self.tripped = False
        """From then on a renewal changes nothing."""

    def check(self, pid: int) -> None:
        """`pid` is a child that has not been reaped."""
        now = time.clock_gettime(time.CLOCK_BOOTTIME)
        if not self.tripped and now >= self._ends_s:
            with contextlib.suppress(OSError, ValueError):
                self._ends_s = float(smallfiles.read(self._file))
            if now >= self._ends_s:
                self.tripped = True
                os.kill(pid, self._signal)
        if self.tripped and now >= self._ends_s + self._grace_s:
            os.kill(pid, signal.SIGKILL)
