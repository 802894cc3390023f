"""Corrects the times that were stored while a leader's clock was ahead. Pure.

Delays and schedules count from stored times. If those stayed in the future, restarts, updates, jobs and backups would
wait until real time had caught up with them. So they are moved to the present, in their order: a delay that was
running starts again.

Versions stay as they are. A manager of release 0.3.1, which corrects nothing, therefore accepts the same transactions.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from api.types.labelstate import BackupStatus, ScalingStep, ScheduledRun, ScheduleStatus, SlotStatus
from api.types.objects import Eviction, JobStatus, ManagerStatus, Meta, Node, Task, TaskStatus, UpdateStatus
from api.types.volumeidentity import Membership
from api.types.volumesets import Outcome, Standby, Transfer, VolumeSet
from base.clock import NS

TOLERANCE_NS: Final = 10 * NS
"""The clocks of two leaders may differ by this much without a correction."""
TABLES: Final = ("nodes", "services", "tasks", "volumesets")
"""Those with delays. Other times are only shown, and the clock that corrects them might be the wrong one."""

PAST_TIMES: Final[Mapping[type, tuple[str, ...]]] = {
    Meta: ("created_at", "updated_at"),
    ManagerStatus: ("rejoined_at",),
    UpdateStatus: ("started_at", "completed_at"),
    JobStatus: ("started_at",),
    ScalingStep: ("at",),
    ScheduleStatus: ("skipped_at",),
    ScheduledRun: ("started_at", "finished_at"),
    SlotStatus: ("created_at", "removed_at", "home_since"),
    BackupStatus: ("since", "started_at", "failed_at", "copied_at", "checked_at"),
    Task: ("failing_since", "crashing_since", "reconnected_at"),
    TaskStatus: ("timestamp", "ran_at"),
    Eviction: ("since",),
    VolumeSet: ("notice_at",),  # `since` is an epoch: if it fell, the claim of an outdated copy would look newer
    Membership: ("left_at",),
    Transfer: ("started_at",),
    Outcome: ("ended_at",),
    Standby: ("since", "unwanted_since"),
}
"""The fields that record when something has happened. Not those that identify a volume or a copy by a time, and
not the scheduled times of a job: `manager.cron.runs` decides which of them may come again."""


def clamp_future_times(objects: Sequence[Any], now: int) -> tuple[list[Any], int]:
    """The objects without times after `now`, and the latest time in them, which is a few nanoseconds later."""
    future = sorted({time for time in _past_times(objects) if time > now})
    present = {time: now + rank for rank, time in enumerate(future, start=1)}
    return _shift_times(objects, lambda time: present.get(time, time)), now + len(future)


def _past_times(value: Any) -> Iterator[int]:
    if isinstance(value, msgspec.Struct):
        yield from (getattr(value, name) or 0 for name in PAST_TIMES.get(type(value), ()))
        yield from _past_times(msgspec.structs.astuple(value))
    elif isinstance(value, dict | list | tuple):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _past_times(item)


def _shift_times(value: Any, move: Callable[[int], int]) -> Any:
    if isinstance(value, list):
        return [_shift_times(item, move) for item in value]
    if isinstance(value, dict):
        return {key: _shift_times(item, move) for key, item in value.items()}
    if not isinstance(value, msgspec.Struct):
        return value
    fields = {name: _shift_times(item, move) for name, item in msgspec.structs.asdict(value).items()}
    fields |= {name: move(fields[name]) for name in PAST_TIMES.get(type(value), ())}
    # A deadline keeps its distance from the time at which it was set.
    if isinstance(value, Eviction) and value.deadline:
        fields["deadline"] = value.deadline - (value.since - fields["since"])
    if isinstance(value, Node) and value.away_until:
        fields["away_until"] = value.away_until - (value.meta.updated_at - fields["meta"].updated_at)
    changed = replace(value, **fields)
    return value if changed == value else changed
