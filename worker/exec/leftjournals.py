"""Saves the rows that a task has left in the journal of a SQLite database, if only the database's file is mounted."""

import asyncio
import logging
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Protocol

from api.errors import ShoalError
from api.rules.volumes.datamounts import is_data
from api.types.container import ContainerInspect, ContainerSummary
from api.types.labels import DEPLOYED_BY
from api.types.objects import Task
from base.clock import parse_time
from worker.engine.files import pathcalls
from worker.volumes import journals

log = logging.getLogger(__name__)


class Containers(Protocol):
    async def inspect(self, ref: str) -> ContainerInspect: ...

    async def list(self, *, all: bool = False, filters: Mapping[str, Sequence[str]]) -> Sequence[ContainerSummary]: ...


async def apply(containers: Containers, task: Task, container_id: str) -> None:
    """For a container that has exited, before its successor may start. After a failure, it keeps the journal."""
    mounts = task.spec.container_spec.mounts
    targets = {mount.target for mount in mounts if mount.type == "bind" and is_data(mount)}
    if DEPLOYED_BY not in task.labels or not targets:
        return
    try:
        container = await containers.inspect(container_id)
        layer = (container.graph_driver.data or {}).get("UpperDir")
        for mount in container.mounts:
            if layer and mount.destination in targets and await pathcalls.run(mount.source, Path(mount.source).is_file):
                await _apply_unless_in_use(containers, container, Path(layer), mount.source, mount.destination)
    except (ShoalError, OSError) as error:
        log.error("failed to apply the journal of a mounted file container=%s error=%s", container_id[:12], error)


async def _apply_unless_in_use(
    containers: Containers, ended: ContainerInspect, layer: Path, source: str, destination: str
) -> None:
    """A running container has a journal of its own for the file."""
    running = await containers.list(filters={})
    if not any(mount.source == source and mount.rw for container in running for mount in container.mounts):
        file = await asyncio.to_thread(Path(source).resolve)
        await journals.apply_leftovers(file, layer, destination, parse_time(ended.state.finished_at))
