"""Which commit each service runs. Pure.

A revision records a commit for each of its specs. A service runs the commit of the spec that its tasks have, so the
answer stays true after a failed deployment, an automatic rollback and an update by hand.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from api.rules.specs.versiondigest import version_digest
from api.types.labels import DEPLOYED_BY, SCHEDULE, STACK_LABEL
from api.types.objects import Service, TaskState
from api.types.stacks import ONE_OFF_LABEL, Result, StackRevision
from api.types.swarm import ServiceSpec
from manager import operations as ops
from manager.stacks import history
from manager.store.view import View


def find_commit(spec: ServiceSpec, revisions: Sequence[StackRevision]) -> str:
    """`spec`: in the form of a revision. Returns "" if no revision has its image."""
    candidates = [
        (revision.commit_of(spec.name), recorded)
        for revision in _by_precedence(revisions)
        for recorded in revision.services
        if recorded.name == spec.name and _image_of(recorded) == _image_of(spec)
    ]
    # A commit can also change only the settings or the files of a service. Other commands change them without a commit.
    if len({commit for commit, _ in candidates}) > 1:
        digest = _digest_tasks(spec)
        for commit, recorded in candidates:
            if _digest_tasks(recorded) == digest:
                return commit
    return candidates[0][0] if candidates else ""


def _by_precedence(revisions: Sequence[StackRevision]) -> list[StackRevision]:
    """A deployment that has failed, or is under way, counts only for what the last good one did not have."""
    last_good = max((revision.number for revision in revisions if revision.result.is_good), default=0)
    return sorted(
        revisions,
        key=lambda revision: (revision.number != last_good, revision.result is Result.REVERTED, -revision.number),
    )


def _image_of(spec: ServiceSpec) -> str:
    task = spec.task_template
    return task.container_spec.image if task.pinned_image is None else task.pinned_image.id


def _digest_tasks(spec: ServiceSpec) -> str:
    return version_digest(ServiceSpec(task_template=spec.task_template))


def list_running(view: View, service: Service) -> list[str]:
    """Returns the commits of its running tasks, or else that of its spec. "" is an unknown one. There is none for a
    service that is not from `shoal deploy`, or whose stack has recorded no commit."""
    labels = service.spec.labels
    if DEPLOYED_BY not in labels or ONE_OFF_LABEL in labels:
        return []
    revisions = history.revisions_of_stack(view, labels.get(STACK_LABEL, ""))
    if not any(revision.commit or revision.other_commits for revision in revisions):
        return []
    tasks = [task for task in view.tasks_of_service(service.id) if task.status.state is TaskState.RUNNING]
    templates = {task.spec_version: task.spec for task in tasks if task.wanted}
    specs = [replace(service.spec, task_template=templates[version]) for version in sorted(templates)] or [service.spec]
    return list(dict.fromkeys(find_commit(history.with_network_names(view, spec), revisions) for spec in specs))


def list_by_service(view: View, stack: str) -> dict[str, list[str]]:
    """Returns `StackHistory.commits`."""
    services = sorted(history.services_of(view, stack), key=lambda service: service.spec.name)
    lasting = [service for service in services if not service.spec.mode.is_job or SCHEDULE in service.spec.labels]
    return {service.spec.name: commits for service in lasting if (commits := list_running(view, service))}


def of_found(found: StackRevision, earlier: Sequence[StackRevision]) -> dict[str, str]:
    """Returns `other_commits` for a state that other commands have made, so that a rollback to it keeps the commits."""
    return {spec.name: commit for spec in found.services if (commit := find_commit(spec, earlier))}


def of_new(
    revision: StackRevision,
    earlier: Sequence[StackRevision],
    present: Sequence[ServiceSpec],
    operation: ops.BeginRevision,
) -> dict[str, str]:
    """Returns `StackRevision.other_commits`. Only a file and a rollback change the commit of a service."""
    commits = {spec.name: find_commit(spec, earlier) for spec in present}
    if operation.rollback_to:
        returning = {spec.name for spec in operation.services}
        tasks = {spec.name: (_image_of(spec), _digest_tasks(spec)) for spec in present}
        for target in (stored for stored in earlier if stored.number == operation.rollback_to):
            for spec in target.services:  # a job keeps its version
                if spec.name in returning or tasks.get(spec.name) == (_image_of(spec), _digest_tasks(spec)):
                    commits[spec.name] = target.commit_of(spec.name)
    elif not operation.origin.changed_values and operation.data is not None:
        commits |= {service.spec.name: operation.commit for service in operation.data.services}
    names = sorted(commits.keys() & {spec.name for spec in revision.services})
    return {name: commits[name] for name in names if commits[name] != operation.commit}


def with_commits_of(kept: StackRevision, repeated: StackRevision) -> StackRevision:
    """For a deployment that has changed nothing. It shows that the services have its commit, which replaces a mixed,
    unknown or uncommitted state."""
    commits = {kept.commit_of(spec.name) for spec in kept.services}
    is_settled = len(commits) == 1 and all(commit and not commit.endswith("+") for commit in commits)
    if is_settled or not repeated.commit or repeated.rollback_to or repeated.origin.changed_values:
        return kept
    learned = repeated.origin
    origin = replace(
        kept.origin, subject=learned.subject, commit_time=learned.commit_time, committed_files=learned.committed_files
    )
    return replace(kept, commit=repeated.commit, other_commits=repeated.other_commits, origin=origin)
