"""Replaces the isolated tasks of a rehearsal that has taken the site over."""

from msgspec.structs import replace

from api.types.objects import Service, TaskState
from manager.cron import runs
from manager.store.store import Batch
from manager.updates import canary, revisions


def end_isolation(batch: Batch) -> bool:
    """Returns whether services are left for another transaction. A repeated take-over goes on with them."""
    restore = batch.view.site_restore()
    if restore is None or restore.rehearsal or not restore.isolated:
        return False
    left = list(restore.isolated)
    while left and not batch.full:
        service = batch.view.get(Service, left.pop())
        if service is not None and _has_lasting_tasks(batch, service):
            _replace_tasks(batch, service)
    batch.put(replace(restore, isolated=left))
    return bool(left)


def _has_lasting_tasks(batch: Batch, service: Service) -> bool:
    """An update would run a job again."""
    tasks = batch.view.tasks_of_service(service.id)
    has_started = any(TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING for task in tasks)
    return has_started and not service.spec.mode.is_job and not runs.has_runs(service)


def _replace_tasks(batch: Batch, service: Service) -> None:
    spec = runs.with_force_update(service.spec, service.spec.task_template.force_update + 1)
    updated = revisions.apply_update(batch.view, service, spec, batch.now)
    if canary.promoted_spec(service) is None and canary.promoted_spec(updated) is not None:
        updated = revisions.promote_canary(batch.view, updated)  # it is the same version
    batch.put(updated)
