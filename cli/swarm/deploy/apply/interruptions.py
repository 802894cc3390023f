"""What an interrupted deployment has left, so that the next `--atomic` does not restore that mixture. Pure."""

from collections.abc import Sequence
from datetime import datetime, timedelta
from itertools import takewhile
from typing import Final

from msgspec.structs import replace

from api.types.stacks import Result, RevisionView, StackHistory
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.model import written_sources_by_path
from cli.swarm.deploy.plan.revert import has_same_tasks, is_migration

RECENT: Final = timedelta(hours=1)
"""A version that has served for longer is what users know as the site, however its deployment has ended."""


def undo_interrupted(history: StackHistory) -> tuple[StackHistory, list[str]]:
    """Returns the history with the services as they were before the deployments that have just been interrupted, and a
    report on those that are left as they are."""
    interrupted = find_interrupted(history)
    earlier = history.revisions[: len(history.revisions) - len(interrupted)]
    good = next((revision for revision in reversed(earlier) if revision.result.is_good), None)
    if not interrupted or good is None:
        return history, []
    names = {name for revision in interrupted for name in revision.planned}
    # What a failed deployment has left of a service is in no revision. Only the pending verdict has it.
    failed = [
        revision for revision in earlier if revision.number > good.number and revision.result is not Result.REVERTED
    ]
    left = {name for revision in failed for name in revision.planned}
    recorded = {spec.name: spec for spec in history.before_interruption if spec.name in left}
    names -= left - recorded.keys()
    specs = {spec.name: spec for spec in history.present}
    report = []
    for name in sorted(names):
        present = specs.get(name)
        planned = [_find_spec(revision, name) for revision in interrupted if name in revision.planned]
        source = [spec for spec in planned if _is_same(spec, present)]
        if not source:
            continue  # it was never sent, or another command has changed it since
        old = recorded.get(name) or _find_spec(good, name)
        if old is None:
            specs.pop(name, None)
        elif present is None:
            specs[name] = old
        elif has_left_data(old, present):
            report.append(f"{name}: keeps the version of the interrupted deployment, which has served on other data")
        else:
            is_scaled_since = all(spec is not None and spec.mode != present.mode for spec in source)
            specs[name] = replace(old, mode=present.mode) if is_scaled_since else old
    return replace(history, present=list(specs.values())), report


def list_earlier_specs(history: StackHistory, unsettled: Sequence[RevisionView]) -> list[ServiceSpec]:
    """Returns the versions that the services had before a deployment. One has several if its canary waits, or if the
    deployment takes over the verdict of `unsettled` ones."""
    planned = {name for revision in unsettled for name in revision.planned}
    good = next((revision.services for revision in reversed(history.revisions) if revision.result.is_good), [])
    return [*undo_interrupted(history)[0].present, *history.promoted, *(spec for spec in good if spec.name in planned)]


def has_left_data(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether a return to `old` would give a service data that lacks what `new` has written."""
    old_data = set(written_sources_by_path(old).values())
    new_data = set(written_sources_by_path(new).values())
    return bool(old_data - new_data) and bool(new_data - old_data)


def find_unsettled(history: StackHistory, changed: Sequence[ServiceSpec]) -> list[RevisionView]:
    """Returns the last deployments whose verdict a new one with these changes takes over: those that were interrupted,
    and those that have left an address broken, if it only repeats them. Otherwise a second run would report the broken
    site as deployed. Any other change after a failure may be a repair, and is judged by itself."""
    unsettled: list[RevisionView] = []
    # However old it is, only a check that passes ends this state.
    broken = [revision for revision in history.revisions[-1:] if revision.is_live_but_broken]
    for revision in broken or _list_recent(history):
        is_repeated = all(has_spec(revision, spec) for spec in changed)
        if revision.is_live_but_broken and is_repeated:
            return [*unsettled, revision]
        if revision.result is not Result.INTERRUPTED and (revision.result.is_good or not is_repeated):
            break
        unsettled.append(revision)
    return unsettled


def find_undone_values(history: StackHistory, recorded: Sequence[ServiceSpec] = ()) -> list[RevisionView]:
    """After the last revision has failed: returns the interrupted changes of values before it that no service has any
    more. Jobs are never restored, so they do not count. `recorded`: `before_interruption`, as it was before that
    revision."""
    earlier = replace(history, revisions=history.revisions[:-1])
    good = next((revision for revision in reversed(earlier.revisions) if revision.result.is_good), None)
    if good is None:
        return []
    changed = {
        spec.name
        for spec in history.present
        if not is_migration(spec)
        if not any(old.name == spec.name and _is_same(old, spec) for old in (*good.services, *recorded))
    }
    changes = [revision for revision in find_interrupted(earlier) if revision.origin.changed_values]
    return [revision for revision in changes if changed.isdisjoint(revision.planned)]


def find_interrupted(history: StackHistory) -> list[RevisionView]:
    """The newest first."""
    return list(takewhile(lambda revision: revision.result is Result.INTERRUPTED, _list_recent(history)))


def _list_recent(history: StackHistory) -> list[RevisionView]:
    """The newest first. Both times are from the managers' clock."""
    if history.lock is None:
        return []
    earliest = datetime.fromisoformat(history.lock.since) - RECENT
    revisions = reversed(history.revisions)
    return list(takewhile(lambda revision: datetime.fromisoformat(revision.time) >= earliest, revisions))


def has_spec(revision: RevisionView, spec: ServiceSpec) -> bool:
    return _is_same(spec, _find_spec(revision, spec.name))


def _find_spec(revision: RevisionView, name: str) -> ServiceSpec | None:
    return next((spec for spec in revision.services if spec.name == name), None)


def _is_same(planned: ServiceSpec | None, present: ServiceSpec | None) -> bool:
    if planned is None or present is None:
        return planned is present
    return has_same_tasks(planned, present) and planned.labels == present.labels
