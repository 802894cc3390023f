"""Decides which logs of removed tasks a node deletes. Pure."""

import heapq
from collections.abc import Iterable
from typing import Final, NamedTuple

from api.types.logsearch import LoggedTask
from api.types.usage import TIGHT_BYTES, TIGHT_SHARE
from base.clock import NS

HOUR_NS: Final = 3600 * NS
LOGS_MAX: Final = 10_000
"""A fast crash loop would otherwise use up inodes, and slow every search."""


class Limits(NamedTuple):
    max_age_ns: int = 168 * HOUR_NS
    max_bytes: int = 2**30

    @property
    def enabled(self) -> bool:
        return self.max_age_ns > 0 and self.max_bytes > 0


class KeptLog(NamedTuple):
    task: LoggedTask
    kept_ns: int
    """When the task's container was removed."""
    size: int


def bytes_to_free(free_bytes: int, disk_bytes: int) -> int:
    """How many bytes have to be freed so that the disk is not nearly full."""
    return max(0, min(int(TIGHT_SHARE * disk_bytes), TIGHT_BYTES) - free_bytes)


def select_surplus(logs: Iterable[KeptLog], limits: Limits, now_ns: int, shortfall_bytes: int = 0) -> list[KeptLog]:
    """Logs beyond the age limit; then those of the service that takes the most, so that one service cannot displace
    the others. A service loses its oldest log first, and the first failure of each hour last."""
    logs = sorted(logs, key=lambda kept: kept.task.ended_ns or kept.kept_ns)
    deleted = [kept for kept in logs if now_ns - kept.kept_ns >= limits.max_age_ns]
    rest = [kept for kept in logs if now_ns - kept.kept_ns < limits.max_age_ns]
    allowed = min(limits.max_bytes, sum(kept.size for kept in logs) - shortfall_bytes)
    # First by number, then by size.
    rest = _trim_to_budget(rest, [1] * len(rest), LOGS_MAX, deleted)
    _trim_to_budget(rest, [kept.size for kept in rest], allowed, deleted)
    return deleted


def _trim_to_budget(logs: list[KeptLog], costs: list[int], allowed: int, deleted: list[KeptLog]) -> list[KeptLog]:
    """Adds to `deleted`, and returns the others. `logs`: the oldest first."""
    total = sum(costs)
    if total <= allowed:
        return logs
    queues: dict[str, list[int]] = {}
    for at, kept in enumerate(logs):
        queues.setdefault(kept.task.service, []).append(at)
    # Logs are deleted from the end of a queue, so the first failure of each hour goes to its front.
    for queue in queues.values():
        failures = (at for at in reversed(queue) if logs[at].task.failed)
        firsts = set({logs[at].task.ended_ns // HOUR_NS: at for at in failures}.values())
        queue[:] = [*sorted(firsts), *(at for at in reversed(queue) if at not in firsts)]
    # Costs are negated, because the heap returns the smallest entry.
    largest = [(-sum(costs[at] for at in queue), queue[-1], service) for service, queue in queues.items()]
    heapq.heapify(largest)
    gone = set()
    while largest and total > allowed:
        negative, at, service = heapq.heappop(largest)
        gone.add(queues[service].pop())
        deleted.append(logs[at])
        total -= costs[at]
        if queues[service]:
            heapq.heappush(largest, (negative + costs[at], queues[service][-1], service))
    return [kept for at, kept in enumerate(logs) if at not in gone]
