"""Follows the list of problems, and says which entries of the timeline to write. Pure."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from api.types.history import PROBLEM, TimelineEntry
from api.types.overview import FAULT, Problem, flatten_problems
from base.clock import NS, parse_time
from daemon.features.history.entries import TEXT_MAX
from manager.problems.starttimes import RETURN_NS

BRIEF_FAULT_NS: Final = 5 * NS
BRIEF_WARNING_NS: Final = 15 * NS
"""A problem that passes sooner is not recorded."""
REWRITE_NS: Final = 60 * NS
"""The end of a problem is known this precisely if the daemon stops meanwhile."""


class ProblemTracker:
    def __init__(self) -> None:
        self._open: dict[str, TimelineEntry] = {}
        """By the problem's key, as last seen."""
        self._written: dict[str, TimelineEntry] = {}
        self._ended: dict[str, TimelineEntry] = {}
        """The last entry of each problem that may return with its former start time."""
        self._returned: set[str] = set()
        """The open problems that have returned in other words."""

    def observe(self, problems: Iterable[Problem], now_ns: int) -> list[TimelineEntry]:
        """An entry has the problem's latest text, and its worst severity."""
        before, self._open, changed = self._open, {}, []
        for problem in flatten_problems(problems):
            known, since = before.pop(problem.key, None), parse_time(problem.since)
            ended = self._ended.pop(problem.key, None)
            if ended is not None and since <= ended.last_seen_ns:
                # The managers keep the start time of a problem that returns soon, also if it has another cause.
                if (ended.text, ended.reason) == (problem.what[:TEXT_MAX], problem.why[:TEXT_MAX]):
                    known = ended
                else:
                    known = replace(ended, key=f"{problem.key}@{now_ns}", time_ns=now_ns, severity=problem.severity)
                if known.time_ns > since:
                    self._returned.add(problem.key)
            if known is not None and problem.key in self._returned:
                since = known.time_ns
            if known is None and now_ns - since < (BRIEF_FAULT_NS if problem.severity == FAULT else BRIEF_WARNING_NS):
                continue
            entry = self._open[problem.key] = TimelineEntry(
                key=known.key if known else f"{problem.key}@{since}",
                time_ns=min(known.time_ns if known else since, since, now_ns),
                kind=PROBLEM,
                type=problem.kind,
                id=problem.id,
                name=problem.name,
                action=problem.key,
                text=problem.what[:TEXT_MAX],
                reason=problem.why[:TEXT_MAX],
                severity=FAULT if known and known.severity == FAULT else problem.severity,
                node_id=problem.id if problem.kind == "node" else "",
                last_seen_ns=now_ns,
                ongoing=True,
            )
            written = self._written.get(problem.key)
            if written is None or written.severity != entry.severity or now_ns - written.last_seen_ns >= REWRITE_NS:
                self._written[problem.key] = entry
                changed.append(entry)
        self._ended = {key: entry for key, entry in self._ended.items() if now_ns - entry.last_seen_ns <= RETURN_NS}
        self._returned &= self._open.keys()
        for key, entry in before.items():
            del self._written[key]
            self._ended[key] = replace(entry, time_ns=min(entry.time_ns, now_ns), last_seen_ns=now_ns, ongoing=False)
            changed.append(self._ended[key])
        return changed
