"""Restores a site into this swarm: the state, the builds, the volumes, and then each service that has its data.

Each step first looks at what the swarm has, so an interrupted restore is finished by running it again.
"""

import asyncio
import logging
from collections.abc import Collection, Sequence

from api.errors import Conflict, InvalidArgument, ShoalError
from api.types.objects import Service
from api.types.site import (
    RESTORE,
    NodeSuccessor,
    SiteBackup,
    SiteRestore,
    SiteRestoreBody,
    SiteRestoreView,
    SiteSettings,
    SiteSnapshotView,
)
from api.types.volumeorders import Repository
from daemon.features.volumes.api import VolumeApi
from daemon.site import state
from daemon.site.host import Host
from daemon.site.repository import SiteRepository
from daemon.site.volumes import SiteVolumes
from manager import isolation
from manager import operations as ops
from manager.data.places import is_path
from manager.manager import Manager
from manager.site import contents, data, objects, outlook, snapshots, successors
from manager.site.report import time_text
from manager.site.snapshots import SiteSnapshot
from manager.site.successors import Successors
from manager.spec.versionkey import initial_key
from manager.store.store import ACTIONS_BYTES, ACTIONS_MAX
from manager.store.tables import TABLE_OF, encode
from manager.store.view import View
from worker.volumes.jobs import message_of

log = logging.getLogger(__name__)


def snapshot_view(snapshot: SiteSnapshot) -> SiteSnapshotView:
    return SiteSnapshotView(
        id=snapshot.id,
        time=time_text(snapshot.time),
        swarm=snapshot.owner,
        restored_from=next(iter(snapshot.ancestors), ""),
        term=snapshot.term,
        services=snapshot.services,
        failed=snapshot.failed,
    )


