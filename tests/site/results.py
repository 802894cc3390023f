"""Evaluates what the client and the database recorded. Pure."""

import itertools
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

INTERVAL_S = 0.2
"""Time between two requests of the client."""
GAP_S = 3.0
"""Failures that are at most this far apart belong to one outage."""
SLOW_ERRORS = ("TimeoutError", "HTTP 503", "HTTP 504")
"""The client's time limit, the app's for its database, and the proxy's for the app."""


@dataclass(frozen=True)
class Request:
    row: int
    sent: float
    error: str | None = None
    """None: the row was acknowledged."""
    served_by: str | None = None
    """Host name and version of the app task that acknowledged the row."""


@dataclass(frozen=True)
class Limit:
    """The most that a fault may cost. None: no limit."""

    failed: int | None = None
    outage_s: float | None = None


@dataclass(frozen=True)
class Impact:
    """What a fault cost."""

    requests: int
    errors: Counter[str]
    outage_s: float

    @property
    def failed(self) -> int:
        return self.errors.total()

    @property
    def summary(self) -> str:
        return ", ".join(f"{count} {error}" for error, count in self.errors.most_common())

    def wrong_responses(self, limit: Limit) -> list[str]:
        """Where a fault may fail no request: the errors that a slow machine does not explain."""
        if limit.failed != 0:
            return []
        return [error for error in self.errors if not error.startswith(SLOW_ERRORS)]

    def exceeded(self, limit: Limit) -> list[str]:
        problems = []
        if limit.failed is not None and self.failed > limit.failed:
            problems.append(f"{self.failed} requests failed, the limit is {limit.failed}: {self.summary}")
        if limit.outage_s is not None and self.outage_s > limit.outage_s:
            problems.append(f"the outage lasted {self.outage_s:.1f} s, the limit is {limit.outage_s:g} s")
        return problems


@dataclass(frozen=True)
class Run:
    """The time in which a container ran. `finished` is infinite while it runs."""

    name: str
    started: float
    finished: float


def impact(requests: Iterable[Request], start: float, end: float) -> Impact:
    """The impact on the requests that were sent from `start` until `end`."""
    sent = [request for request in requests if start <= request.sent < end]
    failures = sorted(request.sent for request in sent if request.error)
    gaps = (later - earlier for earlier, later in itertools.pairwise(failures))
    outage_s = INTERVAL_S + sum(gap if gap <= GAP_S else INTERVAL_S for gap in gaps) if failures else 0.0
    return Impact(len(sent), Counter(request.error for request in sent if request.error), outage_s)


def since_last_failure(requests: Sequence[Request], start: float) -> list[Request]:
    """The acknowledged requests at the end of `requests`, as far as they were sent from `start` on."""
    return list(itertools.takewhile(lambda request: not request.error and request.sent >= start, reversed(requests)))


def row_problems(requests: Iterable[Request], stored: Iterable[int]) -> list[str]:
    """Each acknowledged row must be stored once. The row of a failed request may be stored, but not twice."""
    counts = Counter(stored)
    lost = [request.row for request in requests if not request.error and request.row not in counts]
    duplicated = [row for row, count in counts.items() if count > 1]
    found = {"acknowledged rows are lost": lost, "rows are stored more than once": duplicated}
    return [f"{len(rows)} {problem}, first {sorted(rows)[:10]}" for problem, rows in found.items() if rows]


def overlaps(runs: Iterable[Run]) -> list[str]:
    """A problem for each two containers that ran at the same time."""
    return [
        f"{later.name} started while {earlier.name} was still running"
        for earlier, later in itertools.combinations(sorted(runs, key=lambda run: run.started), 2)
        if later.started < earlier.finished
    ]


def table(rows: Iterable[tuple[str, float, Impact]]) -> str:
    """One line for each fault, given as its name, its duration and its impact."""
    lines = [f"{'fault':<46}{'duration':>9}{'requests':>10}{'failed':>8}{'outage':>9}  errors"]
    for name, duration_s, cost in rows:
        metrics = f"{duration_s:>7.0f} s{cost.requests:>10}{cost.failed:>8}{cost.outage_s:>7.1f} s"
        lines.append(f"{name:<46}{metrics}  {cost.summary}".rstrip())
    return "\n".join(lines)
