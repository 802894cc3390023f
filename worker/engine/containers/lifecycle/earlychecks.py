"""When a starting task gets health checks in addition to the regular ones. Pure.

A task takes no connections until it is healthy, so the wait for a regular check is an outage or a slow rollout. An
early check can only make a task healthy sooner: the regular checks keep their times, and they alone can fail it. An
update watches the task for as long as it would have without the early check (`TaskStatus.early_ns`).
"""

from typing import Final

from api.types.container import HealthConfig
from base.clock import NS
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.newdata import covers_volume

PAUSE_MIN_NS: Final = NS // 10
TIME_MIN_NS: Final = NS
"""An early check is killed when the regular one is due, so it does not begin with less time than this."""


def is_eligible(record: ContainerRecord) -> bool:
    """A plain container serves whatever its health, and its clients expect Docker's timing."""
    # With a tmpfs in place of its image's volume, a database sets up its data at every start (see `newdata`).
    in_memory = {mount.destination for mount in record.mounts if mount.type == "tmpfs"}
    in_memory.update(record.host_config.tmpfs or ())
    starts_empty = any(covers_volume(path, record.config.volumes or ()) for path in in_memory)
    has_check = record.config.healthcheck is not None
    return record.is_task and has_check and not starts_empty


def pause_ns(config: HealthConfig, *, age_ns: int, last_took_ns: int, regular_in_ns: int) -> int | None:
    """The pause before the next early check; None if the regular check is next."""
    pause = max(
        config.start_interval or PAUSE_MIN_NS,  # the user has said how often a start may be checked
        age_ns // 4,  # a slow start needs few checks, and appears at most a quarter longer
        3 * last_took_ns,  # an expensive check leaves three quarters of the time to the program
    )
    return pause if pause + max(TIME_MIN_NS, 2 * last_took_ns) <= regular_in_ns else None
