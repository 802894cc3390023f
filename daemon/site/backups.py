"""Backs up the site while this manager leads.

A run is marked in the store before it starts, and its result after it ends. So a new leader repeats an unfinished run,
and the worst that a change of leader leaves behind is one more snapshot.
"""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from api.errors import Conflict, OutOfSequence, ShoalError, Unavailable
from api.rules.wording.logins import without_logins
from api.types.objects import Service
from api.types.site import SiteBackup
from api.types.volumepeers import Snapshot
from base.supervise import run_alongside
from daemon.site import state
from daemon.site.host import HasSecretFile, Host, check_blob
from daemon.site.repository import BLOBS, STATE, TAG, SiteRepository
from manager.manager import Manager
from manager.site import contents, schedule, snapshots
from manager.site.schedule import Changes, RunResult
from manager.site.snapshots import SiteSnapshot
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.volumes.backups import (
    is_turn_of_site,
    list_secret_files,
    snapshots_in_site,
    stored_repository,
    without_snapshots,
)
from worker.volumes.filesystems import require_space
from worker.volumes.jobs import message_of
from worker.volumes.restic import Damaged

log = logging.getLogger(__name__)

LOOK_S: Final = 0.5
COMPARE_S: Final = 3.0
"""The digest reads every spec, so it is not computed at each look."""
REPLACEMENT_S: Final = 300.0
"""How often the leader reads from the repository whether another swarm has taken the site over."""
FETCH_S: Final = 3600.0
"""For a build from another node. Backups of volumes wait for the repository meanwhile."""
ERROR_MAX: Final = 1000


async def run_while_leading(manager: Manager, host: Host) -> None:
    """Returns when there is nothing to do for this manager. A run ends with the leadership."""
    if not _is_responsible(manager):
        return
    async with run_alongside(SiteBackups(manager.store, host, manager.repository_read).run()) as running:
        while _is_responsible(manager) and not running.done():
            await asyncio.sleep(LOOK_S)
        if running.done():
            with suppress(Unavailable, OutOfSequence):  # as at any change of leader
                running.result()


def _is_responsible(manager: Manager) -> bool:
    view = manager.store.view()
    try:
        return manager.raft.status().is_leader and view.site_backup() is not None and view.is_site
    except Unavailable:  # the manager has stopped
        return False


