"""Everything about this node's volumes that also works outside a swarm."""

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from api.errors import Internal, ShoalError, Upstream
from api.types.container import TASK_ID_LABEL
from api.types.mountsharing import bound_device
from api.types.volumepeers import FILE, Query, QueryResult, Snapshot, VolumeInfo
from worker.engine.files import pathcalls
from worker.engine.volumes.pruning import is_plain_directory
from worker.volumes import directories, filesystems
from worker.volumes.backups import Backups
from worker.volumes.copies import TEMPORARY, Copies
from worker.volumes.local import LocalVolumes, container_name, empty_directories
from worker.volumes.restores import Restores

log = logging.getLogger(__name__)

SIZES_S = 5.0
"""Volumes that are not measured by then are listed without a size."""


async def _describe_path(path: str, real: str, size: int) -> VolumeInfo:
    is_file = await pathcalls.run(path, Path(real).is_file)
    return VolumeInfo(name=path, driver=FILE if is_file else "bind", path=real, size=size)


async def _measure_paths(real_paths: Mapping[str, str]) -> dict[str, int]:
    """The allocated bytes of those that are measured within `SIZES_S`."""
    sizes = {}
    with suppress(TimeoutError):
        async with asyncio.timeout(SIZES_S):
            for path, real in real_paths.items():
                sizes[path] = await filesystems.used_bytes(Path(real))
    return sizes


class NodeVolumes:
    def __init__(
        self, local: LocalVolumes, cache: Path, has_image: Callable[[str], bool] = lambda image: False
    ) -> None:
        """`cache`: a directory for restic."""
        self._has_image = has_image
        self.local = local
        self.copies = Copies(local.store)
        self.backups = Backups(local, self.copies, cache)
        self.restores = Restores(local, self.copies, cache)

    async def clean_up(self, *, in_swarm: bool) -> None:
        """Remove what a crash has left, and outside a swarm give up all copies."""
        for copy_id in self.copies.ids():
            if copy_id.startswith(TEMPORARY) or not in_swarm:
                await self.retire_unused_copy(copy_id)

    async def retire_unused_copy(self, copy_id: str) -> None:
        try:
            async with self.copies.locks.of(copy_id):
                await self.copies.retire_unused(copy_id)
        except (ShoalError, OSError) as error:
            log.warning("failed to remove an unused copy of a volume copy=%s error=%s", copy_id, error)

    async def answer(self, query: Query) -> QueryResult:
        try:
            if query.backup is not None:
                report = await self.backups.run(query.backup)
                if report.error:
                    raise Upstream(report.error)
                snapshot = Snapshot(
                    id=report.snapshot, name=query.backup.name, time=report.taken_at, volumes=query.backup.volumes
                )
                return QueryResult(snapshots=[snapshot], freeze_ns=report.freeze_ns, notice=report.notice)
            if query.remove:
                await self.local.remove(query.remove)
                return QueryResult()
            if query.images:
                return QueryResult(images=[image for image in query.images if self._has_image(image)])
            if query.paths:
                filled = await directories.with_data(query.paths)
                sizes = await _measure_paths(filled) if query.sizes else {}
                described = [await _describe_path(path, real, sizes.get(path, 0)) for path, real in filled.items()]
                return QueryResult(volumes=described)
            if query.subdirectories:
                return QueryResult(volumes=await self._filled_subdirectories(query.subdirectories))
            if query.repository is None:
                return QueryResult(volumes=await self._list_volumes(sizes=query.sizes))
            if query.restore is not None and query.restore.directory:
                return QueryResult(set_aside=await self.restores.restore_directory(query.repository, query.restore))
            if query.restore is not None:
                return QueryResult(set_aside=await self.restores.restore(query.repository, query.restore))
            return QueryResult(snapshots=await self.restores.snapshots(query.repository))
        except OSError as error:
            raise Internal(f"failed to access the volumes: {error}") from error

    async def _filled_subdirectories(self, names: Sequence[str]) -> list[VolumeInfo]:
        filled = []
        for name in names:
            volume, _, path = name.partition("/")
            record = self.local.store.find(volume)
            if record is None or not is_plain_directory(record):
                continue
            if await asyncio.to_thread(directories.has_files_at, self.local.store.data(volume), path):
                filled.append(VolumeInfo(name=name))
        return filled

    async def _list_volumes(self, *, sizes: bool) -> list[VolumeInfo]:
        records, measured = self.local.store.all(), {}
        with suppress(TimeoutError):
            async with asyncio.timeout(SIZES_S):
                if sizes:
                    for record in sorted(records, key=lambda record: record.anonymous):
                        measured[record.name] = await self.local.size(record)
        data = {record.name: self.local.store.data(record.name) for record in records if is_plain_directory(record)}
        empty = await asyncio.to_thread(empty_directories, data)
        writers: dict[str | None, list[str]] = {}
        task_mounts: dict[str | None, dict[str, str]] = {}
        for user in await self.local.list_users([record.name for record in records if record.holders]):
            for mount in user.mounts:
                if TASK_ID_LABEL in user.labels:
                    task_mounts.setdefault(mount.name, {})[user.labels[TASK_ID_LABEL]] = mount.destination
                elif mount.rw:
                    writers.setdefault(mount.name, []).append(container_name(user))
        return [
            VolumeInfo(
                name=record.name,
                labels=record.all_labels,
                size=measured.get(record.name, -1),
                driver=record.driver,
                empty=record.name in empty,
                containers=len(record.holders),
                writers=writers.get(record.name, []),
                task_mounts=task_mounts.get(record.name, {}) if record.anonymous else {},
                path=bound_device(record.options) if record.driver == "local" else "",
            )
            for record in records
        ]
