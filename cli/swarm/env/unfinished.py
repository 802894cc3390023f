"""What a failed or interrupted deployment has left undone. A change of values does not complete it. Pure."""

from api.types.stacks import Result, RevisionView, StackHistory


def list_missing_services(history: StackHistory) -> list[str]:
    """For a stack that has not been complete since its creation: the services that its deployment has not created."""
    present = {spec.name for spec in history.present}
    if not history.revisions or history.revisions[-1].result.is_good:
        return []
    good = [revision for revision in history.revisions if revision.result.is_good]
    if good and present.issuperset(spec.name for spec in good[-1].services):
        return []
    deployment = _find_last_deployment(history)
    return [] if deployment is None else sorted({spec.name for spec in deployment.services} - present)


def find_partial_deployment(history: StackHistory) -> RevisionView | None:
    """Returns the last deployment of a file, if it has not succeeded, and the stack may lack some of its changes."""
    deployment = _find_last_deployment(history)
    if deployment is None or deployment.result not in (Result.FAILED, Result.INTERRUPTED):
        return None
    # A first deployment that has created all services lacks nothing, and a value may be what repairs it.
    is_first = not any(
        revision.result.is_good and revision.number < deployment.number for revision in history.revisions
    )
    is_whole = {spec.name for spec in history.present}.issuperset(spec.name for spec in deployment.services)
    return None if deployment.rollback_to or (is_first and is_whole) else deployment


def _find_last_deployment(history: StackHistory) -> RevisionView | None:
    """Or rollback."""
    revisions = (revision for revision in reversed(history.revisions) if revision.result is not Result.FOUND)
    return next((revision for revision in revisions if not revision.origin.changed_values), None)
