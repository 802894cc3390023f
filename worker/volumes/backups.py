"""Backups on this node, with or without a swarm.

A backup first makes a local copy, and freezes the containers only while the last changes are copied. restic then reads
that copy for as long as it needs.
"""

import asyncio
import hashlib
import logging
import math
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unavailable, Upstream
from api.types.volumeidentity import origin_of_directory, origin_of_volume
from api.types.volumeorders import BackupOrder, ServeOrder, VolumeReport
from api.types.volumepeers import Mode, Snapshot
from base.clock import NS
from base.ids import swarm_id
from base.locks import KeyedLocks
from base.supervise import run_alongside
from base.text import human_size
from worker.engine.files import pathcalls
from worker.engine.volumes.options import check_name
from worker.volumes import headroom, journals, secretfiles, selection
from worker.volumes.copies import Copies
from worker.volumes.filesystems import has_reflinks
from worker.volumes.knowndirectories import KnownDirectories
from worker.volumes.local import LocalVolumes
from worker.volumes.programs import Stalled
from worker.volumes.replica import Replica
from worker.volumes.repositories import KnownRepositories
from worker.volumes.restic import Damaged, Locked, Restic
from worker.volumes.restores import download
from worker.volumes.source import Source

log = logging.getLogger(__name__)


COMMAND_S = 3600.0
AT_ONCE = 2
EXTRA_PASSES = 2
"""Live passes that may show that a default backup fits into its freeze after all."""
_COPY = "the local copy"


async def _do_nothing(*_: object) -> None:
    pass


