"""What a node does for each kind of order. Every job can be cancelled, and run again from its start after a crash."""

import asyncio
import logging
import os
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial

from msgspec.structs import replace

from api.errors import Conflict, NotFound, ShoalError
from api.rules.volumes.volumenames import old_copy_name
from api.types.objects import Task
from api.types.peers import PeerAddress
from api.types.volumeidentity import OLD_COPY_LABEL, VolumeIdentity
from api.types.volumeorders import BackupOrder, SetAsideOrder, StandbyOrder, TransferOrder, VolumeReport
from api.types.volumepeers import READ, Mode
from api.types.volumesets import Progress, TransferKind
from base import diskerrors
from base.backoff import backoff_delay
from base.clock import NS
from base.supervise import run_alongside, to_its_end
from worker.engine.containers.dockerpaths import is_dockerd_path
from worker.engine.files import pathcalls
from worker.engine.volumes.model import VolumeRecord
from worker.peers.channel import PeerChannel
from worker.volumes.backups import Backups, FreezeTimedOut, Observer
from worker.volumes.copies import STANDBY, Complete, Copies
from worker.volumes.local import LocalVolumes
from worker.volumes.reconnect import repeat_after_outage
from worker.volumes.replica import Replica
from worker.volumes.restic import Damaged
from worker.volumes.restores import replace_volumes

log = logging.getLogger(__name__)

PROGRESS_S = 2.0
RETRY_S = 1.0
REFRESH_S = 20.0
"""While a move waits for its turn, the copy catches up this often."""
WATCH_S = 5.0
PULL_S = 600.0


def message_of(error: Exception) -> str:
    if isinstance(error, ShoalError):
        return error.message
    if isinstance(error, OSError):
        return (
            f"node {socket.gethostname()}: {diskerrors.describe(error) if diskerrors.is_disk_failure(error) else error}"
        )
    log.error("a volume job failed", exc_info=error)
    return f"internal error; see the log of node {socket.gethostname()}"


