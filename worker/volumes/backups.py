"""Backups and restores on this node, with or without a swarm.

A backup first makes a local copy, and freezes the containers only while the last changes are copied. restic then reads
that copy for as long as it needs.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import socket
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from api.errors import Conflict, NotFound, ShoalError, Unavailable
from api.types.volumeorders import BackupOrder, Repository, ServeOrder, VolumeReport
from api.types.volumepeers import Mode, RestoreOrder, Snapshot
from api.wire.volumenames import old_copy_name
from base import faultpoint
from base.ids import swarm_id
from base.supervise import to_its_end
from worker.engine.volumes.model import VolumeRecord
from worker.engine.volumes.options import check_name
from worker.volumes.copies import Copies
from worker.volumes.filesystems import flush, has_reflinks, require_space
from worker.volumes.local import OLD_COPY_LABEL, LocalVolumes
from worker.volumes.replica import Replica
from worker.volumes.restic import Restic
from worker.volumes.source import Source

log = logging.getLogger(__name__)

COMMAND_S = 3600.0
SNAPSHOT_LABEL = "shoal.backup.snapshot"
TEMPORARY = ("backup-", "restore-")
"""The copies of backups and restores. No order names them."""


class Backups:
    def __init__(self, local: LocalVolumes, copies: Copies, cache: Path) -> None:
        self._local = local
        self._copies = copies
        self._cache = cache

    async def back_up(self, order: BackupOrder, copying: Callable[[Replica], None] = lambda _: None) -> VolumeReport:
        """Raises the reason if no snapshot was made. The report has an error if only the retention failed."""
        restic = Restic(order.repository, self._cache)
        missing = [name for name in order.volumes if self._local.store.find(name) is None]
        if missing or not order.volumes:
            raise NotFound(f"volume {', '.join(missing)} does not exist on node {socket.gethostname()}")
        await restic.open(create=True)
        # The same path each time, by which restic finds the snapshot before.
        copy_id = f"backup-{hashlib.sha256(order.name.encode()).hexdigest()[:16]}"
        serve = ServeOrder(id=order.id, peer="", volumes=order.volumes, max_freeze_ns=order.max_freeze_ns)
        async with self._temporary(copy_id) as directory:
            source = Source(self._local)
            replica = Replica(directory, order.id, lambda: source.connect(serve), self._local.store.owner)
            if await asyncio.to_thread(has_reflinks, directory):
                replica.originals = {name: source.tree(name) for name in order.volumes}
            copying(replica)
            await replica.describe()
            await replica.converge(durable=False)
            if order.command:
                await self._run_command(order)
                await replica.run_pass(Mode.LIVE)  # what the command wrote is not copied during the freeze
            taken_at = time.time_ns()
            freeze_ns = (await replica.run_pass(Mode.FROZEN)).freeze_ns
            snapshot = await restic.back_up(directory, order.volumes, order.name, order.owner, taken_at)
        error = ""
        try:
            await restic.forget(order.name, order.owner, order.keep)
        except ShoalError as failure:
            error = f"snapshot {snapshot} was made, but old ones were not removed: {failure.message}"
        log.info("backup finished name=%s snapshot=%s", order.name, snapshot)
        return VolumeReport(
            id=order.id, done=True, error=error, snapshot=snapshot, taken_at=taken_at, freeze_ns=freeze_ns
        )

    async def _run_command(self, order: BackupOrder) -> None:
        if not order.container_id:
            raise Conflict("no task is running in which the backup command could run")
        try:
            async with asyncio.timeout(COMMAND_S):
                await self._local.run_command(order.container_id, order.command)
        except TimeoutError:
            raise Unavailable(f"the backup command did not finish in {COMMAND_S:g} s") from None

    @asynccontextmanager
    async def _temporary(self, copy_id: str) -> AsyncIterator[Path]:
        async with self._copies.locks.of(copy_id):
            try:
                directory = self._copies.side(copy_id)
                directory.mkdir(mode=0o700, parents=True, exist_ok=True)
                yield directory
            finally:
                await to_its_end(self._copies.remove(copy_id))

    async def snapshots(self, repository: Repository) -> list[Snapshot]:
        restic = Restic(repository, self._cache)
        await restic.open()
        return await restic.snapshots()

    async def restore(self, repository: Repository, order: RestoreOrder) -> list[str]:
        """The new volumes appear only when they are complete. Returns the names of volumes that were set aside."""
        restic, store, now = Restic(repository, self._cache), self._local.store, time.time_ns()
        for name in (*order.names, *order.names.values()):
            check_name(name)
        self._copies.require_free_names(order.names.values(), now)
        if order.replace:
            self._local.existing(order.names)
            await self._local.require_unused(order.names)
        await restic.open()
        async with self._temporary(f"restore-{swarm_id()}") as directory:
            require_space(directory, await restic.size(order.snapshot))
            await restic.restore(order.snapshot, list(order.names), directory)
            for name in order.names:
                if (directory / name).is_symlink() or not (directory / name).is_dir():
                    raise NotFound(f"snapshot {order.snapshot} has no volume {name}")
            await flush(directory)
            faultpoint.reach("copy.restored")
            for name, new in order.names.items():
                record = VolumeRecord(name=new, labels={SNAPSHOT_LABEL: order.snapshot}, created_ns=now, generation=now)
                await to_its_end(store.install(record, directory / name))
        return await to_its_end(replace_volumes(self._local, order.names, now + 1)) if order.replace else []


async def replace_volumes(local: LocalVolumes, restored: dict[str, str], generation: int) -> list[str]:
    """Give restored volumes their original names. Idempotent. Returns the new names of the volumes that had them."""
    set_aside = []
    for name, new in restored.items():
        existing, source = local.store.find(name), local.store.find(new)
        labels = (existing or source or VolumeRecord(name=name)).labels
        if existing is not None and existing.generation != generation:
            set_aside.append(old_copy_name(name, generation))
            await local.rename(name, set_aside[-1], generation, {OLD_COPY_LABEL: name})
        await local.rename(new, name, generation, labels)
    return set_aside