class FreezeTimedOut(Unavailable):
    """The containers were frozen for the whole limit, in vain."""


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
            if order.check or order.share:
                return await self._check_repository(order, restic, observer)
            order, left_out = await selection.select(order, self._local)
            report = VolumeReport(id=order.id, done=True)
            if order.volumes or order.binds or order.paths or not left_out:
                report, failed = await self._back_up_with_fallback(order, restic, observer)
                left_out |= failed
            lacking = {name: reason for name, reason in left_out.items() if reason}
            return replace(report, left_out=sorted(left_out), lacking=lacking)

    async def _back_up_with_fallback(
        self, order: BackupOrder, restic: Restic, observer: Observer
    ) -> tuple[VolumeReport, dict[str, str]]:
        """A huge or faulty path must not cost a database its backup. Also returns why each path was left out."""
        try:
            return await self._back_up(order, restic, observer), {}
        except FreezeTimedOut, Stalled:  # another attempt would freeze the service again, probably in vain
            raise
        except Conflict, Upstream:  # of a container, the command or the repository. The retry has all data
            raise
        except ShoalError as error:
            if not order.paths or not (order.volumes or order.binds):
                raise
            reasons = {name: f"with {path}, the backup failed: {error.message}" for name, path in order.paths.items()}
        return await self._back_up(replace(order, paths={}), restic, observer), reasons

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
        await restic.check(order.share)
        if order.check:
            async with self._copies.temporary_directory(f"restore-{swarm_id()}") as directory:
                try:
                    await download(restic, order.check, None, directory)
                except Damaged:
                    with suppress(ShoalError):
                        await restic.mark_as_damaged([order.check])
                    raise
        log.info("backup checked name=%s snapshot=%s", order.name, order.check)
        return VolumeReport(id=order.id, done=True)

    async def _back_up(self, order: BackupOrder, restic: Restic, observer: Observer) -> VolumeReport:
        self._local.store.require_identities(order.identities)
        missing = [name for name in order.volumes if self._local.store.find(name) is None]
        if missing:
            raise NotFound(f"volume {', '.join(missing)} does not exist on node {socket.gethostname()}")
        order = replace(order, binds=order.binds | order.paths)
        if not order.volumes and not order.binds:
            raise NotFound(f"{order.name} has no data to back up")
        binds = await self._resolve_binds(order)
        source = Source(self._local, binds, order.container_id)
        repository_id = await restic.find(expected=self._known.was_used_before(order))
        self._known.check(order, repository_id)  # before anything is frozen
        # The same path each time, so that plain restic groups the snapshots.
        async with self._copies.temporary_directory(
            f"backup-{hashlib.sha256(order.name.encode()).hexdigest()[:16]}"
        ) as directory:
            copying = self._copy_for_backup(order, source, directory, observer)
            contents, freeze_ns, notices = await _spare_disks(order, copying, [(directory, _COPY)])
            await observer.await_turn()
            async with self._repositories.of(order.repository.location):
                repository_id = repository_id or await restic.find(expected=False) or await restic.create()
                snapshot = await _upload(order, restic, directory, contents)
        for path in binds.values():
            with suppress(OSError):  # then a restore asks the user
                await pathcalls.run(str(path), partial(KnownDirectories(self._cache).remember, path, contents.time))
        await self._known.remember(order.repository.location, repository_id)
        error, keep = "", order.keep
        if order.is_default and order.repository_id and not order.repository_exists:
            keep = {}  # the first snapshot displaces none. The next backup applies the retention to any others
        if keep and not contents.files:
            keep = {}
            if not order.is_default:  # many services never write to a volume that their image declares
                notices.append("the snapshot has no files, so no older one was removed")
        try:
            async with self._repositories.of(order.repository.location):
                await restic.forget(contents, keep, await _find_repack_limit(order))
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
            shares_disk=await _shares_disk(order, [source.tree_path(name) for name in contents.volumes]),
        )

    async def _copy_for_backup(
        self, order: BackupOrder, source: Source, directory: Path, observer: Observer
    ) -> tuple[Snapshot, int, list[str]]:
        """Returns a description of the copy, the length of the freeze in ns, and notices about it."""
        serve = ServeOrder(
            id=order.id, peer="", volumes=order.volumes, max_freeze_ns=order.max_freeze_ns, identities=order.identities
        )
        replica = Replica(directory, order.id, lambda: source.connect(serve), self._local.store.owner)
        if await asyncio.to_thread(has_reflinks, directory):
            device = directory.stat().st_dev
            trees = {name: source.tree_path(name) for name in order.volumes}
            replica.originals = {name: tree for name, tree in trees.items() if tree.stat().st_dev == device}
        observer.copying(replica)
        sizes = {volume.name: volume.size for volume in await replica.describe()}
        if order.has_strict_limits:
            copied = sum(size for name, size in sizes.items() if name not in replica.originals)
            await headroom.require(directory, _COPY, copied)
        await replica.converge(durable=False)
        if order.has_strict_limits:
            # A backup that is ended leaves its files in the repository. Only a first one is known to need the size.
            for disk, what in await _find_repository_disk(order):
                await headroom.require(disk, what, 0 if order.repository_exists else sum(sizes.values()))
            await _require_short_freeze(order, source, replica)
        if order.command:
            await self._run_command(order)
            await replica.run_pass(Mode.LIVE)  # what the command wrote is not copied during the freeze
        taken_at = time.time_ns()
        files = await _find_single_files(order, source)
        freeze_ns = await self._freeze_and_copy(order, source, replica, files)
        notices = _collect_notices(replica) + await _remove_secrets(order, replica)
        # A host directory has no record, so only its node and path tell it from another one.
        sources = [f"{volume.name} {volume.created_ns}" for volume in replica.volumes]
        sources += [f"{socket.gethostname()} {path}" for path in order.binds.values()]
        # restic selects by the tags that a snapshot has, so only this keeps a label's retention from default ones.
        sources += ["default"] if order.is_default else []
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
            single_files=sorted(files),
            is_default=order.is_default,
            is_extra=order.is_extra,
        )
        return snapshot, freeze_ns, notices

    async def _freeze_and_copy(
        self, order: BackupOrder, source: Source, replica: Replica, files: Mapping[str, Path]
    ) -> int:
        """Returns the length of the freeze in ns. `files`: the single files among the data."""
        if not files:
            return await _run_frozen_pass(order, replica)
        async with self._copies.temporary_directory(f"backup-{swarm_id()}") as scratch:
            source.while_frozen = partial(journals.collect, self._local, files, scratch / "journals")
            freeze_ns = await _run_frozen_pass(order, replica)
            if await journals.apply(files, scratch / "journals", replica.directory):
                await replica.digests()
        return freeze_ns

    async def _resolve_binds(self, order: BackupOrder) -> dict[str, Path]:
        directories = {}
        for name, path in order.binds.items():
            check_name(name)
            directories[name] = await pathcalls.run(path, Path(path).resolve)
            if not await pathcalls.run(path, partial(_can_be_copied, directories[name])):
                raise NotFound(f"the bind mount's source {path} is no directory or file on node {socket.gethostname()}")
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


def _can_be_copied(path: Path) -> bool:
    return path.is_dir() or path.is_file()


async def _find_single_files(order: BackupOrder, source: Source) -> dict[str, Path]:
    trees = {name: source.tree_path(name) for name in order.binds}
    return {name: tree for name, tree in trees.items() if await pathcalls.run(str(tree), tree.is_file)}


