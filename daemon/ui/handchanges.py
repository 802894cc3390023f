"""What users have changed in a stack since its last deployment. Such a change has no revision yet, so a rollback to the
revision before the last one would undo more than the user expects. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from api.rules.revisiondiff import Change, list_changes
from api.types.labels import SCALE, SCHEDULE
from api.types.stacks import StackHistory
from api.types.swarm import ServiceSpec


def list_hand_changes(history: StackHistory, *, with_counts: bool = True) -> list[Change]:
    """None after a failure: such a revision has the specs that were planned, and is undone as a whole."""
    if not history.revisions or not history.revisions[-1].result.is_good:
        return []
    recorded = {spec.name: spec for spec in history.revisions[-1].services}
    known = [spec for spec in history.present if spec.name in recorded]
    return [change for spec in known for change in _compare(recorded[spec.name], spec, with_counts=with_counts)]


def choose_target(history: StackHistory) -> int:
    """The revision for a rollback that names none; 0 lets `shoal rollback` choose. A rollback keeps users' counts."""
    return history.revisions[-1].number if list_hand_changes(history, with_counts=False) else 0


def _compare(old: ServiceSpec, now: ServiceSpec, *, with_counts: bool) -> list[Change]:
    if not with_counts or SCALE in now.labels or SCHEDULE in now.labels:  # the swarm sets these counts
        old = replace(old, mode=now.mode)
    return list(list_changes([old], [now], show_values=False))