class Restore:
    """For one request. `old` is the state in the backup."""

    def __init__(
        self,
        manager: Manager,
        host: Host,
        volumes: VolumeApi,
        body: SiteRestoreBody,
        settings: SiteSettings,
        snapshot: SiteSnapshot,
        saved: state.SiteState,
        old: View,
        swarms: Collection[str],
        notes: Sequence[str],
    ) -> None:
        """`swarms`: the IDs of all that the site has had, also beside or after the old one. `notes`: for the plan."""
        self._notes = notes
        self._manager, self._host, self._body = manager, host, body
        self._settings, self._snapshot, self._saved, self._old = settings, snapshot, saved, old
        cluster, backup = old.cluster(), old.site_backup()
        assert cluster is not None
        assert backup is not None
        self._cluster = cluster
        self._owners, self._swarms = [cluster.id, *backup.ancestors], swarms
        self._source = Repository(location=settings.location, credentials=settings.credentials, read_only=True)
        new = manager.store.view()
        self._successors = Successors(old, new, self._successor_ids(new))
        self._volumes = SiteVolumes(manager, volumes, old, self._successors.ids, self._source, self._owners, host.cache)

    @classmethod
    async def open(
        cls, manager: Manager, host: Host, volumes: VolumeApi, source: Repository, body: SiteRestoreBody
    ) -> Restore:
        """Reads the backup's state. Raises a ShoalError for everything that prevents the restore as a whole."""
        new = await manager.current_view()
        begun, key = new.site_restore(), body.key.strip()
        if begun is not None and not begun.snapshot.startswith(body.snapshot[:8]):
            raise Conflict(f"this swarm was restored from snapshot {begun.snapshot}. Another one needs a new swarm")
        if not body.takes_over:
            isolation.check_rehearsal(new)
        repository = SiteRepository(source, host.cache)
        repository_id = await repository.find()
        if repository_id is None:
            raise InvalidArgument(f"there is no repository at {source.location}")
        wanted = begun.snapshot if begun is not None else body.snapshot
        fingerprint = await asyncio.to_thread(state.fingerprint_key, key)
        listed = await repository.site_snapshots()
        snapshot = snapshots.choose_snapshot(listed, fingerprint, wanted)
        notes = snapshots.describe_skipped(listed, snapshot)
        content = await repository.sealed_state(snapshot.id)
        saved, old = await asyncio.to_thread(state.decrypt_state, content, key, manager.store.clock)
        if begun is None:
            objects.check_empty(old, new)
            data.check_survivors(old, new)
        backup = old.site_backup()
        # The repository may have moved, and its credentials may have changed, since the backup.
        settings = SiteSettings(
            location=source.location,
            credentials=source.credentials,
            repository_id=repository_id,
            key=key,
            keep=backup.settings.keep if backup is not None else {},
        )
        # Anybody with the credentials can give an old state a new time in the repository.
        snapshot = snapshot._replace(time=saved.taken_at)
        swarms = snapshots.swarms_of_site(listed, [snapshot.owner])
        return cls(manager, host, volumes, body, settings, snapshot, saved, old, swarms, notes)

    def _successor_ids(self, new: View) -> dict[str, str]:
        begun, chosen = new.site_restore(), successors.choose_successors(self._old, new, self._body.nodes)
        if begun is None:
            return chosen
        if any(begun.successors.get(node_id) != chosen[node_id] for node_id in self._named_ids()):
            raise Conflict("the restore has begun with other nodes, which constraints now name. Leave out --node")
        return begun.successors

    def _named_ids(self) -> list[str]:
        return [successors.old_node(self._old, name).id for name in self._body.nodes]

    async def _survey_data(self) -> None:
        """Raises InvalidArgument if only the user can tell which of two swarms has the site's data."""
        await self._volumes.survey_restorable_data(self._waiting_services(), self._swarms)
        newer = self._volumes.newer_elsewhere
        if newer and not self._body.snapshot and self._manager.store.view().site_restore() is None:
            raise InvalidArgument(
                f"the newest state is snapshot {self._snapshot.id} of swarm {self._cluster.id}, but {newer[0]}. "
                f"A restore takes the data of the swarm whose state it takes, so {snapshots.CHOOSE}"
            )

    async def plan(self) -> SiteRestoreView:
        await self._survey_data()
        return self._build_view()

    async def run(self) -> SiteRestoreView:
        await self._survey_data()
        await self._import_state()
        async with asyncio.TaskGroup() as group:
            builds = group.create_task(self._import_builds(), name="site/builds")
            group.create_task(self._volumes.restore(allow_empty=self._body.allow_empty_volumes), name="site/volumes")
        for service in self._waiting_services():
            if not self._volumes.why_blocked(service, allow_empty=self._body.allow_empty_volumes):
                nodes, restored = self._volumes.nodes_of(service), self._volumes.restored_for(service)
                release = ops.ReleaseRestoredService(service_id=service.id, nodes=nodes, restored=restored)
                await self._manager.execute(release)
        await self._manager.current_view()
        log.info("site restored snapshot=%s", self._snapshot.id)
        return self._build_view(builds.result())

    def _waiting_services(self) -> list[Service]:
        """As in the old swarm. A service that has been released may have written, so its data is never replaced."""
        new, services = self._manager.store.view(), contents.restored_services(self._old)
        begun = new.site_restore()
        if begun is None or not begun.imported:
            return services
        return [service for service in services if service.id in begun.held and new.get(Service, service.id)]

    async def _import_state(self) -> None:
        manager = self._manager
        if manager.store.view().site_restore() is None:
            newest = await SiteRepository(self._source, self._host.cache).newest_time(self._cluster.id)
            held = [service.id for service in contents.restored_services(self._old)]
            restore = SiteRestore(
                snapshot=self._snapshot.id,
                newest_seen=newest,
                successors=self._successors.ids,
                held=held,
                isolated=[] if self._body.takes_over else held,
                own_directories=[
                    row.name for row in self._volumes.rows() if row.state == RESTORE and is_path(row.name)
                ],
                takes_over=self._body.takes_over,
            )
            operation = ops.BeginSiteRestore(
                restore=restore,
                backup=SiteBackup(
                    settings=self._settings,
                    ancestors=self._owners,
                    term=self._snapshot.term + 1,  # for a take-over that cannot read the repository
                    snapshot=self._snapshot.id,
                    taken_at=self._saved.taken_at,
                ),
                spec=self._cluster.spec,
                version_key=self._cluster.version_key or initial_key(self._cluster),
                confined_stacks=self._cluster.confined_stacks,
                node_labels=self._successors.labels(),
            )
            await manager.execute(operation)
        new = await manager.current_view()
        begun = new.site_restore()
        if begun is not None and begun.imported:
            return
        rows: list[tuple[str, bytes]] = []
        for group in list(objects.iter_restore_groups(self._old, new, self._successors, manager.store.clock.now_ns())):
            added = [(TABLE_OF[type(item)].name, encode(item)) for item in group]
            if rows and not _fits_in_transaction(rows + added):
                await manager.execute(ops.ImportSiteObjects(objects=rows))
                rows = []
            rows += [row for row in added if row not in rows]  # two services may share a set
        await manager.execute(ops.ImportSiteObjects(objects=rows, is_last=True))
        await manager.current_view()

    async def _import_builds(self) -> str:
        """Into this manager's store, from which the other nodes fetch them. Returns the first error."""
        wanted = {image: build for image, build in self._saved.builds.items() if not self._host.has(image)}
        if not wanted:
            return ""
        errors, named = [], contents.build_names(self._old)
        try:
            async with self._host.directory("restore") as directory:
                repository = SiteRepository(self._source, self._host.cache)
                blobs = await repository.download_blobs(self._snapshot.id, directory)
                for image, build in wanted.items():
                    try:
                        await self._host.import_build(
                            image, build, blobs, [name for name in named if named[name] == image]
                        )
                    except (ShoalError, OSError) as error:
                        errors.append(message_of(error))
        except (ShoalError, OSError) as error:
            errors.append(message_of(error))
        return errors[0] if errors else ""

    def _build_view(self, build_error: str = "") -> SiteRestoreView:
        old, new = self._old, self._manager.store.view()
        services, blocked = contents.restored_services(old), {}
        for service in self._waiting_services():
            if reason := self._volumes.why_blocked(service, allow_empty=self._body.allow_empty_volumes):
                blocked[service.spec.name] = reason
        for service in services:
            present = new.get(Service, service.id)
            if present is not None and present.spec.task_template.pinned_image != _pinned_image_of(old, service):
                continue  # it has been deployed again
            needed = contents.needed_builds(old, service)
            if not set(needed).issubset(self._saved.builds):
                blocked.setdefault(service.spec.name, "the backup lacks its build. Build and deploy it again")
            elif build_error and not all(map(self._host.has, needed)):
                blocked.setdefault(service.spec.name, f"its build was not restored: {build_error}")
        expected = outlook.predict_restore(old, new, self._successors, blocked)
        return SiteRestoreView(
            snapshot=snapshot_view(self._snapshot),
            services=sorted(service.spec.name for service in services),
            builds=len(self._saved.builds),
            nodes=[NodeSuccessor(old=lost.shown_name, new=node.shown_name) for lost, node in self._successors.pairs],
            data=self._volumes.rows(),
            notes=[*self._notes, *self._volumes.notes(), *objects.describe_differences(old, new, self._successors)],
            blocked=expected.blocked,
            starting=expected.starting,
            suspended=expected.suspended,
        )


def _pinned_image_of(old: View, service: Service) -> object:
    return contents.proven_spec(old, service).task_template.pinned_image


def _fits_in_transaction(rows: Sequence[tuple[str, bytes]]) -> bool:
    return len(rows) <= ACTIONS_MAX and sum(len(content) for _, content in rows) <= ACTIONS_BYTES
