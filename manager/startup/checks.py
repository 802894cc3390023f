"""When failed health checks end a task that has not been healthy yet. Pure.

The scheduler stores the answer in the task, and its node applies it (`worker.exec.slowstart`).
"""

from api.rules.labels import httplabels
from api.types.mountsharing import has_writable_data
from api.types.objects import Service, Task, TaskState
from api.types.readiness import StartChecks
from api.types.swarm import ServiceSpec
from manager.spec import updatestatus
from manager.startup import versions
from manager.startup.listening import is_held_until_listening
from manager.store.view import View


def choose_start_checks(view: View, service: Service, task: Task) -> StartChecks:
    if not versions.is_from_compose(service) or versions.has_runs(service):
        return StartChecks.ALWAYS
    # A stop in the middle of a recovery gains nothing, because the successor gets the same node and the same data.
    if has_writable_data(task.spec.container_spec.mounts) and not _can_rollback_help(view, service, task):
        return StartChecks.NEVER
    # A worker never opens a port, so its checks would never count.
    has_listened = service.served.listens if service.served is not None else None
    if has_listened is not None:
        return StartChecks.ONCE_LISTENING if has_listened else StartChecks.ALWAYS
    # Without a version that was healthy, only a declared port tells a server from a worker.
    return StartChecks.ONCE_LISTENING if _declares_port(service.spec) else StartChecks.BY_IMAGE


def awaits_first_port(service: Service, task: Task) -> bool:
    """Whether the task is starting without a port, and may be stopped when that takes too long: it has no data."""
    if task.status.port_check:  # it has passed its health check, or has none
        is_silent = is_held_until_listening(task)
    else:
        is_silent = task.wanted and task.status.state is TaskState.STARTING and task.status.listens is False
    return is_silent and versions.is_from_compose(service) and not has_writable_data(task.spec.container_spec.mounts)


def _declares_port(spec: ServiceSpec) -> bool:
    return httplabels.HOST in spec.labels or bool(spec.endpoint_spec is not None and spec.endpoint_spec.ports)


def _can_rollback_help(view: View, service: Service, task: Task) -> bool:
    """Whether an update brings a new version, and another one served in the task's slot when the update began."""
    status = service.update_status
    if status is None or status.state != updatestatus.UPDATING:
        return False
    digest = versions.digest_of(task.spec)
    for other in view.tasks_of_slot(service.id, task.slot, task.node_id):
        if _has_served_at(other, status.started_at) and versions.digest_of(other.spec) != digest:
            return True
    return False


def _has_served_at(task: Task, time_ns: int) -> bool:
    if not task.status.ran_at or task.unreachable:
        return False
    return task.status.state is TaskState.RUNNING or task.status.timestamp >= time_ns
