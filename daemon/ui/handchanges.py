"""What users have changed in a stack since its last deployment. Such a change has no revision yet, so a rollback to the
revision before the last one would undo more than the user expects. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from api.rules.labels.origin import inherit_origin
from api.rules.stacks.revisiondiff import Change, list_changes
from api.rules.stacks.rollbackdata import with_present_data
from api.rules.stacks.rollbacks import with_safeguards
from api.types.labels import SCHEDULE
from api.types.stacks import Result, RevisionView, StackHistory
from api.types.swarm import ServiceSpec


def list_hand_changes(history: StackHistory) -> list[Change]:
    """Only those that a rollback undoes. Any other would keep it from ever reaching the release."""
    if (revision := _find_live_revision(history)) is None:
        return []
    # To undo the end of a canary would give its version to all tasks.
    recorded = {spec.name: spec for spec in revision.services if spec.name not in revision.unpromoted}
    present = [spec for spec in history.present if spec.name in recorded]
    return list(list_changes([_roll_back(spec, recorded[spec.name]) for spec in present], present, show_values=False))


def choose_target(history: StackHistory) -> int:
    """The revision for a rollback that names none; 0 lets `shoal rollback` choose."""
    revision = _find_live_revision(history)
    return revision.number if revision is not None and list_hand_changes(history) else 0


def _find_live_revision(history: StackHistory) -> RevisionView | None:
    """None after a failure that was not reverted: it may have changed any of its services, and is undone as a whole."""
    last = next((revision for revision in reversed(history.revisions) if revision.result != Result.REVERTED), None)
    return last if last is not None and last.result.is_good else None


def _roll_back(now: ServiceSpec, earlier: ServiceSpec) -> ServiceSpec:
    """A rollback runs no job, and keeps counts, restarts, safeguards and the place of the data."""
    if earlier.mode.is_job and SCHEDULE not in earlier.labels:
        return now
    spec = inherit_origin(with_safeguards(earlier, now), now)
    task = replace(spec.task_template, force_update=now.task_template.force_update)
    return with_present_data(replace(spec, mode=now.mode, task_template=task), now)
