"""The stored state of a scheduled service: which times are handled, and the current run. Pure.

Each run has its own `ForceUpdate` number, which tells its tasks from those of earlier runs. So `docker service update
--force` starts a run, and no other update starts or ends one. The orchestrator creates the tasks of the current run
and records its end.
"""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from api.types.labels import STACK_LABEL
from api.types.labelstate import ScheduledRun, ScheduleStatus
from api.types.objects import Node, Service, Task, TaskState
from api.types.swarm import ReplicatedService, ServiceSpec
from base.clock import NS
from manager.cron import schedule as cron
from manager.cron.jobiteration import next_iteration
from manager.spec.specequal import specs_equal
from manager.store.view import View

LATE_NS: Final = 60 * NS
"""A time that no leader has handled for this long counts as missed."""
CLOCK_CORRECTION_NS: Final = 3 * 3600 * NS
"""A clock that goes back by more than this was wrong before: the schedule starts over. Otherwise no time repeats."""
SMALL_STEP_NS: Final = 120 * NS
"""After a step back by at most this, a schedule waits until the clock has caught up."""


def has_runs(service: Service) -> bool:
    """False also for a service that swarm-cronjob's labels only restart: that is a rolling update."""
    return service.schedule is not None and cron.runs_end(service.spec)


def belongs_to_current_run(task: Task, service: Service) -> bool:
    """Whether the task is part of the current run."""
    if service.job is not None:
        return task.job_iteration == service.job.iteration
    return task.spec.force_update == service.spec.task_template.force_update


def with_force_update(spec: ServiceSpec, number: int) -> ServiceSpec:
    return replace(spec, task_template=replace(spec.task_template, force_update=number))


def with_run_number(service: Service, spec: ServiceSpec) -> ServiceSpec:
    """A user's spec with a `ForceUpdate` that only grows. A client that leaves the field out starts no run."""
    requested, current = spec.task_template.force_update, service.spec.task_template.force_update
    if service.schedule is None or requested >= current:
        return spec
    return with_force_update(spec, current + 1 if requested else current)


def _replica_count_of(spec: ServiceSpec) -> int:
    return spec.mode.replicated.replicas or 0 if spec.mode.replicated is not None else 0


def _new_run(view: View, tasks: int, now: int, scheduled_at: int = 0) -> ScheduledRun:
    """A global run is for the nodes present at its start, whatever the leaders' clocks say."""
    started_at = max([now, *(node.meta.created_at for node in view.all(Node))])
    return ScheduledRun(scheduled_at=scheduled_at, started_at=started_at, tasks=tasks)


# --- changes by users -------------------------------------------------------------------------------------------------


def initial_status(view: View, service: Service, now: int) -> ScheduleStatus | None:
    """For a new service. One that is no job runs at once, unless it has no replicas."""
    spec = service.spec
    if cron.schedule_or_none(spec.labels) is None:
        return None
    at_once = cron.runs_end(spec) and (spec.mode.global_ is not None or _replica_count_of(spec) > 0)
    # A rehearsal or a replaced swarm has the site's secrets, so it runs no schedule, and no first run of one.
    run = _new_run(view, _replica_count_of(spec), now) if at_once and view.is_site else None
    return ScheduleStatus(handled_until=now, missed=(0, now), declared_replicas=_replica_count_of(spec), run=run)


def with_state(service: Service, tasks: Sequence[Task], *, handled_until: int) -> Service:
    """The service with the state that its labels need, if it has got or lost them without `status_after_update`."""
    if service.schedule is not None and not cron.is_labelled(service.spec.labels):
        return replace(service, schedule=None)
    if service.schedule is not None or cron.schedule_or_none(service.spec.labels) is None:
        return service
    status = ScheduleStatus(handled_until=handled_until, run=_infer_run(service, tasks))
    return replace(service, schedule=status)


def _infer_run(service: Service, tasks: Sequence[Task]) -> ScheduledRun | None:
    """The run of a service that had no record of one."""
    if service.job is not None:
        return ScheduledRun(started_at=service.job.started_at) if service.job.started_at else None
    if not cron.runs_end(service.spec) or (service.spec.mode.global_ is None and not _replica_count_of(service.spec)):
        return None
    own = [task for task in tasks if belongs_to_current_run(task, service) and task.desired_state < TaskState.REMOVE]
    over = own and not any(map(_is_live, own))
    return ScheduledRun(
        started_at=min((task.meta.created_at for task in own), default=service.meta.updated_at),
        tasks=_replica_count_of(service.spec),
        finished_at=max(1, *(task.status.timestamp for task in own)) if over else 0,
    )