class SiteBackups:
    def __init__(self, store: Store, host: Host, repository_read: asyncio.Event) -> None:
        self._store = store
        self._host = host
        self._repository_read = repository_read

    async def run(self) -> None:
        changes, compare_at, read_at, clock = Changes(), 0.0, 0.0, self._store.clock
        while (backup := self._store.view().site_backup()) is not None and not backup.replaced_by:
            if clock.monotonic() >= read_at:
                await self._look_for_replacement(backup)
                self._repository_read.set()
                read_at = clock.monotonic() + REPLACEMENT_S
                continue
            view, now = self._store.view(), clock.now_ns()
            if clock.monotonic() >= compare_at:
                changes = schedule.record_digest(changes, backup, contents.compute_digest(view), now)
                compare_at = clock.monotonic() + COMPARE_S
            if schedule.is_due(view, backup, changes, now):
                await self.run_once()
                changes = Changes()
            await asyncio.sleep(LOOK_S)

    def _open_repository(self, backup: SiteBackup) -> SiteRepository:
        source = stored_repository(self._store.view(), backup.settings.location, backup.settings.credentials)
        return SiteRepository(source, self._host.cache, self._show_lock)

    async def _update_record(self, change: Callable[[SiteBackup, int], SiteBackup]) -> None:
        """`change` gets the stored record and the time. It is not called if a user has turned the backups off."""

        def record(batch: Batch) -> None:
            stored = batch.view.site_backup()
            if stored is not None and (after := change(stored, batch.now)) != stored:
                batch.put(after)

        await self._store.update(Component.MANAGER, record)

    async def _show_lock(self, lock: str) -> None:
        await self._update_record(lambda stored, _: replace(stored, waiting=lock))

    async def _look_for_replacement(self, backup: SiteBackup) -> None:
        cluster = self._store.view().cluster()
        if cluster is None:
            return
        try:
            listed = await self._open_repository(backup).site_snapshots()
        except (ShoalError, OSError) as error:  # the next backup reports that
            log.info("failed to read the site's repository error=%s", _format_error(error))
            return
        if other := snapshots.find_replacing_swarm(listed, cluster.id, backup.ancestors, backup.term):
            await self._update_record(
                lambda stored, now: schedule.record_run_result(stored, backup, RunResult(replaced_by=other), now)
            )

    async def run_once(self) -> None:
        await self._update_record(lambda stored, now: replace(stored, ready_at=stored.ready_at or now))
        began = self._store.view().site_backup()
        # The run takes its turn at the repository among the backups of volumes.
        while began is not None and not is_turn_of_site(self._store.view(), began):
            await asyncio.sleep(LOOK_S)
            began = self._store.view().site_backup()
        if began is None:
            return
        try:
            result = await self._back_up(began)
        except Exception as error:  # noqa: BLE001 - every failure must end the run, and become a problem
            result = RunResult(error=_format_error(error))
        if result.error:
            log.warning("site backup failed error=%s", result.error)
        await self._update_record(lambda stored, now: schedule.record_run_result(stored, began, result, now))

    async def _back_up(self, backup: SiteBackup) -> RunResult:
        # One state for the whole run: a deployment in the meantime changes the digest, and gets the next backup.
        frozen, now, settings = self._store.copy(), self._store.clock.now_ns(), backup.settings
        view, cluster = frozen.view(), frozen.view().cluster()
        assert cluster is not None
        repository = self._open_repository(backup)
        check_identity(settings.location, settings.repository_id, await repository.find())
        listed = await repository.site_snapshots()
        if other := snapshots.find_replacing_swarm(listed, cluster.id, backup.ancestors, backup.term):
            return RunResult(replaced_by=other)
        of_volumes = await self._list_and_drop_lost(repository, backup)
        present = {service.spec.name for service in view.all(Service)}
        removed = snapshots.count_removed(of_volumes, [cluster.id, *backup.ancestors], present)
        services = contents.restored_services(view)
        async with self._host.directory("backup") as directory:
            (directory / BLOBS).mkdir()
            builds, build_error, secrets = {}, "", list_secret_files(backup, settings.credentials)
            for image in contents.list_build_ids(view):
                try:
                    async with asyncio.timeout(FETCH_S):
                        builds[image] = await self._host.export_build(image, directory / BLOBS, secrets)
                except HasSecretFile as error:
                    build_error = error.message
                except (ShoalError, TimeoutError) as error:  # the state and the other builds are still worth a backup
                    log.warning("the site backup lacks a build id=%s error=%s", image, error)
            saved = state.SiteState(level=state.level_of(view), taken_at=now, store=frozen.snapshot(), builds=builds)
            content = await asyncio.to_thread(state.encrypt_state, saved, settings.key)
            await asyncio.to_thread((directory / STATE).write_bytes, content)
            facts = SiteSnapshot(
                id="",
                time=now,
                owner=cluster.id,
                key=await asyncio.to_thread(state.fingerprint_key, settings.key),
                ancestors=tuple(backup.ancestors),
                stated_term=snapshots.term_of(listed, cluster.id, backup.ancestors, backup.term),
                services=len(services),
            )
            snapshot = await repository.save(directory, facts)
            if backup.damaged:
                snapshot = await repository.mark_if_damaged(snapshot, TAG)
            size = sum(path.stat().st_size for path in (directory / BLOBS).iterdir())
        log.info("site backup finished snapshot=%s", snapshot)
        missing = [service for service in services if not set(contents.needed_builds(view, service)).issubset(builds)]
        names = tuple(sorted(service.spec.name for service in missing))
        result = RunResult(snapshot=snapshot, taken_at=now, digest=contents.compute_digest(view), missing_builds=names)
        result = result._replace(removed_services=removed, build_error=build_error)
        if not schedule.is_check_due(backup, now):
            return result
        try:
            try:
                await self._verify_snapshot(repository, snapshot, settings.key, size)
            except Damaged:
                with suppress(ShoalError):
                    await repository.mark_as_damaged([snapshot], TAG)
                raise
            if schedule.reads_share(backup):
                share = schedule.share_to_check(backup, await repository.count_packs())
                result = result._replace(shares=share[1])
                await repository.check(share)
            if backup.damaged:
                await self._list_and_drop_lost(repository, backup, is_repaired=True)
        except (ShoalError, OSError) as error:
            return result._replace(checked=True, check_error=_format_error(error), damaged=isinstance(error, Damaged))
        try:
            if not missing:  # otherwise an older snapshot may have the only copy of a build
                await repository.forget_site(cluster.id, settings.keep)
        except ShoalError as error:
            return result._replace(checked=True, retention_error=_format_error(error))
        return result._replace(checked=True)

    async def _list_and_drop_lost(
        self, repository: SiteRepository, backup: SiteBackup, *, is_repaired: bool = False
    ) -> list[Snapshot]:
        """Return the snapshots of volumes. One that was removed, or is in the site's last repository, must not count
        as a volume's backup. After a repair, neither must one that is marked as damaged."""
        # Before the listing, which may lack a snapshot that is recorded later.
        recorded = {service.id: snapshots_in_site(service) for service in self._store.view().all(Service)}
        listed = await repository.snapshots()
        present = {snapshot.id[:8] for snapshot in listed if not (is_repaired and snapshot.damaged)}
        if not is_repaired and any(snapshot.damaged for snapshot in listed):
            # They are not lost, and a backup at once would reuse the same files.
            present |= await repository.list_first_ids()

        def drop(service_id: str, lost: set[str], batch: Batch) -> None:
            service, stored = batch.view.get(Service, service_id), batch.view.site_backup()
            if service is not None and stored is not None and stored.settings == backup.settings:
                batch.put_state(without_snapshots(service, lost))

        for service_id, ids in recorded.items():
            if lost := {snapshot for snapshot in ids if snapshot[:8] not in present}:
                log.warning("the site's repository lacks snapshots service=%s snapshots=%s", service_id, sorted(lost))
                await self._store.update(Component.MANAGER, partial(drop, service_id, lost))
        return listed

    async def _verify_snapshot(self, repository: SiteRepository, snapshot: str, key: bytes, size: int) -> None:
        """Read the snapshot as a restore does."""
        content = await repository.sealed_state(snapshot)
        saved, _ = await asyncio.to_thread(state.decrypt_state, content, key, self._store.clock)
        digests = {digest for build in saved.builds.values() for digest in build.layers}
        if not digests:
            return
        async with self._host.directory("backup") as directory:
            require_space(directory, size)
            blobs = await repository.download_blobs(snapshot, directory)
            for digest in sorted(digests):
                await asyncio.to_thread(check_blob, blobs, digest)


def check_identity(location: str, expected: str, repository_id: str | None) -> None:
    """Raises Conflict. An empty mount point must not pass for a new repository."""
    if repository_id != expected:
        problem = "is missing" if repository_id is None else "is not the repository of the earlier backups"
        raise Conflict(
            f"the site's repository {problem}: {location}. Check that its storage is mounted on all managers. If the "
            "change is intended, run shoal site set --new-repository"
        )


def _format_error(error: Exception) -> str:
    return without_logins(message_of(error))[:ERROR_MAX]
