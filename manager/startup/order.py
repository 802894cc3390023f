"""Holds a task back for the services in its label `shoal.after`. Pure.

| dependency | a new version waits | any other task waits |
|---|---|---|
| a job | until it has completed | not at all |
| from `depends_on` | until the dependency's new version runs | in the first minute without a serving task |
| named by hand | until a task serves | until a task serves |

The minute keeps the order after a power loss. A longer wait would turn the fault of a cache into that of the site.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from api.rules.wording.taskerrors import WAITING_FOR_SERVICE
from api.rules.wording.waits import cause_of_task
from api.types import waits
from api.types.labels import AFTER, STACK_LABEL
from api.types.objects import Hold, Meta, Node, Service, Task, TaskState
from api.types.waits import WaitCause
from base.clock import NS
from manager.cron import runs
from manager.cron import schedule as cron
from manager.labels.dependson import Dependency, is_from_depends_on, parse_dependencies
from manager.spec import updatestatus
from manager.startup.serving import find_awaited_nodes, find_outage_start, is_serving
from manager.startup.versions import digest_of, has_runs, has_version_served, is_from_compose, is_recorded_as_started
from manager.store.view import View
from manager.updates import canary

FIRST_MINUTE_NS: Final = 60 * NS

IsConfirmed = Callable[[str], bool]
"""Whether a node, by its ID, has told this leader which of its tasks still run."""


class Wait(NamedTuple):
    """Why a task may not start yet."""

    reason: str
    hold: Hold = Hold.SERVICE
    ends_unannounced: bool = False
    """It may end without a change in the store."""
    cause: WaitCause | None = None


def find_wait(view: View, task: Task, now: int, is_confirmed: IsConfirmed = lambda node_id: True) -> Wait | None:
    """Returns None if the task may start."""
    for dependency in parse_dependencies(task.labels):
        service = _find_dependency(view, task.labels, dependency.name)
        if dependency.completed or (service is not None and service.spec.mode.is_job):
            wait = _wait_for_job(view, task, dependency, service)
        elif is_from_depends_on(task.labels, dependency):
            if service is None or service.stopped_at:
                continue
            wait = _wait_while_it_helps(view, task, service, now, is_confirmed)
        else:
            wait = _wait_without_limit(view, task, dependency, service, is_confirmed)
        if wait is not None:
            return wait
    return None


def find_wait_of_next_task(view: View, service: Service, now: int) -> Wait | None:
    """Returns why a task that is created now would be held back; None if it would not. The orchestrator stops no
    task for such a successor."""
    if AFTER not in service.spec.labels or not is_from_compose(service) or has_runs(service):
        return None
    task = Task(
        id="",
        meta=Meta(created_at=now),
        service_id=service.id,
        service_name=service.spec.name,
        spec=service.spec.task_template,
        labels=service.spec.labels,
    )
    return find_wait(view, task, now)


def find_awaited_service(view: View, task: Task) -> Service | None:
    """Returns the service for which the scheduler holds the task back. None if that service in turn waits for the
    task's service, so that these results form no cycle."""
    own = view.get(Service, task.service_id)
    if own is None or not task.wanted or task.status.hold is not Hold.SERVICE:
        return None
    for dependency in parse_dependencies(own.spec.labels):
        service = _find_dependency(view, own.spec.labels, dependency.name)
        if service is not None and cause_of_task(task) == _cause_for(service.spec.name):
            return None if waits_for(view, service, own.id) else service
    return None


def _wait_for_job(view: View, task: Task, dependency: Dependency, job: Service | None) -> Wait | None:
    if job is not None and _has_completed(job, view.tasks_of_service(job.id)):
        return None
    # A later run of a migration is for the next version. The present one keeps serving while that run lasts, and
    # after it has failed, so a replacement for one of its tasks is as safe as the tasks that still run. To hold it
    # back would only take the service down, and for good if the run fails, hangs or is removed.
    if _has_started_before(view, task, job):
        return None
    return _wait_for_missing(dependency) if job is None else _wait_for(view, task, job)


def _wait_without_limit(
    view: View, task: Task, dependency: Dependency, service: Service | None, is_confirmed: IsConfirmed
) -> Wait | None:
    if service is None:
        return _wait_for_missing(dependency)
    tasks = view.tasks_of_service(service.id)
    if _is_available(service, tasks, is_confirmed):
        return None
    return _wait_for(view, task, service, ends_unannounced=any(map(is_serving, tasks)))


def _wait_while_it_helps(view: View, task: Task, service: Service, now: int, is_confirmed: IsConfirmed) -> Wait | None:
    tasks = view.tasks_of_service(service.id)
    is_available = _is_available(service, tasks, is_confirmed)
    if _is_being_deployed(view, service, tasks, now) and not _has_started_before(view, task, service):
        return _wait_for(view, task, service)
    if is_available or _follows_planned_stop(view, task):
        return None
    # A task that is only said to run makes the outage look new, so the task's own age limits the wait too.
    if now - min(find_outage_start(tasks, now), task.meta.created_at) >= FIRST_MINUTE_NS:
        return None
    return _wait_for(view, task, service, ends_unannounced=True)


def _is_being_deployed(view: View, service: Service, tasks: Sequence[Task], now: int) -> bool:
    """Whether the service's present version has yet to run, and nothing but its own start is missing for that."""
    if any(is_serving(task) and canary.has_template(task, service) for task in tasks):
        return False
    if has_runs(service) or _has_completed(service, tasks) or has_version_served(service, tasks, now):
        return False
    if service.update_status is not None and service.update_status.state in updatestatus.PAUSES:
        return False
    return not find_awaited_nodes(tasks, view.by_id(Node))


