"""What the changes of a stack's history mean for its values. Pure."""

from collections.abc import Sequence

from msgspec.structs import replace

from api.types.stacks import StackRevision
from api.types.swarm import ServiceSpec
from api.types.values import ServiceUses, StackValues
from manager import operations as ops
from manager.stacks.values import uses, versions


def uses_of_new(
    record: StackValues,
    revisions: Sequence[StackRevision],
    present: Sequence[ServiceSpec],
    operation: ops.BeginRevision,
) -> dict[str, ServiceUses]:
    known = uses.of_present(record, revisions, present)
    for revision in revisions:
        if revision.number == operation.rollback_to:
            jobs = {spec.name for spec in present if spec.mode.is_job and spec.name in known}
            jobs -= {spec.name for spec in operation.services}  # the others are not rolled back
            earlier = uses.of_rollback(record, revision, known, present, operation.services)
            known = known | earlier | {name: known[name] for name in jobs}
    names = {spec.name for spec in (*present, *operation.services)} - set(operation.removed)
    reported = {name: found for name, found in operation.uses.items() if name in names}
    return uses.merge({name: found for name, found in known.items() if name in names}, reported, operation.certificate)


def without_revision(record: StackValues, revision: StackRevision) -> StackValues:
    """For a revision that has changed nothing. The one before it gets its uses, and the next one its number."""
    values = [replace(value, revision=0) if value.revision == revision.number else value for value in record.values]
    untouched = max(revision.number - 2, 0)
    renames = [replace(rename, until=min(rename.until, untouched)) for rename in record.renames]
    return replace(record, values=values, uses_until=min(record.uses_until, untouched), renames=renames)


def without_history(
    record: StackValues, revisions: Sequence[StackRevision], present: Sequence[ServiceSpec]
) -> StackValues:
    """The record takes over the uses, so that a value can still be changed without the project."""
    record = replace(record, uses=uses.of_present(record, revisions, present), uses_until=0, renames=[])
    return versions.without_displaced(record)
