"""An entry in the lists of accepted differences. It can't be made without a condition."""

import re
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass

from tests.differential.compare import Difference

_ARBITRARY = ("", "'arbitrary'", "Error response from daemon: arbitrary")


@dataclass(frozen=True)
class Condition:
    """Checks what a reason states. Conditions are joined with `&`."""

    holds: Callable[[Difference], object]
    checks_values: bool = False
    """It looks at the two values, and not only at the commands or at the state around them."""

    def __and__(self, other: Condition) -> Condition:
        return Condition(
            lambda found: self.holds(found) and other.holds(found), self.checks_values or other.checks_values
        )


EXACT = Condition(lambda _: True)
"""For a reason that states nothing but the two values. The entry must spell both out, without wildcards."""


@dataclass(frozen=True)
class KnownDifference:
    """A difference whose place and values match (regular expressions, whole), and for which `when` holds.

    Raises ValueError for an entry that would accept any value of an engine.
    """

    place: str
    reason: str
    shoald: str = r".*"
    dockerd: str = r".*"
    _: KW_ONLY
    when: Condition
    ends: bool = False
    """The command's status and output, and what follows in the sequence, differ for the same reason."""

    def __post_init__(self) -> None:
        for pattern in (self.shoald, self.dockerd):
            if self.when is EXACT and (self.ends or re.search(r"(?<!\\)\.[*+]|\[\^|\\S", pattern)):
                raise ValueError(f"{self.reason}: EXACT allows neither a wildcard nor `ends`")
            if not self.when.checks_values and all(re.fullmatch(pattern, sample, re.DOTALL) for sample in _ARBITRARY):
                raise ValueError(f"{self.reason}: accepts any value; give a pattern, or a condition on the values")

    def covers(self, found: Difference) -> bool:
        """Whether this difference is it."""
        matches = all(
            re.fullmatch(pattern, value, re.DOTALL)
            for pattern, value in (
                (self.place, found.place),
                (self.shoald, found.shoald),
                (self.dockerd, found.dockerd),
            )
        )
        return matches and bool(self.when.holds(found))