def _follows_planned_stop(view: View, task: Task) -> bool:
    """Whether the orchestrator has stopped a running task for this one. It did so while the dependency still served, as
    when a drain moves both. To hold the successor back now would cause an outage."""
    if not task.slot:
        return False
    earlier = [other for other in view.tasks_of_slot(task.service_id, task.slot) if other.id != task.id]
    last = max((other for other in earlier if other.node_id), key=lambda other: other.meta.created_at, default=None)
    if last is None or last.desired_state <= TaskState.RUNNING or last.unreachable or not last.status.ran_at:
        return False
    return not last.was_stopped and last.status.state in (TaskState.RUNNING, TaskState.SHUTDOWN)


def _wait_for(view: View, task: Task, service: Service, *, ends_unannounced: bool = False) -> Wait:
    reason = f"{WAITING_FOR_SERVICE}{service.spec.name}"
    if service.stopped_at:
        reason += ", which is stopped"
    elif waits_for(view, service, task.service_id):
        reason += f", which waits for {task.service_name}"
    return Wait(reason, ends_unannounced=ends_unannounced, cause=_cause_for(service.spec.name))


def _wait_for_missing(dependency: Dependency) -> Wait:
    reason = f"{WAITING_FOR_SERVICE}{dependency.name}, which does not exist"
    return Wait(reason, Hold.NONE, cause=_cause_for(dependency.name))


def _cause_for(name: str) -> WaitCause:
    return WaitCause(code=waits.SERVICE, awaited=name)


def _has_started_before(view: View, task: Task, dependency: Service | None) -> bool:
    """Whether a task of the same version has already been let start."""
    service = view.get(Service, task.service_id)
    if service is None:
        return False
    if is_recorded_as_started(service, task.spec):
        return True
    started = [other for other in view.tasks_of_service(service.id) if _was_assigned(other)]
    # Jobs that run together keep their order each time. Only a schedule goes on regardless of a migration.
    is_independent = service.schedule is not None and (dependency is None or dependency.schedule is None)
    if has_runs(service) and not is_independent:
        started = [other for other in started if runs.belongs_to_current_run(other, service)]
    templates = {other.spec_version: other.spec for other in started}
    return digest_of(task.spec) in map(digest_of, templates.values())


def _was_assigned(task: Task) -> bool:
    """A task that has ended may have been given up while it waited."""
    state = task.status.state
    return bool(task.status.ran_at) or state is TaskState.COMPLETE or TaskState.ASSIGNED <= state <= TaskState.RUNNING


def _find_dependency(view: View, labels: Mapping[str, str], name: str) -> Service | None:
    return view.service_named(f"{labels.get(STACK_LABEL, '')}_{name}") or view.service_named(name)


def waits_for(view: View, service: Service, service_id: str) -> bool:
    """Whether the labels lead from `service` to the other one, in any number of steps."""
    seen, todo = {service.id}, [service]
    while todo:
        labels = todo.pop().spec.labels
        for dependency in parse_dependencies(labels):
            if (other := _find_dependency(view, labels, dependency.name)) is not None and other.id not in seen:
                seen.add(other.id)
                todo.append(other)
    return service_id in seen


def _is_available(service: Service, tasks: Sequence[Task], is_confirmed: IsConfirmed) -> bool:
    """One serving task is enough. After a power loss the store has the states from before it, so a task counts only
    once its node has confirmed it."""
    if any(is_serving(task) and is_confirmed(task.node_id) for task in tasks):
        return True
    return _has_completed(service, tasks)


def _has_completed(service: Service, tasks: Sequence[Task]) -> bool:
    """Whether each slot has a task that has completed and is not started again. Also true without any slot."""
    mode = service.spec.mode
    if has_runs(service):
        tasks = [task for task in tasks if runs.belongs_to_current_run(task, service)]
    slots: dict[int | str, list[Task]] = {}
    for task in sorted(tasks, key=lambda task: task.meta.created_at):
        if task.desired_state < TaskState.REMOVE:
            slots.setdefault(task.slot or task.node_id, []).append(task)
    ready = {key for key, slot in slots.items() if _is_done(slot[-1], service)}
    if mode.on_each_node:  # a node that is down or drained does not count, but a task that was given up does
        needed = {key for key, slot in slots.items() if slot[-1].wanted or _is_failed_job_task(slot[-1], service)}
        return bool(ready) and needed <= ready
    if mode.replicated_job is not None:
        return len(ready) >= (mode.replicated_job.total_completions or 0)
    if service.schedule is not None and service.schedule.run is not None:
        return len(ready) >= service.schedule.run.tasks
    replicas = mode.replicated.replicas if mode.replicated is not None else None
    return len(ready) >= (1 if replicas is None else replicas)


def _is_done(task: Task, service: Service) -> bool:
    """A task of an earlier spec does not count: the new version of a migration is about to run."""
    if task.status.state is not TaskState.COMPLETE:
        return False
    if has_runs(service):
        return True
    current = canary.has_template(task, service) or canary.has_template(task, canary.as_promoted(service))
    return current and (cron.runs_end(service.spec) or task.has_completed)


def _is_failed_job_task(task: Task, service: Service) -> bool:
    return service.spec.mode.is_job and task.status.state in (TaskState.FAILED, TaskState.REJECTED)
