"""What users have changed in a stack since its last deployment. Such a change has no revision yet, so a rollback to the
revision before the last one would undo more than the user expects. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from api.rules.revisiondiff import Change, list_changes
from api.types.labels import SCALE, SCHEDULE
from api.types.stacks import StackHistory
from api.types.swarm import ServiceSpec


def list_hand_changes(history: StackHistory, *, with_counts: bool = True) -> list[Change]:
    """A failed deployment may have changed only some services, so the last good revision counts as well."""
    good = [revision for revision in history.revisions if revision.result.is_good]
    recorded = [spec for revision in (*history.revisions[-1:], *good[-1:]) for spec in revision.services]
    changes = []
    for spec in history.present:
        found = [_compare(old, spec, with_counts=with_counts) for old in recorded if old.name == spec.name]
        if found and all(found):
            changes += found[0]
    return changes


def choose_target(history: StackHistory) -> int:
    """The revision for a rollback that names none; 0 lets `shoal rollback` choose. A rollback keeps users' counts."""
    last = history.revisions[-1] if history.revisions else None
    is_changed = last is not None and last.result.is_good and list_hand_changes(history, with_counts=False)
    return last.number if last is not None and is_changed else 0


def _compare(old: ServiceSpec, now: ServiceSpec, *, with_counts: bool) -> list[Change]:
    if not with_counts or SCALE in now.labels or SCHEDULE in now.labels:  # the swarm sets these counts
        old = replace(old, mode=now.mode)
    return list(list_changes([old], [now], show_values=False))
