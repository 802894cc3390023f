"""The wait between attempts that keep failing. Pure."""

from typing import Final

_STEPS_MAX: Final = 32
"""Far beyond any longest wait. Without it, the power overflows after enough failures."""


def backoff_delay(failures: int, first_s: float, longest_s: float, *, factor: int = 2) -> float:
    """The wait after this many failures in a row: `first_s` after one, and `factor` times more after each other."""
    steps = min(max(failures - 1, 0), _STEPS_MAX)
    return min(first_s * float(factor) ** steps, longest_s)
