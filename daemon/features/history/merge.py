"""Combines the timelines of several managers, and the usage of several nodes. Pure."""

from collections.abc import Container, Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from api.types.history import (
    PROBLEM,
    HistoryPage,
    Rates,
    RatesQuery,
    ServiceHistory,
    ServiceRecord,
    Timeline,
    TimelineEntry,
    TimelineEntryView,
    Usage,
)
from api.types.overview import FAULT
from api.types.peers import MissingNode
from base.clock import NS, rfc3339nano

SAME_PROBLEM_NS: Final = 60 * NS
"""Two entries of one problem with a shorter gap between them are shown as one."""


def merge_timelines(
    pages: Sequence[HistoryPage], limit: int, present: Container[str], missing: list[MissingNode]
) -> Timeline:
    """Each page has up to `limit` + 1 entries. `present`: the IDs of the services that exist."""
    entries = merge_entries(entry for page in pages for entry in page.entries)
    records: dict[str, list[ServiceRecord]] = {}
    for page in pages:
        for record in page.services:
            records.setdefault(record.id, []).append(record)
    newest_first = sorted(records.values(), key=lambda same: -max(record.last_ns for record in same))
    services = [_merge_service_records(same, removed=same[0].id not in present) for same in newest_first]
    return Timeline(
        entries=[_to_view(entry) for entry in entries[:limit]],
        more=len(entries) > limit or any(len(page.entries) > limit for page in pages),
        services=[service for service in services if service.removed or service.failures or service.exits],
        missing=missing,
    )


def merge_entries(entries: Iterable[TimelineEntry]) -> list[TimelineEntry]:
    """Each entry once, the newest first. A manager that catches up records a removal late, so the earliest counts."""
    others: dict[str, TimelineEntry] = {}
    problems: dict[str, list[TimelineEntry]] = {}
    for entry in sorted(entries, key=lambda entry: (entry.time_ns, -len(entry.reason))):
        if entry.kind != PROBLEM:
            others.setdefault(entry.key, entry)
            continue
        same = problems.setdefault(entry.action, [])
        if same and _continues(same[-1], entry):
            both = (same[-1], entry)
            latest = max(both, key=lambda entry: (entry.ongoing, entry.last_seen_ns))
            severity = FAULT if any(entry.severity == FAULT for entry in both) else latest.severity
            same[-1] = replace(latest, time_ns=same[-1].time_ns, severity=severity)
        else:
            same.append(entry)
    merged = [*others.values(), *(entry for same in problems.values() for entry in same)]
    return sorted(merged, key=lambda entry: (entry.time_ns, entry.key), reverse=True)


def _continues(earlier: TimelineEntry, entry: TimelineEntry) -> bool:
    """After its end, a problem in other words is another one. Otherwise its text would get the earlier one's time."""
    gap_ns = entry.time_ns - earlier.last_seen_ns
    has_same_words = (entry.text, entry.reason) == (earlier.text, earlier.reason)
    return gap_ns <= 0 or (gap_ns < SAME_PROBLEM_NS and (earlier.ongoing or has_same_words))


def _merge_service_records(same: Sequence[ServiceRecord], *, removed: bool) -> ServiceHistory:
    """A manager that was down has missed some tasks, so the highest count is the best."""
    first = min(
        (record.first_failure for record in same if record.first_failure), key=lambda e: e.time_ns, default=None
    )
    last_failure_ns = max(record.last_failure_ns for record in same)
    return ServiceHistory(
        id=same[0].id,
        name=same[0].name,
        removed=removed,
        last_entry=rfc3339nano(max(record.last_ns for record in same)),
        failures=max(record.failures for record in same),
        exits=max(record.exits for record in same),
        first_failure=_to_view(first) if first else None,
        last_failure=rfc3339nano(last_failure_ns) if last_failure_ns else "",
    )


def _to_view(entry: TimelineEntry) -> TimelineEntryView:
    return TimelineEntryView(
        time=rfc3339nano(entry.time_ns),
        kind=entry.kind,
        type=entry.type,
        id=entry.id,
        name=entry.name,
        action=entry.action,
        text=entry.text,
        reason=entry.reason,
        severity=entry.severity,
        task_id=entry.task_id,
        node_id=entry.node_id,
        exit_code=entry.exit_code,
        ongoing=entry.ongoing,
        ended=rfc3339nano(max(entry.last_seen_ns, entry.time_ns)) if entry.last_seen_ns and not entry.ongoing else "",
    )


def compute_rates(
    nodes: Sequence[Mapping[int, Usage]], query: RatesQuery, now_s: int, missing: list[MissingNode]
) -> Rates:
    """The totals of all nodes are divided by the longest time that one of them has measured. So a task that has moved
    from a failed node does not count twice."""
    steps = [[node[start] for node in nodes if start in node] for start in range(query.start_s, now_s, query.step_s)]
    if steps and not steps[-1]:
        steps.pop()  # its first sample is still to come

    def series(field: str, digits: int) -> list[float | None]:
        totals = ((sum(getattr(e, field) for e in step), max((e.seconds for e in step), default=0)) for step in steps)
        return [round(total / seconds, digits) if seconds > 0 else None for total, seconds in totals]

    return Rates(
        start=rfc3339nano(query.start_s * NS),
        step_seconds=query.step_s,
        cpus=series("cpu_s", 4),
        memory_bytes=series("memory_byte_s", 0),
        requests_per_second=series("requests", 4),
        errors_per_second=series("errors", 4),
        missing=missing,
    )