async def _remove_secrets(order: BackupOrder, replica: Replica) -> list[str]:
    """From the local copy. Returns a notice for each, because a restore will lack them."""
    found = await secretfiles.find(replica.directory, order.secrets)
    if not found:
        return []
    for path in found:
        (replica.directory / path).unlink()
    await replica.digests()
    shown = [
        f"{path!r} of {order.binds.get(name, name)}" for name, _, path in (one.partition("/") for one in found[:3])
    ]
    more = f" and {len(found) - len(shown)} more" if len(found) > len(shown) else ""
    return [f"it lacks {', '.join(shown)}{more}, with the site's key or credentials. Keep those outside your data"]


async def _shares_disk(order: BackupOrder, trees: Sequence[Path]) -> bool:
    for repository, _ in await _find_repository_disk(order):
        devices = [(await pathcalls.run(str(path), path.stat)).st_dev for path in (repository, *trees)]
        return devices[0] in devices[1:]
    return False


async def _spare_disks[T](order: BackupOrder, work: Coroutine[Any, Any, T], disks: Sequence[tuple[Path, str]]) -> T:
    return await (headroom.guard(work, disks) if order.has_strict_limits else work)


async def _upload(order: BackupOrder, restic: Restic, directory: Path, contents: Snapshot) -> str:
    """Returns the snapshot's ID."""
    local = await _find_repository_disk(order)
    try:
        # restic's cache and its temporary files are on the disk of the copy.
        snapshot = await _spare_disks(order, restic.back_up(directory, contents), [(directory, _COPY), *local])
    except (Unavailable, Upstream) as failure:  # also if the disk was full before the guard's next look
        # Without `keep`, nothing may be removed: the user keeps all, or a check has failed.
        may_prune = order.has_strict_limits and order.keep and not order.is_damaged
        if may_prune and local and not isinstance(failure, (Damaged, Locked)):
            try:  # the files of the aborted upload would keep the disk at its limit
                await restic.remove_unused_files()
            except ShoalError as error:
                log.warning("failed to remove the files of an aborted backup error=%s", error.message)
        raise
    return await restic.mark_if_damaged(snapshot) if order.is_damaged else snapshot


async def _find_repack_limit(order: BackupOrder) -> int | None:
    """A prune copies before it deletes. `headroom.guard` would end it on a tight disk, where it is needed most."""
    if not order.is_default:
        return None
    for disk, _ in await _find_repository_disk(order):
        if math.isfinite(spare := await headroom.measure(disk)):
            return int(max(spare, 0))
    return None


async def _run_frozen_pass(order: BackupOrder, replica: Replica) -> int:
    """Returns the length of the freeze in ns."""
    began = time.monotonic()
    try:
        return (await replica.run_pass(Mode.FROZEN)).freeze_ns
    except ShoalError as error:
        if time.monotonic() - began < order.max_freeze_ns / NS:
            raise
        kind = FreezeTimedOut if order.is_default else type(error)
        raise kind(error.message + _name_largest_changes(replica)) from None


def _name_largest_changes(replica: Replica) -> str:
    """The end of an error. A file is read whole after any write, so these are the usual cause of a long freeze."""
    files = ", ".join(f"{path[:200]!r} ({human_size(size)})" for size, path in replica.largest_changes)
    return f". The largest changed files are {files}" if files else ""


async def _find_repository_disk(order: BackupOrder) -> list[tuple[Path, str]]:
    """As for `headroom.guard`; empty unless the repository is a directory. Its data may be on a disk of its own."""
    location = order.repository.location
    if not location.startswith("/"):
        return []
    data = Path(location, "data")
    return [(data if await pathcalls.run(location, data.is_dir) else Path(location), f"the repository {location}")]


async def _require_short_freeze(order: BackupOrder, source: Source, replica: Replica) -> None:
    """A live pass does the work of the frozen one. If that takes too long, a freeze would stop the service for the
    whole limit every night, and give no snapshot."""
    limit_s = order.max_freeze_ns / NS
    allowed_s = limit_s / 2 if order.freeze_timed_out else limit_s  # the estimate has been too low before
    for _ in range(EXTRA_PASSES):
        if source.last_pass_s > allowed_s and not replica.found_few_changes:
            await replica.run_pass(Mode.LIVE)
    if source.last_pass_s > allowed_s and await source.would_freeze(order.volumes):
        share = "after a timeout is above half" if order.freeze_timed_out else "is above"
        raise Unavailable(
            f"copying the last changes takes {source.last_pass_s:.1f} s, which {share} the freeze limit of "
            f"{limit_s:g} s (label shoal.volumes.max-freeze), so the service was not frozen"
            f"{_name_largest_changes(replica)}"
        )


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
