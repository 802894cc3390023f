"""Backups on this node, with or without a swarm.

A backup first makes a local copy, and freezes the containers only while the last changes are copied. restic then reads
that copy for as long as it needs.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import NamedTuple

from api.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unavailable
from api.types.volumeidentity import origin_of_directory, origin_of_volume
from api.types.volumeorders import BackupOrder, ServeOrder, VolumeReport
from api.types.volumepeers import Mode, Snapshot
from base.ids import swarm_id
from base.locks import KeyedLocks
from base.supervise import run_alongside
from worker.engine.files import pathcalls
from worker.engine.volumes.options import check_name
from worker.volumes.copies import Copies
from worker.volumes.filesystems import has_reflinks
from worker.volumes.local import LocalVolumes
from worker.volumes.replica import Replica
from worker.volumes.repositories import KnownRepositories
from worker.volumes.restic import Locked, Restic
from worker.volumes.restores import download
from worker.volumes.source import Source

log = logging.getLogger(__name__)

COMMAND_S = 3600.0
AT_ONCE = 2


async def _do_nothing(*_: object) -> None:
    pass


class Observer(NamedTuple):
    copying: Callable[[Replica], None] = lambda _: None
    await_turn: Callable[[], Awaitable[None]] = _do_nothing
    """Returns when no other backup of the swarm uses the repository."""
    waiting: Callable[[str], Awaitable[None]] = _do_nothing
    """Gets the description of a lock, and an empty text when that has gone."""
    turn: asyncio.Event | None = None
    """Set while the repository is reserved for this run."""


class Backups:
    def __init__(self, local: LocalVolumes, copies: Copies, cache: Path) -> None:
        self._local = local
        self._copies = copies
        self._cache = cache
        self._known = KnownRepositories(cache / "repositories.json")
        self._slots = asyncio.Semaphore(AT_ONCE)
        self._repositories = KeyedLocks()

    async def run(self, order: BackupOrder, observer: Observer | None = None) -> VolumeReport:
        """Raises the reason if no usable snapshot was made. The report has an error if only the retention failed."""
        observer = observer or Observer()
        restic = Restic(order.repository, self._cache, observer.waiting)
        async with self._hold_slot(observer.turn or asyncio.Event()):
            return await (self._check_repository if order.check else self._back_up)(order, restic, observer)

    @asynccontextmanager
    async def _hold_slot(self, turn: asyncio.Event) -> AsyncIterator[None]:
        """A run that got its turn before this daemon restarted needs no slot: those that have one may wait for it."""
        held = asyncio.Event()

        async def hold() -> None:
            async with self._slots:
                held.set()
                await asyncio.Event().wait()

        async with run_alongside(hold()):
            async with run_alongside(held.wait()) as first, run_alongside(turn.wait()) as second:
                await asyncio.wait((first, second), return_when=asyncio.FIRST_COMPLETED)
            yield

    async def _check_repository(self, order: BackupOrder, restic: Restic, observer: Observer) -> VolumeReport:
        await observer.await_turn()
        self._known.check(order, await restic.find())
        await restic.check()
        async with self._copies.temporary_directory(f"restore-{swarm_id()}") as directory:
            await download(restic, order.check, None, directory)
        log.info("backup checked name=%s snapshot=%s", order.name, order.check)
        return VolumeReport(id=order.id, done=True)

    async def _back_up(self, order: BackupOrder, restic: Restic, observer: Observer) -> VolumeReport:
        self._local.store.require_identities(order.identities)
        missing = [name for name in order.volumes if self._local.store.find(name) is None]
        if missing or not (order.volumes or order.binds):
            raise NotFound(f"volume {', '.join(missing)} does not exist on node {socket.gethostname()}")
        source = Source(self._local, await self._bind_directories(order), order.container_id)
        repository_id = await restic.find(expected=self._known.was_used_before(order))
        self._known.check(order, repository_id)  # before anything is frozen
        # The same path each time, so that plain restic groups the snapshots.
        async with self._copies.temporary_directory(
            f"backup-{hashlib.sha256(order.name.encode()).hexdigest()[:16]}"
        ) as directory:
            replica, contents, freeze_ns = await self._copy_for_backup(order, source, directory, observer)
            await observer.await_turn()
            async with self._repositories.of(order.repository.location):
                repository_id = repository_id or await restic.find(expected=False) or await restic.create()
                snapshot = await restic.back_up(directory, contents)
        await self._known.remember(order.repository.location, repository_id)
        notices, error, keep = _collect_notices(replica), "", order.keep
        if keep and not contents.files:
            notices, keep = [*notices, "the snapshot has no files, so no older one was removed"], {}
        try:
            async with self._repositories.of(order.repository.location):
                await restic.forget(order.name, order.owner, contents.data, keep)
        except Locked as lock:
            notices.append(f"old snapshots are removed with a later backup: {lock.message}")
        except ShoalError as failure:
            error = f"snapshot {snapshot} was made, but old ones were not removed: {failure.message}"
        log.info("backup finished name=%s snapshot=%s", order.name, snapshot)
        return VolumeReport(
            id=order.id,
            done=True,
            error=error,
            notice="; ".join(notices),
            snapshot=snapshot,
            repository_id=repository_id,
            origins=contents.origins,
            taken_at=contents.time,
            freeze_ns=freeze_ns,
        )

    async def _copy_for_backup(
        self, order: BackupOrder, source: Source, directory: Path, observer: Observer
    ) -> tuple[Replica, Snapshot, int]:
        """The copy, a description of it, and the length of the freeze in ns."""
        serve = ServeOrder(
            id=order.id, peer="", volumes=order.volumes, max_freeze_ns=order.max_freeze_ns, identities=order.identities
        )
        replica = Replica(directory, order.id, lambda: source.connect(serve), self._local.store.owner)
        if await asyncio.to_thread(has_reflinks, directory):
            device = directory.stat().st_dev
            trees = {name: source.tree_path(name) for name in order.volumes}
            replica.originals = {name: tree for name, tree in trees.items() if tree.stat().st_dev == device}
        observer.copying(replica)
        await replica.describe()
        await replica.converge(durable=False)
        if order.command:
            await self._run_command(order)
            await replica.run_pass(Mode.LIVE)  # what the command wrote is not copied during the freeze
        taken_at = time.time_ns()
        freeze_ns = (await replica.run_pass(Mode.FROZEN)).freeze_ns
        # A host directory has no record, so only its node and path tell it from another one.
        sources = [f"{volume.name} {volume.created_ns}" for volume in replica.volumes]
        sources += [f"{socket.gethostname()} {path}" for path in order.binds.values()]
        snapshot = Snapshot(
            id="",
            name=order.name,
            time=taken_at,
            volumes=sorted(replica.summaries),
            owner=order.owner,
            node=socket.gethostname(),
            data=hashlib.sha256("\0".join(sorted(sources)).encode()).hexdigest()[:16],
            files=sum(summary.files for summary in replica.summaries.values()),
            size=sum(summary.size for summary in replica.summaries.values()),
            digests={name: summary.digest for name, summary in replica.summaries.items()},
            origins=_collect_origins(order, replica),
        )
        return replica, snapshot, freeze_ns

    async def _bind_directories(self, order: BackupOrder) -> dict[str, Path]:
        directories = {}
        for name, path in order.binds.items():
            check_name(name)
            directories[name] = await pathcalls.run(path, Path(path).resolve)
            if not await pathcalls.run(path, directories[name].is_dir):
                raise NotFound(f"the bind mount's source {path} is not a directory on node {socket.gethostname()}")
            if self._local.store.root.resolve().is_relative_to(directories[name]):
                raise InvalidArgument(f"the bind mount's source {path} contains Shoal's data root")
        return directories

    async def _run_command(self, order: BackupOrder) -> None:
        if not order.container_id:
            raise Conflict("no task is running in which the backup command could run")
        try:
            async with asyncio.timeout(COMMAND_S):
                await self._local.run_command(order.container_id, order.command)
        except TimeoutError:
            raise Unavailable(f"the backup command did not finish in {COMMAND_S:g} s") from None


def _collect_origins(order: BackupOrder, replica: Replica) -> dict[str, str]:
    origins = {}
    for volume in replica.volumes:
        expected = order.identities.get(volume.name)
        # A user may have removed the restored volume since, and a task has created another one.
        is_expected = expected is not None and expected.created_ns == volume.created_ns
        restored = order.origins.get(volume.name, "") if is_expected else ""
        origins[volume.name] = restored or origin_of_volume(volume.created_ns)
    return origins | {name: origin_of_directory(path) for name, path in order.binds.items()}


def _collect_notices(replica: Replica) -> list[str]:
    notices = [f"{replica.repaired}, and was repaired"] if replica.repaired else []
    links = [f"{name}/{path}" for name, summary in replica.summaries.items() for path in summary.binary_links]
    if links:
        notices.append(f"the target of the link {links[0]!r} is not UTF-8, which older releases of restic change")
    return notices
