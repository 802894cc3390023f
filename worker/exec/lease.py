"""The node's lease for exclusive tasks (`api.types.lease`).

The end of the lease is in a file, and each container's monitor enforces it (`worker.engine.runtime.fence`). So the
containers stop also when the daemon is dead.
"""

import asyncio
import logging
import time
from pathlib import Path

from api.types.lease import LEASE_S

log = logging.getLogger(__name__)

START_MARGIN_S = 5.0
"""No task starts this close to the end of the lease."""


def now_s() -> float:
    """Unlike the monotonic clock, this one goes on while the host is suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Lease:
    def __init__(self, file: Path) -> None:
        self.file = file
        self._ends_s = 0.0
        self._renewed = asyncio.Event()

    @property
    def held(self) -> bool:
        return now_s() + START_MARGIN_S < self._ends_s

    def renew(self, sent_s: float, period_s: float) -> None:
        """`sent_s`: when the heartbeat was sent that the leader has granted."""
        ends_s, partial = sent_s + period_s + LEASE_S, self.file.with_suffix(".new")
        try:
            partial.write_text(repr(ends_s))
            partial.rename(self.file)
        except OSError as error:
            log.error("failed to renew the lease of exclusive tasks error=%s", error)
            return
        self._ends_s = ends_s
        self._renewed.set()

    async def wait(self) -> None:
        while not self.held:
            self._renewed.clear()
            await self._renewed.wait()
