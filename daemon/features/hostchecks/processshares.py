"""Keeps the replicas of one service from taking all process IDs of the containers.

Each task has a default limit, but enough replicas with the same fault would exhaust the host together. So their
cgroups' limits follow `limits.replica_pids_limits`. Those add up to the service's share, so the kernel enforces it
between two passes.
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from typing import Final

from api.types.labels import SERVICE_ID_LABEL
from daemon.engine import Engine
from worker.engine.containers.model import ContainerRecord
from worker.engine.reserve import limits, usage
from worker.engine.reserve.limits import Capacity
from worker.engine.runtime.cgroups import find_groups

PASS_S: Final = 2.0
"""How often the free process IDs of a service are divided again, while it has too many replicas for the default."""


async def share_process_ids(engine: Engine) -> None:
    """Runs until cancelled. It returns at once on a host without a reserve."""
    capacity = engine.reserve.containers
    if capacity is None:
        return
    has_changed = asyncio.Event()

    async def watch_tasks() -> None:
        filters = {"type": ["container"], "event": ["start", "die"], "label": [SERVICE_ID_LABEL]}
        with contextlib.closing(engine.events.subscribe(filters=filters)) as events:
            events.is_internal = True  # programs take the count of listeners for that of clients
            async for _ in events:
                has_changed.set()

    def set_limits(services: Sequence[Sequence[ContainerRecord]]) -> None:
        for replicas in services:
            _set_limits(capacity, replicas, engine.runtime.cgroup)

    async with asyncio.TaskGroup() as group:
        group.create_task(watch_tasks(), name="process shares/events")
        # An earlier daemon may have lowered the limits of any service.
        lowered = set(_find_replicas(engine, capacity))
        while True:
            has_changed.clear()
            services = _find_replicas(engine, capacity)
            crowded = {name for name, replicas in services.items() if limits.must_share_pids(capacity, len(replicas))}
            if due := [services[service_id] for service_id in crowded | (lowered & services.keys())]:
                await asyncio.to_thread(set_limits, due)
            lowered = crowded
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PASS_S if crowded else None):
                    await has_changed.wait()


def _find_replicas(engine: Engine, capacity: Capacity) -> dict[str, list[ContainerRecord]]:
    """Returns the running tasks by service ID. A limit that the user has set stays as it is."""
    default = limits.task_pids_limit(capacity)
    services: dict[str, list[ContainerRecord]] = {}
    for record in engine.containers.running_records():
        if record.is_task and record.host_config.pids_limit == default:
            services.setdefault((record.config.labels or {}).get(SERVICE_ID_LABEL, record.id), []).append(record)
    return services


def _set_limits(capacity: Capacity, replicas: Sequence[ContainerRecord], cgroup_of: Callable[[int], str]) -> None:
    """Blocks."""
    cgroups = [find_groups(cgroup) for record in replicas if (cgroup := cgroup_of(record.pid))]
    counts = [usage.cgroup_pids(groups) for groups in cgroups]
    new_limits = limits.replica_pids_limits(capacity, [count.used for count in counts])
    for groups, count, limit in zip(cgroups, counts, new_limits, strict=True):
        # A cgroup without a limit is not the container's own, or has been removed.
        if count.limit not in (0, limit):
            with contextlib.suppress(OSError):  # the task has just ended
                (groups.directory("pids") / "pids.max").write_text(str(limit))
