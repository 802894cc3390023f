"""Restores on this node, with or without a swarm."""

import asyncio
import socket
import time
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from api.errors import Conflict, Internal, NotFound, Upstream
from api.rules.volumes.volumenames import is_bind_name, old_copy_name
from api.types.volumeidentity import COPY_OF_LABEL, OLD_COPY_LABEL, SNAPSHOT_LABEL
from api.types.volumeorders import Repository
from api.types.volumepeers import RestoreOrder, Snapshot
from base import faultpoint
from base.clock import NS
from base.ids import swarm_id
from base.supervise import to_its_end
from worker.engine.files import pathcalls
from worker.engine.files.root import Root
from worker.engine.files.tree import remove_tree
from worker.engine.volumes.model import VolumeRecord
from worker.engine.volumes.options import check_name
from worker.volumes import directories
from worker.volumes.copies import Copies
from worker.volumes.filesystems import flush, require_space
from worker.volumes.indexes import compute_digest
from worker.volumes.knowndirectories import KnownDirectories
from worker.volumes.local import LocalVolumes
from worker.volumes.restic import REPAIR, Restic
from worker.volumes.watchdog import Watchdog

REPOSITORY_ADVICE = (
    f"If the repository has lost a file, later backups are affected too until you {REPAIR}. If a file's content is "
    'damaged, as with "ciphertext verification failed", later backups share it: back up to a new repository, and keep '
    "the old one"
)


class Restores:
    def __init__(self, local: LocalVolumes, copies: Copies, cache: Path) -> None:
        self._local = local
        self._copies = copies
        self._cache = cache

    async def snapshots(self, repository: Repository) -> list[Snapshot]:
        restic = Restic(repository, self._cache)
        await restic.open()
        return await restic.snapshots()

    async def restore(self, repository: Repository, order: RestoreOrder) -> list[str]:
        """The new volumes appear only when they are complete. Returns the names of volumes that were set aside."""
        restic, store, now = Restic(repository, self._cache), self._local.store, time.time_ns()
        for name in (*order.names, *order.names.values()):
            check_name(name)
        self._copies.require_free_names(order.names.values(), now, is_restore=True)
        replaced = {name: new for name, new in order.names.items() if order.replace and not is_bind_name(name)}
        self._local.find_existing(replaced)
        await self._local.require_unused(replaced)
        await restic.open()
        async with self._copies.temporary_directory(f"restore-{swarm_id()}") as directory:
            await download(restic, order.snapshot, [*order.names], directory, is_replicated=order.is_replicated)
            await flush(directory)
            faultpoint.reach("copy.restored")
            labels = {SNAPSHOT_LABEL: order.snapshot} | ({COPY_OF_LABEL: order.copy_of} if order.copy_of else {})
            for name, new in order.names.items():
                record = VolumeRecord(name=new, labels=labels, created_ns=now, generation=now)
                await to_its_end(store.install(record, directory / name))
        return await to_its_end(replace_volumes(self._local, replaced, now + 1))

    async def restore_directory(self, repository: Repository, order: RestoreOrder) -> list[str]:
        """The directory or file appears only when it is complete, and in the place of files only with `order.replace`,
        which sets them aside. One that has the snapshot's data, or newer data, stays. Returns what was set aside."""
        (name,) = order.names
        check_name(name)
        path, restic = Path(order.directory), Restic(repository, self._cache)
        await restic.open()
        snapshot, known = _find(await restic.snapshots(), order.snapshot), KnownDirectories(self._cache)
        if not order.replace and await directories.with_data([order.directory]):
            is_known = await pathcalls.run(order.directory, partial(known.has_data_of, path, snapshot.time))
            if is_known or await self._is_copy(path, snapshot.digests.get(name, "")):
                return []
        await _require_free(order)
        # Beside the path, so that a rename installs it. The next attempt removes what a crash has left.
        staging = await asyncio.to_thread(directories.prepare_staging, path)
        try:
            await download(restic, order.snapshot, [name], staging / "files")
            await flush(staging)
            await _require_free(order)
            complete = staging / "files" / name
            if name in snapshot.single_files:
                complete = _find_single_file(complete, snapshot)
            await asyncio.to_thread(known.remember, path, snapshot.time, complete)
            return await to_its_end(asyncio.to_thread(directories.install, complete, path, time.time_ns()))
        finally:
            await to_its_end(asyncio.to_thread(remove_tree, staging))

    async def _is_copy(self, path: Path, digest: str) -> bool:
        """Whether a user has copied the snapshot's files there."""
        tree = await pathcalls.run(str(path), path.resolve)
        return await compute_digest(tree, self._cache) == digest