class Jobs:
    def __init__(
        self,
        node_id: str,
        local: LocalVolumes,
        copies: Copies,
        backups: Backups,
        peers: PeerChannel,
        report: Callable[[VolumeReport], Awaitable[None]],
        pull: Callable[[Task], Awaitable[object]],
    ) -> None:
        """
        Args:
            report: returns once the leader has stored the report.
            pull: gets a task's image.
        """
        self._node_id = node_id
        self._local = local
        self._copies = copies
        self._backups = backups
        self._peers = peers
        self._report = report
        self._pull = pull
        self._standbys: dict[str, dict[str, Replica]] = {}
        """By copy ID and side. A failover uses their checksums after the standby's job has ended."""

    def _make_replica(self, copy_id: str, side: str, order_id: str, source: PeerAddress) -> Replica:
        directory, owner = self._copies.side_directory(copy_id, side), self._local.store.owner
        return Replica(directory, order_id, lambda: self._peers.connect(source, READ), owner)

    @asynccontextmanager
    async def _report_progress(self, order_id: str, progress: Callable[[], Progress]) -> AsyncIterator[None]:
        async def show() -> None:
            shown = Progress()
            while True:
                await asyncio.sleep(PROGRESS_S)
                if progress() != shown:
                    shown = progress()
                    await self._report(VolumeReport(id=order_id, progress=shown))

        async with run_alongside(show()):
            yield

    # --- moves, failovers and restores ----------------------------------------------------------------------------

    async def transfer(self, order: TransferOrder, finishing: asyncio.Event) -> None:
        copy_id = order.id if order.kind is TransferKind.MOVE else f"{STANDBY}{order.set_id}"
        if order.kind is not TransferKind.MOVE:
            await finishing.wait()
        async with self._copies.locks.of(copy_id):
            try:
                if (
                    order.kind is TransferKind.MOVE
                    and not self._has_begun(order)
                    and not self._copies.complete(copy_id)
                ):
                    await self._copy_volumes(order, finishing)
                await finishing.wait()
                if not self._has_begun(order):
                    await self._check_preconditions(order, copy_id)
            except Exception as error:  # noqa: BLE001 - the leader must hear of every failure
                await self._report(VolumeReport(id=order.id, error=message_of(error)))
                return
            complete = self._copies.complete(copy_id) if order.kind is TransferKind.MOVE else None
            while True:  # some volumes may be installed, so only going on is safe
                try:
                    await self._install_copy(order, copy_id)
                    break
                except Exception as error:  # noqa: BLE001
                    retrying = order.kind is not TransferKind.MOVE  # a move's source still has everything
                    await self._report(VolumeReport(id=order.id, error=message_of(error), retrying=retrying))
                    await asyncio.sleep(WATCH_S)
        identities = {name: identity for name in order.volumes if (identity := self._local.store.identity(name))}
        notice = complete.repaired if complete is not None else ""
        await self._report(VolumeReport(id=order.id, done=True, identities=identities, notice=notice))

    def _has_begun(self, order: TransferOrder) -> bool:
        """Whether an earlier run of this job has installed or renamed a volume."""
        names = [*order.volumes, *(old_copy_name(name, order.generation) for name in order.restored)]
        return any(
            record is not None and record.generation == order.generation
            for record in map(self._local.store.find, names)
        )

    async def _copy_volumes(self, order: TransferOrder, finishing: asyncio.Event) -> None:
        replica = self._make_replica(order.id, "a", order.id, order.source)
        self._copies.require_free_names(order.volumes, order.generation)
        async with self._report_progress(order.id, lambda: replica.progress):
            if not finishing.is_set():
                async with (
                    run_alongside(self._catch_up(order, replica)) as live,
                    run_alongside(finishing.wait()) as due,
                ):
                    await asyncio.wait((live, due), return_when=asyncio.FIRST_COMPLETED)
                    if not due.done():
                        await live
            await repeat_after_outage(replica, partial(replica.run_pass, Mode.FINAL))
        await replica.flush()
        await self._copies.mark_complete(
            order.id, Complete(side="a", volumes=replica.volumes, repaired=replica.repaired)
        )

    async def _catch_up(self, order: TransferOrder, replica: Replica) -> None:
        for path in order.binds:
            if not is_dockerd_path(path) and not await pathcalls.run(path, partial(os.path.lexists, path)):
                raise NotFound(f"node {socket.gethostname()} lacks {path}, which the service mounts")
        await repeat_after_outage(replica, replica.describe)
        for task in order.images:
            with suppress(ShoalError, TimeoutError):  # the task reports what it cannot get
                async with asyncio.timeout(PULL_S):
                    await self._pull(task)
        while True:
            await repeat_after_outage(replica, replica.converge)
            await repeat_after_outage(replica, replica.describe)  # the disk may have filled up meanwhile
            self._copies.require_free_names(order.volumes, order.generation)
            await self._report(VolumeReport(id=order.id, ready=True, progress=replica.progress))
            await asyncio.sleep(REFRESH_S)

    async def _check_preconditions(self, order: TransferOrder, copy_id: str) -> None:
        """Everything that can refuse a transfer, before anything changes."""
        if order.kind is TransferKind.RESTORE:
            if missing := [name for name in order.restored.values() if self._local.store.find(name) is None]:
                raise NotFound(f"the restored volume {missing[0]} does not exist on node {socket.gethostname()}")
            self._local.find_existing(order.restored)
            await self._local.require_unused([*order.restored, *order.restored.values()])
            if order.adopts and not order.restored and not any(map(self._local.store.identity, order.volumes)):
                raise NotFound(f"volume {order.volumes[0]} does not exist on node {socket.gethostname()}")
            if order.adopts or order.source.node_id == self._node_id:
                return
        else:
            complete = self._copies.complete(copy_id)
            side = self._copies.side_directory(copy_id, complete.side if complete is not None else "a")
            if complete is None or not all((side / volume.name).is_dir() for volume in complete.volumes):
                raise NotFound(f"node {socket.gethostname()} has no complete copy of the volumes")
            if complete.digests:
                await self._require_unchanged(order, copy_id, complete)
        self._copies.require_free_names(order.volumes, order.generation)

    async def _require_unchanged(self, order: TransferOrder, copy_id: str, complete: Complete) -> None:
        replica = self._standbys.get(copy_id, {}).get(complete.side)
        replica = replica or self._make_replica(copy_id, complete.side, order.id, order.source)
        if await replica.digests() != complete.digests:
            await self._copies.install(copy_id, complete, complete.taken_at, as_old=True)
            raise Conflict(
                f"the standby copy on node {socket.gethostname()} has changed since it was made. It is kept under "
                "other names, which shoal volume ls lists. Restore a backup, or examine the copy and adopt it"
            )

    async def _install_copy(self, order: TransferOrder, copy_id: str) -> None:
        if order.kind is TransferKind.RESTORE:
            await to_its_end(replace_volumes(self._local, order.restored, order.generation))
        elif (complete := self._copies.complete(copy_id)) is not None:
            await self._copies.install(copy_id, complete, order.generation)

    # --- standby copies -------------------------------------------------------------------------------------------

    async def refresh_standby(self, order: StandbyOrder) -> None:
        assert order.source is not None
        copy_id = f"{STANDBY}{order.set_id}"
        async with self._copies.locks.of(copy_id):
            replicas = {side: self._make_replica(copy_id, side, order.set_id, order.source) for side in "ab"}
            known = set(self._copies.ids())
            self._standbys = {key: replica for key, replica in self._standbys.items() if key in known} | {
                copy_id: replicas
            }
            failures, refreshed = 0, False
            while True:
                try:
                    if (last := self._copies.complete(copy_id)) is not None and not failures:
                        done = VolumeReport(
                            id=order.set_id,
                            done=True,
                            taken_at=last.taken_at,
                            freeze_ns=last.freeze_ns,
                            checked=last.checked,
                            identities={info.name: VolumeIdentity(created_ns=info.created_ns) for info in last.volumes},
                            notice=last.repaired if refreshed else "",
                        )
                        await self._report(done)
                        await asyncio.sleep(_refresh_delay_s(order, last, is_fresh=refreshed))
                    await self._refresh_standby_copy(order, copy_id, replicas)
                    refreshed = True
                    failures = 0
                except Exception as error:  # noqa: BLE001 - the leader must hear of every failure
                    failures += 1
                    if failures > 1:  # one failure is common: a task restarted during the freeze
                        await self._report(VolumeReport(id=order.set_id, error=message_of(error)))
                    # Each attempt may freeze the service, so attempts slow down to the interval.
                    await asyncio.sleep(backoff_delay(failures, RETRY_S, order.interval_ns / NS, factor=4))

    async def _refresh_standby_copy(self, order: StandbyOrder, copy_id: str, replicas: dict[str, Replica]) -> None:
        last = self._copies.complete(copy_id)
        side = "b" if last is not None and last.side == "a" else "a"
        replica = replicas[side]
        async with self._report_progress(order.set_id, lambda: replica.progress):
            await replica.describe()
            await replica.converge()
            taken_at = time.time_ns()
            result = await replica.run_pass(Mode.FROZEN)
            await replica.flush()
        if last is not None and (_has_lost_volume(last, replica) or self._was_emptied(last, replica)):
            await self._copies.install(copy_id, last, last.taken_at, as_old=True)
        complete = Complete(
            side=side,
            volumes=replica.volumes,
            taken_at=taken_at,
            freeze_ns=result.freeze_ns,
            generation=order.generation,
            checked=replica.checked,
            digests={name: summary.digest for name, summary in replica.summaries.items()},
            repaired=replica.repaired,
        )
        replica.repaired = ""
        await self._copies.mark_complete(copy_id, complete)

    def _was_emptied(self, last: Complete, replica: Replica) -> bool:
        """Only one such copy is kept at a time: a queue's directory may be empty every now and then."""
        kept = {record.labels.get(OLD_COPY_LABEL) for record in self._local.store.all() if ".standby-" in record.name}
        now = replica.summaries
        return any(
            name in now and not now[name].files and now[name].digest != digest and name not in kept
            for name, digest in last.digests.items()
        )

    # --- old copies -----------------------------------------------------------------------------------------------

    async def set_aside(self, order: SetAsideOrder) -> None:
        reported = VolumeReport(id=order.id, ready=order.renamed)
        attempts = 0
        while not reported.done:
            attempts += 1
            try:
                report = VolumeReport(
                    id=order.id, ready=True, done=await self._retire_old_copy(order, renamed=reported.ready)
                )
            except Exception as error:  # noqa: BLE001 - the leader must hear of every failure
                # A node that has just come back is still stopping the old task.
                text = message_of(error) if attempts > 30 else ""
                report = VolumeReport(id=order.id, ready=reported.ready, error=text)
            if report != reported:
                await self._report(reported := report)
            await asyncio.sleep(WATCH_S if reported.ready else RETRY_S)

    async def _retire_old_copy(self, order: SetAsideOrder, *, renamed: bool) -> bool:
        """Returns whether nothing is left of the old copy."""
        store = self._local.store
        if order.standby_of:
            async with self._copies.locks.of(f"{STANDBY}{order.standby_of}"):
                await self._copies.remove(f"{STANDBY}{order.standby_of}")
            return True
        names = {name: old_copy_name(name, order.generation) for name in order.volumes}
        if not renamed:
            for name, new in names.items():
                if (record := store.find(name)) is not None and is_old(record, order):
                    await self._local.rename(name, new, order.generation, {OLD_COPY_LABEL: name})
        left = [new for new in names.values() if (record := store.find(new)) and record.generation == order.generation]
        if order.remove:
            for name in left:
                await store.remove(name)
                log.info("old copy of a volume removed volume=%s", name)
        return order.remove or not left

    async def watch_unused(self, set_id: str, names: list[str]) -> None:
        while any(map(self._local.store.find, names)):
            await asyncio.sleep(WATCH_S)
        await self._report(VolumeReport(id=set_id, gone=True))

    # --- backups --------------------------------------------------------------------------------------------------

    async def back_up(self, order: BackupOrder, turn: asyncio.Event) -> None:
        """`turn`: set when the leader lets this run use the repository."""
        replicas: list[Replica] = []

        async def await_turn() -> None:
            if not turn.is_set():
                progress = replicas[0].progress if replicas else Progress()
                await self._report(VolumeReport(id=order.id, ready=True, progress=progress))
                await turn.wait()

        async def show(text: str) -> None:
            progress = replicas[0].progress if replicas else Progress()
            await self._report(VolumeReport(id=order.id, progress=progress, waiting=text))

        try:
            async with self._report_progress(order.id, lambda: replicas[0].progress if replicas else Progress()):
                report = await self._backups.run(order, Observer(replicas.append, await_turn, show, turn))
        except Exception as error:  # noqa: BLE001 - the leader must hear of every failure
            report = VolumeReport(id=order.id, error=message_of(error), damaged=isinstance(error, Damaged))
            report = replace(report, freeze_timed_out=isinstance(error, FreezeTimedOut))
            log.warning("backup failed name=%s error=%s", order.name, report.error)
        await self._report(replace(report, has_copied=bool(replicas)))


