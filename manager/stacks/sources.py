"""What a new revision keeps about the sources of the services that it leaves as they are. Pure."""

from collections.abc import Sequence

from api.types.stacks import Result, StackRevision
from api.types.swarm import IMAGE_ID_LABEL
from manager import operations as ops
from manager.stacks import outcome


def list_builds(
    revision: StackRevision, earlier: Sequence[StackRevision], operation: ops.BeginRevision
) -> dict[str, dict[str, str]]:
    """An image can run for longer than the revision that has built it is kept."""
    known: dict[str, dict[str, str]] = {}
    for stored in earlier:
        known |= stored.builds
    known |= operation.builds
    images = {spec.task_template.container_spec.labels.get(IMAGE_ID_LABEL) for spec in revision.services}
    return outcome.limit_builds({image: arguments for image, arguments in known.items() if image in images})


def list_found_commits(found: StackRevision, earlier: Sequence[StackRevision]) -> dict[str, str]:
    """Returns `other_commits` for a state that other commands have made, so that a rollback to it keeps the commits."""
    deployed = _list_deployed(earlier)
    if not deployed:
        return {}
    source = deployed[-1]
    names = {spec.name for spec in found.services} & {spec.name for spec in source.services}
    return {name: commit for name in sorted(names) if (commit := source.other_commits.get(name, source.commit))}


def list_other_commits(
    revision: StackRevision, earlier: Sequence[StackRevision], operation: ops.BeginRevision
) -> dict[str, str]:
    """Returns `StackRevision.other_commits`."""
    if operation.rollback_to:
        sources = [stored for stored in earlier if stored.number == operation.rollback_to]
    else:
        sources = _list_deployed(earlier)
    if not sources or operation.data is None:  # a client before 0.5.0 does not say which services it has selected
        return {}
    source = sources[-1]
    has_file = not operation.rollback_to and not operation.origin.changed_values
    selected = {service.spec.name for service in operation.data.services} if has_file else set()
    left = {spec.name for spec in revision.services} & {spec.name for spec in source.services} - selected
    commits = {name: source.other_commits.get(name, source.commit) for name in sorted(left)}
    return {name: commit for name, commit in commits.items() if commit != operation.commit}


def _list_deployed(revisions: Sequence[StackRevision]) -> list[StackRevision]:
    return [stored for stored in revisions if stored.result in (Result.SUCCEEDED, Result.SUBMITTED)]
