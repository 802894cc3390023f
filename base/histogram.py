"""A histogram of durations. Cheap enough for constant use."""

import time
from bisect import bisect_left
from collections.abc import Iterator
from contextlib import contextmanager

BOUNDS_S = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""The bounds of Prometheus' clients."""
LONG_S = (0.1, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0)
"""For work of up to several minutes."""


class DurationHistogram:
    """The durations of a single kind of work, owned by the worker."""

    def __init__(self, bounds_s: tuple[float, ...] = BOUNDS_S) -> None:
        self.bounds_s = bounds_s
        self.counts = [0] * (len(bounds_s) + 1)
        """For each bound, the number of durations up to the bound and above the bound before; last, the number above
        all bounds."""
        self.total_s = 0.0
        self.failed = 0
        """Number of failures. Their durations are not counted."""

    def observe(self, seconds: float) -> None:
        self.counts[bisect_left(self.bounds_s, seconds)] += 1
        self.total_s += seconds

    @contextmanager
    def measure(self) -> Iterator[None]:
        """The work of a block."""
        began = time.monotonic()
        try:
            yield
        except BaseException:
            self.failed += 1
            raise
        self.observe(time.monotonic() - began)