def is_old(record: VolumeRecord, order: SetAsideOrder) -> bool:
    """Whether the order means this volume, and not one that has arrived since. Pure."""
    if order.standby_of or record.name not in order.volumes or not record.local or record.options:
        return False
    if record.claim is not None and record.claim.epoch >= order.generation:
        return False  # a later leader made it the current copy, and the managers' state has gone back since
    return record.generation == order.generation if order.exact else record.generation < order.generation


def _refresh_delay_s(order: StandbyOrder, last: Complete, *, is_fresh: bool) -> float:
    """Return how long the last copy is good enough. `is_fresh`: it was made under this order."""
    if last.generation != order.generation or not (last.checked or is_fresh):
        return 0  # a copy of release 0.2.0 may be wrong
    remaining_s = max(order.interval_ns - max(time.time_ns() - last.taken_at, 0), 0) / NS
    copied = {volume.name: volume.created_ns for volume in last.volumes}
    if all(copied.get(name) == identity.created_ns for name, identity in order.identities.items()):
        return remaining_s
    # A failover cannot use this copy. If it was made just now, the source had not yet got its own order.
    return min(remaining_s, REFRESH_S) if is_fresh else 0


def _has_lost_volume(last: Complete, replica: Replica) -> bool:
    """Whether a volume of the last copy was removed on the source, or recreated. The last copy is then kept."""
    now = {volume.name: volume.created_ns for volume in replica.volumes}
    return any(now.get(volume.name) != volume.created_ns for volume in last.volumes)
