"""Since when each problem exists. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from api.types.overview import WARNING, Problem
from base.clock import NS, rfc3339nano
from manager.spec.checks import CHECKS, check_of

RETURN_NS: Final = 60 * NS
"""A problem that returns within this time is the same problem."""
GAP_NS: Final = 8 * NS
"""More than the time between two looks. After a gap, a grace period that has not ended begins again."""


class StartTimes:
    def __init__(self) -> None:
        self.times: dict[str, int] = {}
        """By key, ns."""
        self._seen: dict[str, int] = {}
        self._grace_began: dict[str, int] = {}
        self._restored: set[str] = set()

    def restore(self, times: Mapping[str, int], now: int) -> None:
        """Take the times from before a restart."""
        self.adopt(times, now)
        self._restored = set(times)

    def adopt(self, times: Mapping[str, int], now: int) -> None:
        """Take the leader's times. A restored problem that the leader does not know has ended meanwhile."""
        for key in self._restored - times.keys():
            self._forget(key)
        self._restored = set()
        self.times.update(times)
        self._seen.update({key: self._seen.get(key, now) for key in times})

    def stamped(self, problems: Iterable[Problem], now: int) -> list[Problem]:
        """The problems with their start times. One within the grace period of its check is a warning."""
        for key in [key for key, seen in self._seen.items() if now - seen > RETURN_NS]:
            self._forget(key)
        found = []
        for problem in problems:
            grace_ns = CHECKS[check_of(problem)].grace_s * NS
            since = self.times.setdefault(problem.key, now - now % NS)
            began, seen = self._grace_began.get(problem.key, since), self._seen.get(problem.key, now)
            if now - seen > GAP_NS and seen - began < grace_ns:
                began = now
            self._seen[problem.key], self._grace_began[problem.key] = now, began
            severity = WARNING if grace_ns and now - began < grace_ns else problem.severity
            found.append(replace(problem, since=rfc3339nano(since), severity=severity))
        return found

    def _forget(self, key: str) -> None:
        for each in (self.times, self._seen, self._grace_began):
            each.pop(key, None)
