"""What users have changed in a stack since its last deployment. Such a change has no revision yet, so a rollback to the
revision before the last one would undo more than the user expects. Pure."""

from collections.abc import Sequence

from msgspec.structs import replace

from api.rules.labels.origin import inherit_origin
from api.rules.stacks.revisiondiff import Change, list_changes
from api.rules.stacks.rollbackdata import with_present_data
from api.rules.stacks.rollbacks import with_safeguards
from api.types.base import Api
from api.types.labels import SCHEDULE
from api.types.stacks import Result, RevisionView, StackHistory
from api.types.swarm import ServiceSpec


class Rejection(Api, kw_only=True):
    """Services that the swarm or a user has rolled back after their deployment had ended."""

    revision: int
    services: list[str]
    is_whole: bool
    """The revision has changed no other service."""


def list_hand_changes(history: StackHistory) -> list[Change]:
    """Only those that a rollback undoes. Any other would keep it from ever reaching the release."""
    if (revision := _find_live_revision(history)) is None:
        return []
    # A return to the revision would give all tasks a version that was rejected, or has run only as a canary.
    if revision.unpromoted or _list_rejected_services(history, revision):
        return []
    return _list_changes_since(revision, history.present)


def choose_target(history: StackHistory) -> int:
    """The revision for a rollback that names none; 0 lets `shoal rollback` choose."""
    revision = _find_live_revision(history)
    return revision.number if revision is not None and list_hand_changes(history) else 0


def list_rejections(history: StackHistory) -> list[Rejection]:
    """Of the last deployments, the newest first."""
    rejections = []
    for revision in reversed(history.revisions):
        if revision.result not in (Result.SUCCEEDED, Result.SUBMITTED):
            continue
        if not (names := _list_rejected_services(history, revision)):
            break
        is_whole = set(revision.changed) <= set(names)
        rejections.append(Rejection(revision=revision.number, services=names, is_whole=is_whole))
        if not is_whole:
            break
    return rejections


def _list_rejected_services(history: StackHistory, revision: RevisionView) -> list[str]:
    """Those whose canary has ended without a promotion, or that are back at the version of an earlier revision."""
    before = [each for each in history.revisions if each.number <= revision.number]
    # To return to a version that a rollback has undone is a change like any other.
    undone = {number for each in before if each.rollback_to for number in range(each.rollback_to + 1, each.number)}
    earlier = [each for each in before[:-1] if each.number not in undone]
    returned = {
        now.name
        for now in history.present
        if _list_changes_since(revision, [now]) and any(_has_version_of(each, now) for each in earlier)
    }
    return sorted(returned | set(revision.unpromoted) - {spec.name for spec in history.promoted})


def _has_version_of(revision: RevisionView, now: ServiceSpec) -> bool:
    return any(spec.name == now.name for spec in revision.services) and not _list_changes_since(revision, [now])


def _list_changes_since(revision: RevisionView, specs: Sequence[ServiceSpec]) -> list[Change]:
    recorded = {spec.name: spec for spec in revision.services}
    present = [spec for spec in specs if spec.name in recorded]
    return list(list_changes([_roll_back(spec, recorded[spec.name]) for spec in present], present, show_values=False))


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
