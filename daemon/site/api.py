"""Serves `/swarm/site` on any manager."""

import asyncio

from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument, NotFound, ShoalError
from api.rules.volumes import backups
from api.types.site import (
    DEFAULT_KEEP,
    KEEP_ALL,
    KEY_LENGTH_MIN,
    SiteForgetBody,
    SiteForgetView,
    SiteReport,
    SiteRestoreBody,
    SiteRestoreView,
    SiteSettings,
    SiteSettingsBody,
    SiteSnapshotView,
    SiteSource,
)
from api.types.volumeorders import Repository
from daemon.features.volumes.api import VolumeApi
from daemon.site import state
from daemon.site.backups import check_identity
from daemon.site.host import Host
from daemon.site.repository import SiteRepository
from daemon.site.restore import Restore, snapshot_view
from manager import operations as ops
from manager.manager import Manager
from manager.site import snapshots
from manager.site.mutations import NOT_SET_UP
from manager.site.report import report, time_text
from manager.volumes.backups import refuse_rehearsal, require_site, stored_repository

CREDENTIALS_BYTES_MAX = 100_000
KEY_BYTES_MAX = 4096


class SiteApi:
    """Satisfies `api.server.routers.site.SiteBackend`. Made for one request."""

    def __init__(self, manager: Manager, host: Host, volumes: VolumeApi, restoring: asyncio.Lock) -> None:
        self._manager = manager
        self._host = host
        self._volumes = volumes
        self._restoring = restoring

    async def report(self) -> SiteReport:
        return report(await self._manager.current_view(), self._manager.store.clock.now_ns())

    async def configure(self, body: SiteSettingsBody) -> None:
        """Stores only settings with which the repository has opened."""
        view = await self._manager.current_view()
        refuse_rehearsal(view)
        stored = view.site_backup()
        before = stored.settings if stored is not None else None
        location = body.repository or (before.location if before is not None else "")
        credentials = body.credentials or (before.credentials if before is not None else b"")
        key = body.key.strip() or (before.key if before is not None else b"")
        if not (location and credentials and key):
            raise InvalidArgument("the first setup needs --repository, --credentials and --key-file")
        _check_source(location, credentials)
        _check_key(key, credentials)
        if body.keep == KEEP_ALL:
            keep = backups.parse_retention("")
        elif body.keep or before is None:
            keep = backups.parse_retention(body.keep or DEFAULT_KEEP)
        else:
            keep = before.keep
        repository = SiteRepository(Repository(location=location, credentials=credentials), self._host.cache)
        if before is not None and before.location == location and not body.new_repository:
            check_identity(location, before.repository_id, await repository.find())
            repository_id = before.repository_id
        else:
            repository_id = await repository.find(expected=False) or await repository.create()
        settings = SiteSettings(
            location=location, credentials=credentials, repository_id=repository_id, key=key, keep=keep
        )
        await self._manager.execute(ops.SetSiteBackup(settings=settings))

    async def turn_off(self) -> None:
        await self._manager.execute(ops.SetSiteBackup())

    async def back_up(self, *, check: bool) -> None:
        await self._manager.execute(ops.RequestSiteBackup(check=check))

    async def take_over(self, *, force: bool = False) -> None:
        view, term = await self._manager.current_view(), 0
        restore, backup, cluster = view.site_restore(), view.site_backup(), view.cluster()
        if backup is not None and cluster is not None and not view.is_site:
            source = stored_repository(view, backup.settings.location, backup.settings.credentials)
            repository = SiteRepository(source, self._host.cache)
            if not force and restore is not None and restore.rehearsal and backup.ancestors:
                # After a take-over, this swarm's backups are the site's newest. They must not hide later data.
                newest = await repository.newest_time(backup.ancestors[0])
                if newest > restore.newest_seen:
                    raise Conflict(
                        "this swarm stays a rehearsal: the site has made backups since this copy was restored, the "
                        f"last at {time_text(newest)[:19]}Z. It may still run. To get its newest data, restore into a "
                        "new swarm. To go on with this copy's data, run shoal site take-over --force"
                    )
            try:
                term = snapshots.next_term(await repository.site_snapshots(), cluster.id, backup.ancestors)
            except ShoalError:
                if not (force and view.is_rehearsal):  # a restored site must be able to start while its storage is down
                    raise
        await self._manager.execute(ops.TakeOverSite(term=term))

    async def snapshots(self, body: SiteSource) -> list[SiteSnapshotView]:
        stored = (await self._manager.current_view()).site_backup()
        if stored is not None and not body.repository and not body.credentials:
            body = replace(body, repository=stored.settings.location, credentials=stored.settings.credentials)
        repository = SiteRepository(_read_only(body), self._host.cache)
        await repository.open()
        listed = await repository.site_snapshots()
        if body.key.strip():
            fingerprint = await asyncio.to_thread(state.fingerprint_key, body.key.strip())
            listed = snapshots.with_key(listed, fingerprint)
        return [snapshot_view(snapshot) for snapshot in listed]

    async def forget(self, body: SiteForgetBody) -> SiteForgetView:
        """Remove the snapshots of another of the site's swarms, except the last of data that this one lacks."""
        view = await self._manager.current_view()
        require_site(view)
        backup, cluster = view.site_backup(), view.cluster()
        if backup is None or cluster is None:
            raise Conflict(NOT_SET_UP)
        settings = backup.settings
        source = stored_repository(view, settings.location, settings.credentials)
        repository = SiteRepository(source, self._host.cache)
        listed, of_volumes = await repository.site_snapshots(), await repository.snapshots()
        if body.swarm not in snapshots.swarms_of_site(listed, [cluster.id, *backup.ancestors]) - {cluster.id}:
            raise NotFound(f"{body.swarm!r} is no other swarm of this site: shoal site snapshots lists their IDs")
        # The other swarm may have taken over since the leader last read the repository.
        is_replaced = snapshots.find_replacing_swarm(listed, cluster.id, backup.ancestors)
        has_good_backup = any(snapshot.owner == cluster.id and not snapshot.failed for snapshot in listed)
        if is_replaced or backup.check_error or not has_good_backup:
            raise Conflict("the site needs a good backup by this swarm first: run shoal site backup --check")
        if held := report(view).held:
            raise Conflict(f"the restore of {', '.join(held)} is not complete: repeat your shoal site restore command")
        restore = view.site_restore()
        kept = snapshots.find_irreplaceable(of_volumes, body.swarm, cluster.id, restore.restored if restore else {})
        states = [snapshot.id for snapshot in listed if snapshot.owner == body.swarm]
        volumes = [snapshot.id for snapshot in of_volumes if snapshot.owner == body.swarm and snapshot.id not in kept]
        if not body.dry_run:
            await repository.remove([*volumes, *states])
        return SiteForgetView(states=len(states), volumes=len(volumes), kept=kept)

    async def restore(self, body: SiteRestoreBody) -> SiteRestoreView:
        source = _read_only(body)
        if not body.key.strip():
            raise InvalidArgument("a restore needs the key of the site's backup: --key-file")
        if self._restoring.locked():
            raise Conflict("a restore is under way on this manager. If you have just interrupted it, try again")
        async with self._restoring:
            restore = await Restore.open(self._manager, self._host, self._volumes, source, body)
            if body.dry_run:
                return await restore.plan()
            return await restore.run()


def _read_only(source: SiteSource) -> Repository:
    if not source.repository or not source.credentials:
        raise InvalidArgument("name the repository with --repository and --credentials")
    _check_source(source.repository, source.credentials)
    return Repository(location=source.repository, credentials=source.credentials, read_only=True)


def _check_source(location: str, credentials: bytes) -> None:
    backups.refuse_password(location)  # first, because the next error quotes the location
    backups.check_location(location)
    if len(credentials) > CREDENTIALS_BYTES_MAX:
        raise InvalidArgument(f"the backup credentials can have at most {CREDENTIALS_BYTES_MAX} bytes")
    backups.parse_credentials(credentials)


def _check_key(key: bytes, credentials: bytes) -> None:
    if not KEY_LENGTH_MIN <= len(key) <= KEY_BYTES_MAX:
        raise InvalidArgument(f"the key must have {KEY_LENGTH_MIN} to {KEY_BYTES_MAX} bytes")
    if key in credentials:
        raise InvalidArgument("the key must not be a part of the credentials, which workers get too")
