"""An entry in the lists of differences that are meant."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass

from tests.differential.compare import Difference


@dataclass(frozen=True)
class KnownDifference:
    """A difference whose place and values all match (regular expressions, whole)."""

    place: str
    reason: str
    shoald: str = r".*"
    dockerd: str = r".*"
    ends: bool = False
    """The command's status and output, and what follows in the sequence, differ for the same reason."""
    when: Callable[[Difference], bool] | None = None
    """What the reason states and the patterns cannot check (conditions.py)."""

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
        return matches and (self.when is None or self.when(found))
