"""Since when each problem exists, how long it has been a fault, and since when it is gone. Pure.

Every manager keeps these times, so a new leader continues where the old one stopped.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from api.types.overview import DOWN, FAULT, WARNING, Problem, ProblemEntry, flatten_problems
from base.clock import NS, rfc3339nano
from manager.spec.checks import CHECKS, check_of

RETURN_NS: Final = 60 * NS
"""A problem that returns within this time is the same problem, unless it was expected, as a reboot is."""
GAP_NS: Final = 8 * NS
"""More than the time between two looks. After a gap, a grace period that has not ended begins again."""
UNSEEN_NS: Final = 45 * NS
"""A manager that has just started needs this long to be sure that a problem which it has never seen is gone."""
RELAPSE_NS: Final = 10 * 60 * NS
UNSTABLE_NS: Final = 5 * 60 * NS
"""A manager is unstable for this long after it has lost its leader twice within `RELAPSE_NS`."""
ENDS_KEPT_NS: Final = 3 * 3600 * NS
"""More than the longest wait for a resolution, which is twice the alerts' delay."""


class StartTimes:
    def __init__(self) -> None:
        self.times: dict[str, int] = {}
        """By key, when each problem was first listed, ns. Also has the times of `backdate`, under other keys."""
        self._seen: dict[str, int] = {}
        self._grace_began: dict[str, int] = {}
        self._taken: set[str] = set()
        """Those from this manager's file or from the leader, which it had not seen itself."""
        self._expected: set[str] = set()
        """Those that were last seen as warnings."""
        self._fault_ns: dict[str, int] = {}
        self._fault_seen: dict[str, int] = {}
        self._ends: dict[str, int] = {}
        """When each problem was last in the list."""
        self._last_states: dict[str, ProblemEntry] = {}
        self._offset: int | None = None
        """The wall clock's lead over the monotonic clock."""
        self._looked = 0
        self._watched_ns = 0
        """For how long this manager has been looking."""
        self._leader_losses: list[int] = []
        """The last two, by `_watched_ns`."""

    def adopt(self, times: Mapping[str, int], now: int) -> None:
        """Take the leader's times, or those from before a restart. A problem that they lack has ended meanwhile."""
        for key in self._taken - times.keys():
            self._forget(key)
        self._taken = times.keys() - self._ends.keys()
        self.times.update(times)
        self._seen.update({key: self._seen.get(key, now) for key in times})

    def follow_clock(self, now: int, monotonic_ns: int) -> None:
        """Move all times along when the wall clock is set, so that no wait becomes longer or shorter."""
        before, self._offset = self._offset, now - monotonic_ns
        step = self._offset - before if before is not None else 0
        if abs(step) > GAP_NS:
            for times in (self.times, self._seen, self._grace_began, self._fault_seen, self._ends):
                times.update({key: time + step for key, time in times.items()})
            self._looked += step

    def add_start_times(self, problems: Iterable[Problem], now: int) -> list[Problem]:
        """The problems with their start times. One within the grace period of its check is a warning."""
        # A time from a clock that is ahead would prolong the grace period.
        for times in (self.times, self._seen, self._grace_began):
            times.update({key: now for key, time in times.items() if time > now})
        for key, seen in list(self._seen.items()):
            was_expected = key in self._expected and key not in self._fault_seen
            if now - seen > RETURN_NS or (was_expected and self._looked - seen > GAP_NS):
                self._forget(key)
        stamped = []
        for problem in problems:
            grace_ns = CHECKS[check_of(problem)].grace_s * NS
            since = self.times.setdefault(problem.key, now - now % NS)
            began, seen = self._grace_began.get(problem.key, since), self._seen.get(problem.key, now)
            if now - seen > GAP_NS and seen - began < grace_ns:
                began = now
            self._seen[problem.key], self._grace_began[problem.key] = now, began
            (self._expected.add if problem.severity == WARNING else self._expected.discard)(problem.key)
            severity = WARNING if grace_ns and now - began < grace_ns else problem.severity
            stamped.append(replace(problem, since=rfc3339nano(since), severity=severity))
        return stamped

    def backdate(
        self, problems: Iterable[Problem], find_first_failure: Callable[[ProblemEntry], int | None], now: int
    ) -> list[Problem]:
        """The grouped problems, each since its first failure. A rule takes up to minutes to be sure of an outage, but
        people search the logs for its beginning. Grace periods still count from the first listing."""

        def backdate[Entry: ProblemEntry](problem: Entry) -> Entry:
            key = _first_failure(problem.key)
            if key not in self.times:
                # Only a new problem is backdated: a resolution must repeat the start that was sent.
                failed_at = None if problem.key in self._fault_seen else find_first_failure(problem)
                if failed_at is None:
                    return problem
                self.times[key] = min(failed_at - failed_at % NS, self.times[problem.key])
            self._seen[key] = now
            return replace(problem, since=rfc3339nano(self.times[key]))

        return [replace(backdate(root), consequences=list(map(backdate, root.consequences))) for root in problems]

    def record_problems(self, problems: Iterable[Problem], now: int) -> None:
        """Take the whole list, with the severities that grouping has given it."""
        elapsed = min(max(now - self._looked, 0), GAP_NS) if self._looked else 0
        self._fault_seen = {key: seen for key, seen in self._fault_seen.items() if now - seen <= RETURN_NS}
        self._fault_ns = {key: self._fault_ns[key] for key in self._fault_seen}
        self._ends = {key: end for key, end in self._ends.items() if now - end <= ENDS_KEPT_NS}
        self._last_states = {key: state for key, state in self._last_states.items() if key in self._ends}
        for problem in flatten_problems(problems):
            self._ends[problem.key] = now
            self._last_states[problem.key] = problem
            if problem.level == DOWN:
                self._ends[_key_while_down(problem.key)] = now
            if problem.severity == FAULT:
                continues = self._fault_seen.get(problem.key) == self._looked
                if problem.key == "no-leader" and not continues:
                    self._leader_losses = [*self._leader_losses[-1:], self._watched_ns]
                self._fault_ns[problem.key] = self.fault_ns(problem.key) + (elapsed if continues else 0)
                self._fault_seen[problem.key] = now
        self._looked = now
        self._watched_ns += elapsed

    @property
    def is_unstable(self) -> bool:
        """Whether this manager keeps losing its leader, so that what has ended will probably return."""
        if len(self._leader_losses) < 2:
            return False
        earlier, last = self._leader_losses
        return last - earlier < RELAPSE_NS and self._watched_ns - last < UNSTABLE_NS

    def fault_ns(self, key: str) -> int:
        """For how long the problem has been a fault. Short gaps do not count, and do not start the count again."""
        return self._fault_ns.get(key, 0)

    def gone_ns(self, key: str) -> int:
        """0 while the problem exists, also as a warning, and while that is not known."""
        if key in self._ends:
            return self._looked - self._ends[key]
        return max(self._watched_ns - UNSEEN_NS, 0)

    def improved_ns(self, key: str) -> int:
        """For how long the problem has not had the level `DOWN`. As `gone_ns`."""
        return self.gone_ns(_key_while_down(key))

    def last_seen(self, key: str) -> str:
        """Empty if this manager has not seen the problem."""
        return rfc3339nano(self._ends[key] - self._ends[key] % NS) if key in self._ends else ""

    def last_state(self, key: str) -> ProblemEntry | None:
        """The problem as it was last listed. None if this manager has not seen it."""
        return self._last_states.get(key)

    def _forget(self, key: str) -> None:
        for times in (self.times, self._seen, self._grace_began):
            times.pop(key, None)
            times.pop(_first_failure(key), None)
        self._expected.discard(key)


def _first_failure(key: str) -> str:
    return f"first-failure {key}"


def _key_while_down(key: str) -> str:
    return f"{DOWN} {key}"