def status_after_update(view: View, before: Service, after: Service, now: int) -> ScheduleStatus | None:
    """The state of `after`, which is `before` with a new spec."""
    table, old = cron.schedule_or_none(after.spec.labels), cron.schedule_or_none(before.spec.labels)
    if table is None:
        return None
    replicas = _replica_count_of(after.spec)
    status = before.schedule or ScheduleStatus(declared_replicas=replicas)
    if old is None or (old.times, old.zone) != (table.times, table.zone):
        status = replace(status, handled_until=now, missed=(0, now), queued=0)
    forced = after.spec.task_template.force_update != before.spec.task_template.force_update
    if forced and table.delay:  # swarm-cronjob has started the run that is due
        status = replace(status, handled_until=max(now, status.handled_until))
    if not cron.runs_end(after.spec):
        return replace(status, run=None)
    if forced:
        return replace(status, run=_new_run(view, replicas or _run_size(table, after.spec), now))
    if not has_runs(before):
        return replace(status, run=_infer_run(after, view.tasks_of_service(after.id)))
    return (
        status
        if replicas == _replica_count_of(before.spec)
        else _resize_run(view, status, before.spec, after.spec, now)
    )


def _resize_run(
    view: View, status: ScheduleStatus, before: ServiceSpec, after: ServiceSpec, now: int
) -> ScheduleStatus:
    """`docker service scale` changes the size of the current run. `docker stack deploy`, which resets the replica count
    to that of its file, does not."""
    replicas = _replica_count_of(after)
    if before.labels != after.labels or not specs_equal(before.task_template, after.task_template):
        return replace(status, declared_replicas=replicas)
    if STACK_LABEL in after.labels and replicas == status.declared_replicas:
        return status
    run = status.run
    if run is None:
        return replace(status, run=_new_run(view, replicas, now))
    return replace(status, run=replace(run, tasks=replicas, finished_at=0 if replicas > run.tasks else run.finished_at))


# --- scheduled changes ------------------------------------------------------------------------------------------------


def advance_schedule(
    view: View, service: Service, table: cron.CronSchedule, now: int, *, delegated: bool = False
) -> Service:
    """The service after the time that is due has started a run, or was queued or skipped.

    Args:
        delegated: swarm-cronjob itself starts the runs.
    """
    status = service.schedule
    assert status is not None, "the service has its state"
    if _was_ahead(status, now):
        status = replace(status, handled_until=now, missed=None)
    run = status.run
    running = run is not None and not run.finished_at
    if not has_runs(service):
        running = any(map(_is_live, view.tasks_of_service(service.id)))
    due = table.latest(now - table.delay)
    if due > status.handled_until:
        missed = table.missed == "skip" and now - due > LATE_NS
        site = view.site_backup()
        missed = missed or (site is not None and due < site.taken_over_at <= now)  # another swarm may have run it
        overlapped = table.overlap == "skip" and run is not None and due < run.finished_at <= now
        before = status.handled_until
        if delegated:
            status = replace(status, handled_until=due)
        elif missed or overlapped:
            status = replace(status, handled_until=due, skipped_at=due)
        elif not (running and table.overlap == "skip"):  # else the run's end, which may be reported late, decides
            status = replace(status, handled_until=due, queued=due)
        if status.handled_until == due and table.next(before) < due:
            status = replace(status, missed=(before, due))
    if status.queued and (not running or table.overlap == "replace"):
        return _start_run(view, replace(service, schedule=status), table, now)
    return service if status == service.schedule else replace(service, schedule=status)


def _was_ahead(status: ScheduleStatus, now: int) -> bool:
    """Whether the schedule continues at a time before the last one that it has handled. It does if the clock has
    returned to times that it had jumped over. Otherwise those times have had their runs, which must not repeat."""
    if status.handled_until <= now + SMALL_STEP_NS:
        return False
    if status.missed is not None and status.missed[0] <= now < status.missed[1]:
        return True
    return status.handled_until > now + CLOCK_CORRECTION_NS


def _start_run(view: View, service: Service, table: cron.CronSchedule, now: int) -> Service:
    status, size = service.schedule, _run_size(table, service.spec)
    assert status is not None
    spec = with_force_update(service.spec, service.spec.task_template.force_update + 1)
    # A stack's service keeps the replica count of its file, so that deploying the file again changes nothing.
    in_file = STACK_LABEL in spec.labels and has_runs(service)
    if spec.mode.replicated is not None and not in_file:
        spec = replace(spec, mode=replace(spec.mode, replicated=ReplicatedService(replicas=size)))
    run = _new_run(view, size, now, status.queued) if has_runs(service) else None
    job = next_iteration(view, spec, service, now)
    return replace(service, spec=spec, update_status=None, job=job, schedule=replace(status, queued=0, run=run))


def _run_size(table: cron.CronSchedule, spec: ServiceSpec) -> int:
    """The number of tasks in a run of a replicated service."""
    if spec.mode.replicated is None:
        return 0
    return table.replicas if table.replicas is not None else _replica_count_of(spec) or 1


def _is_live(task: Task) -> bool:
    return not task.status.state.terminal and task.desired_state <= TaskState.RUNNING


def next_run(service: Service, now: int) -> int | None:
    """The next scheduled time, ns; None without a schedule, and for a stopped service."""
    table = None if service.stopped_at else cron.schedule_or_none(service.spec.labels)
    handled = service.schedule.handled_until if service.schedule is not None else service.meta.updated_at
    return table.next(max(now, handled)) if table is not None else None
