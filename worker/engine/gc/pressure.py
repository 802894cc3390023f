"""Watches the disk of the data root. While it is nearly full, tasks that have ended give their writable layers back.

A task that fills the disk usually fails by that, and would keep the space for as long as it is in its service's
history. It never runs again. Its container stays, with its log and its volumes.
"""

import logging
import shutil
from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from api.errors import NotFound
from api.types.usage import is_tight
from base.clock import Clock
from base.offload import Pool
from worker.engine.containers.engine import Containers
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.states import Status
from worker.engine.files.sizes import tree_bytes
from worker.engine.gc.policy import is_full

log = logging.getLogger(__name__)

LAYER_BYTES_MIN: Final = 10 << 20
"""A smaller layer frees too little, and may explain a crash."""
CLEARED_MAX: Final = 100


class ClearedLayer(NamedTuple):
    at: float
    """On the monotonic clock."""
    record: ContainerRecord
    size: int


class DiskPressure:
    def __init__(self, data_root: Path, containers: Containers, disk: Pool, clock: Clock) -> None:
        self._data_root = data_root
        self._containers = containers
        self._disk = disk
        self._clock = clock
        self._small: set[str] = set()
        """The containers whose layers were measured, and stay."""
        self.used_bytes = 0
        self.tight = False
        self.full = False
        """A new task would fail here."""
        self.cleared: deque[ClearedLayer] = deque(maxlen=CLEARED_MAX)

    async def collect(self) -> None:
        """One round."""
        await self._measure_free_space()
        if not self.tight:
            return
        ended = {record.id: record for record in self._containers.records() if _is_ended_task(record)}
        self._small &= ended.keys()
        for container_id in ended.keys() - self._small:
            with suppress(NotFound, FileNotFoundError):  # it was removed meanwhile
                await self._clear_writable_layer(ended[container_id])
        await self._measure_free_space()

    async def _measure_free_space(self) -> None:
        disk = await self._disk.run(shutil.disk_usage, self._data_root)
        self.used_bytes = disk.used
        self.tight = is_tight(disk.used, disk.used + disk.free)
        self.full = is_full(disk.free, disk.used + disk.free, was_full=self.full)

    async def _clear_writable_layer(self, record: ContainerRecord) -> None:
        size = await self._disk.run(tree_bytes, [self._containers.upper(record.id)])
        if size < LAYER_BYTES_MIN:
            self._small.add(record.id)
        elif await self._containers.clear_layer(record.id):
            self.cleared.append(ClearedLayer(self._clock.monotonic(), record, size))
            log.warning("disk nearly full, removed the files of an ended task task=%s bytes=%d", record.name, size)


def _is_ended_task(record: ContainerRecord) -> bool:
    return record.status is Status.EXITED and record.is_task
