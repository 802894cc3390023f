"""The states of `UpdateStatus`, and the update config that applies in each. Pure."""

from typing import Final

import msgspec

from api.types.objects import Service, Task, UpdateStatus
from api.types.swarm import MONITOR_NS, UpdateConfig
from base.clock import NS

UPDATING: Final = "updating"
PAUSED: Final = "paused"
COMPLETED: Final = "completed"
ROLLING_BACK: Final = "rollback_started"
ROLLBACK_PAUSED: Final = "rollback_paused"
ROLLED_BACK: Final = "rollback_completed"
IN_PROGRESS: Final = "update in progress"

PROOF_MIN_NS: Final = NS
PROOF_MAX_NS: Final = 60 * NS
EARLY_MAX_NS: Final = 60 * NS
UNDER_WAY: Final = frozenset({UPDATING, ROLLING_BACK})
PAUSES: Final = frozenset({PAUSED, ROLLBACK_PAUSED})
OVER: Final = frozenset({COMPLETED, ROLLED_BACK})
_BACK: Final = frozenset({ROLLING_BACK, ROLLBACK_PAUSED, ROLLED_BACK})


def is_under_way(service: Service) -> bool:
    """Whether an update or a rollback is neither over nor paused."""
    return service.update_status is not None and service.update_status.state in UNDER_WAY


def without_wait(status: UpdateStatus) -> UpdateStatus:
    return msgspec.structs.replace(status, message=IN_PROGRESS, wait=None)


def has_turned_back(service: Service, since: int) -> bool:
    """Whether a rollback of the service has begun at or after that time."""
    status = service.update_status
    return status is not None and status.state in _BACK and status.started_at >= since


def active_update_config(service: Service) -> UpdateConfig:
    """The rules of the update, or of the rollback once there is one."""
    back = service.update_status is not None and service.update_status.state in _BACK
    config = service.spec.rollback_config if back else service.spec.update_config
    config = config or UpdateConfig(parallelism=1)
    return config if config.monitor else msgspec.structs.replace(config, monitor=MONITOR_NS)


def starts_first(service: Service) -> bool:
    """Whether a new task runs before the stop of its predecessor."""
    return active_update_config(service).order == "start-first"


def proof_ns(service: Service) -> int:
    """With `start-first`, the time that a new task must have run before the old task stops: for as long as a failure
    counts against the update, but not for hours."""
    return max(PROOF_MIN_NS, min(active_update_config(service).monitor, PROOF_MAX_NS))


def extra_watch_ns(service: Service, task: Task) -> int:
    """Returns how much longer than `Monitor` an update watches the task. An early health check only brings traffic
    forward, so the period counts from the regular check. A check that runs once an hour must not hold an update for so
    long, and a rollback returns to a version that is known to work."""
    if service.update_status is None or service.update_status.state != UPDATING:
        return 0
    return min(task.status.early_ns, EARLY_MAX_NS)


def has_ended_while_watched(service: Service, ended: Task) -> bool:
    """Whether a task's end speaks against an update: it came before the task ran, or while it was monitored."""
    status = ended.status
    watched_ns = active_update_config(service).monitor + extra_watch_ns(service, ended)
    ran_ns = status.restarts[0].after_ns if status.restarts else status.timestamp - status.ran_at
    return not status.ran_at or ran_ns <= watched_ns
