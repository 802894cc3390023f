"""The order in which the kernel kills processes when the host runs out of memory. Pure.

The kernel adds a process's score to its share of the memory, in thousandths, and kills the highest. Without scores it
kills the largest process, which is usually the database. Plain containers have the score 0.
"""

from typing import Final

from api.types.mountsharing import is_persistent, is_system_path
from api.types.swarm import TaskSpec

BUILD_STEP: Final = 1000
COPY_PROGRAM: Final = 1000
"""restic, rsync and the checksum programs. A backup or a copy that fails is repeated."""
UNRESERVED_TASK: Final = 600
RESERVED_TASK: Final = 300
"""Above that of data, because a task that leaks soon exceeds what it has reserved."""
WEB_APPLICATION_WITH_DATA: Final = 250
"""Its volume usually has uploads, and each of its workers is smaller than the database."""
TASK_WITH_DATA: Final = 0
RESERVED_SHARE_MAX: Final = 900

HOST_OUT_OF_MEMORY: Final = "out of memory on the host"
"""The error of a container that was killed although it had not reached a limit of its own."""


def oom_score_of(spec: TaskSpec, host_bytes: int = 0, *, has_route: bool = False) -> int:
    """`host_bytes`: the memory of the task's node, if it is known."""
    if spec.container_spec.oom_score_adj:
        return spec.container_spec.oom_score_adj
    reservations = spec.resources.reservations if spec.resources is not None else None
    reserved_bytes = reservations.memory_bytes if reservations is not None else 0
    for mount in spec.container_spec.mounts:
        if is_persistent(mount) and not mount.read_only and not is_system_path(mount.source):
            # What it has reserved does not count against it, or a database with most of the memory would still be
            # killed before each small process of a leak. It must not become unkillable, in case it leaks itself.
            share = 1000 * reserved_bytes // host_bytes if host_bytes else 0
            return (WEB_APPLICATION_WITH_DATA if has_route else TASK_WITH_DATA) - min(share, RESERVED_SHARE_MAX)
    return RESERVED_TASK if reserved_bytes else UNRESERVED_TASK
