"""Which tasks a node restarts in place while no manager responds. Pure.

The node cannot know whether the managers are gone, or have replaced the task elsewhere. So it restarts only what could
as well have kept running.
"""

from collections.abc import Mapping
from typing import Final

from api.types.labels import DEPLOYED_BY, PREFER, SCHEDULE, STANDBY, VOLUMES
from api.types.lease import is_exclusive
from api.types.mountsharing import holds_data, is_local_volume, place_of, written_data
from api.types.objects import LocalRestart, Task, TaskState, TaskStatus
from api.types.swarm import RESTART_DELAY_NS, RestartPolicy
from api.types.volumelocations import LOCATION_LABEL

KEPT: Final = 10
ERROR_CHARACTERS_MAX: Final = 300
"""A status goes into the Raft log, so its size is limited."""


def is_eligible(task: Task, labels: Mapping[str, str]) -> bool:
    """`labels`: those of the task, or the present ones of its service."""
    if DEPLOYED_BY not in labels:  # plain services keep Swarm's meaning
        return False
    if task.job_iteration is not None or SCHEDULE in labels:  # another node may have done the run's work
        return False
    # For these, another writer may have taken over.
    return not (is_exclusive(labels) or STANDBY in labels or _may_write_to_shared_storage(task, labels))


def _may_write_to_shared_storage(task: Task, labels: Mapping[str, str]) -> bool:
    """A directory may be a network file system. That is harmless only if no other node gets the task's slot."""
    stays = not task.slot or (labels.get(VOLUMES) != PREFER and (VOLUMES in labels or LOCATION_LABEL in labels))
    for mount in written_data(task.spec.container_spec.mounts):
        if mount.type == "volume" and not is_local_volume(mount):
            return True
        if not stays and place_of(mount).startswith("/") and holds_data(place_of(mount)):
            return True
    return False


def find_delay_ns(task: Task, ended: TaskStatus) -> int | None:
    """Returns the restart delay, or None if the restart policy wants no restart.

    Args:
        ended: the status that the task would have without a restart.
    """
    policy = task.spec.restart_policy or RestartPolicy()
    if policy.condition == "none" or (policy.condition == "on-failure" and ended.state is TaskState.COMPLETE):
        return None
    if policy.max_attempts and _count_attempts(ended, policy.window or 0) >= policy.max_attempts:
        return None
    return RESTART_DELAY_NS if policy.delay is None else policy.delay


def _count_attempts(ended: TaskStatus, window_ns: int) -> int:
    """A restart whose record was dropped counts for as long as the next kept one does."""
    expired = [past.number for past in ended.restarts if window_ns and ended.timestamp - past.ended_at >= window_ns]
    return _count_restarts(ended) - max(expired, default=0)


def _count_restarts(status: TaskStatus) -> int:
    return status.restarts[-1].number if status.restarts else 0


def last_start_of(status: TaskStatus) -> int:
    """When the present run of the task's container began, or the last one; 0 if it has never run."""
    return max(status.restarts[-1].started_at, status.restarts[-1].ended_at) if status.restarts else status.ran_at


def add_restart(ended: TaskStatus, now: int) -> list[LocalRestart]:
    """Returns the task's restarts with one after this end. The first one always stays, because it decides an update."""
    restart = LocalRestart(
        number=_count_restarts(ended) + 1,
        ended_at=ended.timestamp,
        after_ns=ended.timestamp - ended.ran_at,
        started_at=now,
        exit_code=ended.exit_code,
        err=ended.err[:ERROR_CHARACTERS_MAX],
    )
    first, *later = [*ended.restarts, restart]
    return [first, *later[1 - KEPT :]]