def _find_single_file(directory: Path, snapshot: Snapshot) -> Path:
    entries = list(directory.iterdir())
    if len(entries) != 1 or not entries[0].is_file(follow_symlinks=False):
        raise NotFound(f"snapshot {snapshot.id} lacks the file of {directory.name}")
    return entries[0]


async def _require_free(order: RestoreOrder) -> None:
    if not order.replace and await directories.with_data([order.directory]):
        raise Conflict(
            f"{order.directory} on node {socket.gethostname()} has files, which a restore never replaces, and they "
            f"are not those of snapshot {order.snapshot}. Move the directory aside, and repeat the restore. If they "
            "are newer data, first stop its services with shoal scale SERVICE=0. After the restore, put your directory "
            "in the place of the restored one, and scale them up"
        )


def _find(snapshots: Sequence[Snapshot], snapshot_id: str) -> Snapshot:
    snapshot = next((snapshot for snapshot in snapshots if snapshot.id == snapshot_id), None)
    if snapshot is None:
        raise NotFound(f"the repository has no snapshot {snapshot_id}")
    return snapshot


async def download(
    restic: Restic, snapshot_id: str, names: Sequence[str] | None, directory: Path, *, is_replicated: bool = False
) -> None:
    """Restore volumes, by default all, and compare them with the checksums from the time of the backup."""
    snapshots = await restic.snapshots()
    snapshot = _find(snapshots, snapshot_id)
    previous = describe_previous(snapshots, snapshot, is_replicated=is_replicated)
    names = snapshot.volumes if names is None else names
    require_space(directory, snapshot.size if snapshot.size >= 0 else await restic.size(snapshot_id))
    try:
        await Watchdog(directory).run(restic.restore(snapshot_id, names, directory), stall_s=float("inf"))
    except Upstream as error:
        raise error.reword(
            f"snapshot {snapshot_id} did not restore: {error.message}. If the cause has passed, try again. "
            f"{previous}. {REPOSITORY_ADVICE}"
        ) from None
    for name in names:
        if not Root(directory).has_directory(name):
            raise NotFound(f"snapshot {snapshot_id} has no volume {name}")
        expected = snapshot.digests.get(name)
        if expected and await compute_digest(directory / name, directory.parent) != expected:
            raise Internal(
                f"the files of {name} in snapshot {snapshot_id} differ from those that were backed up. {previous}"
            )


def describe_previous(snapshots: Sequence[Snapshot], failed: Snapshot, *, is_replicated: bool = False) -> str:
    """Name the snapshot to try next. `snapshots`: oldest first.

    It must be of the same volumes, because `--snapshot` also restores other data that only has the same name.
    The members of a replicated service are copies of each other, so a snapshot of any of them will do.
    """
    service = failed.name.rpartition(".")[0]
    for snapshot in reversed(snapshots[: snapshots.index(failed)]):
        is_same = (snapshot.name, snapshot.owner, snapshot.data) == (failed.name, failed.owner, failed.data)
        is_of_member = is_replicated and (snapshot.name.rpartition(".")[0], snapshot.owner) == (service, failed.owner)
        if (is_same or is_of_member) and not snapshot.failed:
            taken = datetime.fromtimestamp(snapshot.time // NS, UTC)
            return f"To restore the one before it, of {taken:%Y-%m-%d %H:%M} UTC, pass --snapshot {snapshot.id}"
    return "These volumes have no earlier snapshot of a successful backup; shoal volume backups lists all others"


async def replace_volumes(local: LocalVolumes, restored: dict[str, str], generation: int) -> list[str]:
    """Give restored volumes their original names. Idempotent. Returns the new names of the volumes that had them."""
    set_aside = []
    for name, new in restored.items():
        existing, source = local.store.find(name), local.store.find(new)
        labels = dict((existing or source or VolumeRecord(name=name)).labels)
        labels.pop(OLD_COPY_LABEL, None)
        labels.pop(COPY_OF_LABEL, None)
        if existing is not None and existing.generation != generation:
            set_aside.append(old_copy_name(name, generation))
            await local.rename(name, set_aside[-1], generation, {OLD_COPY_LABEL: name})
        await local.rename(new, name, generation, labels)
    return set_aside
