"""Finds out who has the space of a disk that is nearly full."""

import asyncio
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import UNSET

from api.errors import ShoalError
from api.types.image import ImageSummary
from api.types.usage import HostFinding
from daemon.engine import Engine
from daemon.features.hostchecks import fulldisk, shortages
from daemon.features.hostchecks.meter import KILL_MEMORY_S

LOOK_S: Final = 5.0
PAUSE_S: Final = 30.0
PAUSE_FACTOR: Final = 20
"""Measuring reads every directory of every volume. So the pause after it is this many times as long as it took."""


class DiskUsers:
    def __init__(self, engine: Engine, data_root: Path) -> None:
        self._data_root = data_root
        self._engine = engine
        self._uses: list[fulldisk.DiskUse] = []

    def findings(self) -> Iterator[HostFinding]:
        pressure = self._engine.disk_pressure
        cleared: dict[str, float] = {}
        for layer in pressure.cleared:
            if time.monotonic() - layer.at < KILL_MEMORY_S:
                user = shortages.user_of(layer.record)
                cleared[user] = max(cleared.get(user, 0), layer.size)
        return fulldisk.check_disk(self._uses if pressure.tight else [], cleared)

    async def run(self) -> None:
        due = 0.0
        while True:
            await asyncio.sleep(LOOK_S)
            if not self._engine.disk_pressure.tight:
                self._uses = []
            elif (began := time.monotonic()) >= due:
                with suppress(ShoalError, OSError):  # the problem is reported without its users
                    self._uses = await self._measure_disk_usage()
                due = time.monotonic() + max(PAUSE_S, PAUSE_FACTOR * (time.monotonic() - began))

    async def _measure_disk_usage(self) -> list[fulldisk.DiskUse]:
        used_bytes = self._engine.disk_pressure.used_bytes
        usage = await self._engine.usage.of(("container", "volume", "image", "build-cache"))
        layers = {summary.id: summary.size_rw or 0 for summary in usage.containers or ()}
        logs = self._engine.containers.log_files()
        log_sizes = await asyncio.to_thread(_log_sizes, [path for _, path in logs])
        uses = [
            *(fulldisk.of_layer(record, layers.get(record.id, 0)) for record in self._engine.containers.records()),
            *(fulldisk.of_log(record, path, size) for (record, path), size in zip(logs, log_sizes, strict=True)),
            *(
                fulldisk.of_volume(volume.name, volume.usage_data.size)
                for volume in usage.volumes or ()
                if volume.usage_data is not UNSET
            ),
            *fulldisk.of_images(usage.layers_size, sum(map(_own_bytes_if_unused, usage.images or ()))),
            fulldisk.of_build_cache(usage.builder_size),
        ]
        return [
            *uses,
            fulldisk.of_other_files(used_bytes, uses, await asyncio.to_thread(_find_mount_point, self._data_root)),
        ]


def _log_sizes(logs: Sequence[Path]) -> list[int]:
    """Each with its rotated parts."""
    return [sum(part.stat().st_size for part in log.parent.glob(f"{log.name}*")) for log in logs]


def _own_bytes_if_unused(image: ImageSummary) -> int:
    return 0 if image.containers else image.size - max(image.shared_size, 0)


def _find_mount_point(directory: Path) -> Path:
    real = directory.resolve()
    return next(path for path in (real, *real.parents) if path.is_mount())
