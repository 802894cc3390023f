"""Names the tasks that were killed at the end of their stop period, because that cuts their open requests. Pure.

A deployment does not wait for its last old task to stop. So it looks at the last stop in each slot, which may be that
of the update before it.
"""

import signal
from collections.abc import Iterable
from typing import Final

from msgspec import UNSET

from api.rules.labels import httplabels
from api.types.swarm import STOP_GRACE_NS, ServiceSpec
from api.types.swarm_views import TaskView
from base.clock import NS, parse_time

KILLED: Final = 128 + signal.SIGKILL


def takes_requests(spec: ServiceSpec) -> bool:
    """Many workers ignore SIGTERM without any harm, so only a service with a route or a port is reported."""
    has_port = spec.endpoint_spec is not None and bool(spec.endpoint_spec.ports)
    return (has_port or httplabels.HOST in spec.labels) and not spec.mode.is_job


def describe_killed(spec: ServiceSpec, tasks: Iterable[TaskView]) -> str:
    """Returns a row of the summary, or an empty string."""
    container = spec.task_template.container_spec
    period_ns = STOP_GRACE_NS if container.stop_grace_period is None else container.stop_grace_period
    if period_ns <= 0 or container.stop_signal.upper() in ("SIGKILL", "KILL", "9"):
        return ""  # the user has asked for that
    stopped = sorted(
        (task for task in tasks if task.status.state == "shutdown"), key=lambda task: parse_time(task.created_at)
    )
    last_by_slot = {task.slot or task.node_id: task for task in stopped}
    killed = [task for task in last_by_slot.values() if _was_killed(task, period_ns)]
    if not killed:
        return ""
    latest = max(killed, key=lambda task: parse_time(task.status.timestamp))
    subject = (
        f"task {latest.id[:12]} was" if len(killed) == 1 else f"task {latest.id[:12]} and {len(killed) - 1} more were"
    )
    return (
        f"{subject} killed {period_ns / NS:g} s after the stop signal, at {latest.status.timestamp[:19]}Z, which cuts "
        "open requests. Let the program exit on that signal, or raise stop_grace_period"
    )


def _was_killed(task: TaskView, period_ns: int) -> bool:
    """A task with another period than the present one needs no advice any more."""
    if task.spec["ContainerSpec"].get("StopGracePeriod", STOP_GRACE_NS) != period_ns:
        return False
    container = task.status.container_status
    return container is not UNSET and container.exit_code == KILLED
