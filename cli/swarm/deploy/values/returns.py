"""Which values a rollback returns, and which fields a deployment must not overwrite. Pure."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from api.types.stacks import Result, RevisionView, StackHistory
from api.types.swarm import ServiceSpec
from api.types.values import ServiceUses, Value
from cli.swarm.deploy.model import Stack
from cli.swarm.deploy.plan.revert import is_migration
from cli.swarm.deploy.values import templates
from cli.swarm.deploy.values.fields import FILES, FieldKey, read_fields
from cli.swarm.deploy.values.stored import Key, Stored


def find_undone_changes(revisions: Sequence[RevisionView], target: int) -> set[int]:
    """Returns the revisions that a rollback undoes, if `shoal env` has made all of them. A rollback of code keeps the
    present values, so that a revoked key does not return with it."""
    undone = set()
    number = revisions[-1].number
    for revision in reversed(revisions):
        if not target < revision.number <= number:
            continue
        if revision.rollback_to and revision.result.is_good:  # what lies between is undone already
            number = revision.rollback_to
        elif revision.origin.changed_values:
            undone.add(revision.number)
        elif revision.result is not Result.FOUND and not revision.rollback_to:
            return set()
    return undone


def find_earlier_values(stored: Stored, undone: Collection[int], kept: Collection[Key]) -> list[Value]:
    """Returns each value as it was before these revisions. One that has been stored again since stays."""
    earlier = []
    for key in sorted(stored.latest.keys() - set(kept)):
        versions = stored.versions_of(key)
        while versions and versions[-1].revision in undone:
            versions.pop()
        before = versions[-1] if versions else Value(file=key[0], name=key[1])
        if before.data != stored.data_of(key):
            earlier.append(before)
    return earlier


def find_hand_set(
    stack: Stack, uses: Mapping[str, ServiceUses], history: StackHistory, stored: Stored
) -> Iterator[tuple[str, str]]:
    """Yields each service and variable for which another command has set a value that the deployment would replace.
    That may be a new key, of which the swarm would keep no other copy."""
    # No job is rolled back, so its spec may have a value that has failed. It has no task that still needs one.
    present = {spec.name: read_fields(spec) for spec in history.present if not is_migration(spec)}
    for service in stack.services:
        name = service.spec.name
        if name not in present:
            continue
        wanted = read_fields(service.spec)
        # For any other field, `shoal env set` could not resolve the refusal.
        recorded = [replace(use, certificate="") for use in stored.uses.get(name, ServiceUses()).fields]
        for use in uses[name].fields:
            field = use.field, use.key
            live = present[name].get(field)
            if use.field in FILES or use not in recorded or live is None or live == wanted.get(field):
                continue
            is_known = live in _list_deployed(history.revisions, name, field) or templates.has_stored_values(
                use, live, stored
            )
            if not is_known and templates.has_form(use, live, stored):
                yield from ((name, part.name) for part in use.parts if stored.find(part) is not None)


def _list_deployed(revisions: Sequence[RevisionView], service: str, field: FieldKey) -> list[str | None]:
    """Returns the texts that deployments have given a field. A revision also lists those that it has left alone."""
    texts = []
    last: str | None = None
    for revision in revisions:
        spec = next((spec for spec in revision.services if spec.name == service), ServiceSpec())
        text = read_fields(spec).get(field)
        if text != last and revision.result is not Result.FOUND:
            texts.append(text)
        last = text
    return texts
