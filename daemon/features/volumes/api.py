"""Serves `/swarm/volumes`. On a manager it works for the whole swarm, elsewhere for this host alone."""

import asyncio
import posixpath
import socket
import time
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from api.errors import InvalidArgument, NotFound, NotInSwarm, ShoalError, Unavailable
from api.rules.volumes import backups as settings
from api.rules.volumes.volumenames import is_bind_name, old_copy_name
from api.types.dataplan import DataPlan, DataRequest
from api.types.levels import RESTORED_COPY_LEVEL
from api.types.objects import Node, Service
from api.types.volumelocations import DataLocation, Location, Locations
from api.types.volumeorders import BackupOrder, Repository, TransferRequest
from api.types.volumepeers import QUERY, Query, QueryResult, RestoreOrder, Snapshot, VolumeInfo
from api.types.volumesets import Member, TransferKind, VolumeSet
from api.types.volumeviews import (
    BackupBody,
    Images,
    PathsBody,
    RemovalBody,
    Restored,
    RestorePlan,
    SnapshotView,
    SwarmVolume,
    SwarmVolumes,
    TransferBody,
    TransferView,
)
from base.ids import swarm_id
from daemon.features.volumes import adoption, inplace, listing, snapshotchoice, survey
from daemon.features.volumes.directories import require_files
from daemon.features.volumes.removal import check_removal
from daemon.features.volumes.snapshotchoice import MANUAL
from daemon.swarm.node import SwarmMember
from manager import operations as ops
from manager.controlapi.lookup import find_node, find_service
from manager.data.failedbackups import describe_skipped
from manager.data.plan.admit import admit
from manager.data.plan.state import Survey
from manager.labels.definitions import is_replicated
from manager.labels.volumelabels import MAX_FREEZE, duration_of, volume_names
from manager.manager import Manager
from manager.replication import membersets
from manager.spec.peers import address_of
from manager.store.view import View
from manager.volumes import backups
from manager.volumes.locations import directories_left_behind
from manager.volumes.replicated import find_set_to_give_up, is_fallback, restores_all_members
from manager.volumes.requests import chosen_slot
from manager.volumes.targets import choose_active_node, is_ready, serving_nodes
from worker.engine.volumes.options import check_name
from worker.volumes.node import SIZES_S, NodeVolumes

LIST_S = SIZES_S + 10.0
LISTS_AT_ONCE = 16
PATHS_MAX = 1000


class _Restore(NamedTuple):
    plan: RestorePlan
    node_id: str
    query: Query
    volumes: list[str]
    request: TransferRequest | None
    """If the leader switches a service to the restored volumes."""
    directories: list[RestoreOrder]


class VolumeApi:
    """Satisfies `api.server.routers.swarm_volume.SwarmVolumeBackend`. Made for one request."""

    def __init__(self, node: NodeVolumes, member: SwarmMember | None, manager: Callable[[], Manager]) -> None:
        self._node = node
        self._member = member
        self._manager = manager
        self._node_id = member.identity.node_id if member is not None else ""

    async def _store_view(self) -> View | None:
        """None on a host that is no manager."""
        try:
            manager = self._manager()
        except NotInSwarm:
            return None
        return await manager.current_view()

    async def _query_node(self, view: View | None, node_id: str, query: Query) -> QueryResult:
        if view is None or self._member is None or node_id == self._node_id:
            return await self._node.answer(query)
        node = view.get(Node, node_id)
        if node is None or not is_ready(node):
            raise Unavailable(f"node {view.node_name(node_id)} is down")
        if node.is_outdated:  # it would ignore parts of the query
            raise Unavailable(f"node {view.node_name(node_id)} runs an older release")
        async with self._member.peers.connect(address_of(node), QUERY) as stream:
            await stream.send(query)
            return await stream.receive(QueryResult)

    # --- the list -----------------------------------------------------------------------------------------------

    async def list_volumes(self, service: str, *, sizes: bool) -> SwarmVolumes:
        view = await (self._manager().current_view() if service else self._store_view())
        if view is None:
            here = (await self._node.answer(Query(sizes=sizes))).volumes
            node, node_id = socket.gethostname(), self._node_id
            rows = [SwarmVolume(name=v.name, node_id=node_id, node=node, driver=v.driver, size=v.size) for v in here]
            return SwarmVolumes(volumes=sorted(rows, key=lambda volume: volume.name))
        named_service = find_service(view, service) if service else None
        # Without sizes, the store alone knows enough about the volumes of one service.
        node_ids = [] if named_service is not None and not sizes else [node.id for node in view.all(Node)]
        inventories, warnings = await self._fetch_inventories(view, node_ids, Query(sizes=sizes))
        rows = listing.list_volumes(view, inventories)
        if named_service is not None:
            name = named_service.spec.name
            rows = [row for row in rows if any(name in (slot, slot.rpartition(".")[0]) for slot in row.slots)]
        return SwarmVolumes(volumes=rows, warnings=warnings)

    async def measure_paths(self, listed: SwarmVolumes) -> None:
        """Fill in the sizes of the hosts' directories and files. Each node measures only its own."""
        if (view := await self._store_view()) is None:
            return
        by_node: dict[str, dict[str, SwarmVolume]] = {}
        for row in listed.volumes:
            if row.path.startswith("/") and row.size < 0:
                by_node.setdefault(row.node_id, {})[row.path] = row

        async def measure(node_id: str, rows: dict[str, SwarmVolume]) -> None:
            inventories, _ = await self._fetch_inventories(view, [node_id], Query(paths=list(rows), sizes=True))
            for info in inventories.get(node_id, ()):
                if info.name in rows and info.size > 0:
                    rows[info.name].size = info.size

        await asyncio.gather(*(measure(node_id, rows) for node_id, rows in by_node.items()))

    async def list_directories(self, body: PathsBody) -> SwarmVolumes:
        """A row for each node on which a path has data."""
        if not 0 < len(body.paths) <= PATHS_MAX or not all(path[:1] == "/" and "\0" not in path for path in body.paths):
            raise InvalidArgument(f"Paths: must be 1 to {PATHS_MAX} absolute paths")
        view = await self._manager().current_view()
        inventories, warnings = await self._fetch_inventories(
            view, [node.id for node in view.all(Node)], Query(paths=body.paths)
        )
        return SwarmVolumes(volumes=survey.directory_rows(view, inventories), warnings=warnings)

    async def data_plan(self, stack: str, request: DataRequest) -> DataPlan:
        view = await self._manager().current_view()
        return admit(view, await self._survey_nodes(view, stack, request), stack, request, self._node_id).plan

    async def _survey_nodes(self, view: View, stack: str, request: DataRequest) -> Survey:
        names, subdirectories = survey.places_to_survey(view, stack, request)
        if not names:
            return Survey()
        paths = [name for name in names if name.startswith("/") and "\0" not in name][:PATHS_MAX]
        volumes, _ = await self._fetch_inventories(view, [node.id for node in view.all(Node)], Query())
        directories = (await self._fetch_inventories(view, list(volumes), Query(paths=paths)))[0] if paths else None
        result = survey.build_survey(view, volumes, directories)
        if not subdirectories:
            return result
        filled, _ = await self._fetch_inventories(view, list(volumes), Query(subdirectories=subdirectories[:PATHS_MAX]))
        # A node that has responded only to the first request must not pass for one with empty subdirectories.
        result = result._replace(silent={*result.silent, *(volumes.keys() - filled.keys())})
        return survey.with_subdirectories(result, survey.directory_rows(view, filled))

    async def _fetch_inventories(
        self, view: View, node_ids: Sequence[str], query: Query
    ) -> tuple[dict[str, list[VolumeInfo]], list[str]]:
        inventories, warnings, turns = {}, [], asyncio.Semaphore(LISTS_AT_ONCE)

        async def ask(node_id: str) -> None:
            try:
                async with turns, asyncio.timeout(LIST_S):
                    inventories[node_id] = (await self._query_node(view, node_id, query)).volumes
            except (ShoalError, TimeoutError) as error:
                reason = str(error) or "timeout"
                warnings.append(f"the list may lack volumes of node {view.node_name(node_id)}: {reason}")

        await asyncio.gather(*map(ask, node_ids))
        return inventories, sorted(warnings)

    async def remove(self, body: RemovalBody) -> None:
        if not body.name or not body.node:
            raise InvalidArgument("a removal needs a Name and a Node")
        view = await self._manager().current_view()
        node = find_node(view, body.node)
        check_removal(view, node, body.name)
        await self._query_node(view, node.id, Query(remove=body.name))

    async def missing_images(self, body: Images) -> Images:
        """Those that no node that is up has. If such a node does not answer, it may have any of them."""
        if not 0 < len(body.images) <= PATHS_MAX:
            raise InvalidArgument(f"Images: must be 1 to {PATHS_MAX} image IDs")
        view = await self._manager().current_view()
        missing = set(body.images)
        # The managers come first, because they keep the builds.
        for node in sorted(filter(is_ready, view.all(Node)), key=lambda node: node.role != "manager"):
            if not missing:
                return Images()
            try:
                async with asyncio.timeout(LIST_S):
                    missing -= set((await self._query_node(view, node.id, Query(images=sorted(missing)))).images)
            except ShoalError, TimeoutError:
                return Images()
        return Images(images=sorted(missing))

    # --- locations ----------------------------------------------------------------------------------------------

    async def list_locations(self, stack: str) -> Locations:
        manager = self._manager()
        view = await manager.current_view()
        locations = [
            Location(name=record.name, service=record.service, node_id=record.node_id, shared=record.shared)
            for record in view.all(DataLocation)
            if record.stack == stack and record.removed is None
        ]
        return Locations(stack=stack, locations=locations)

    async def record_locations(self, body: Locations) -> Locations:
        manager = self._manager()
        await manager.execute(ops.RecordLocations(request=body))
        return await self.list_locations(body.stack)

    # --- moves and failovers ------------------------------------------------------------------------------------

    async def move(self, body: TransferBody) -> TransferView:
        return await self._start(_to_transfer_request(TransferKind.MOVE, body), dry_run=body.dry_run)

    async def start_failover(self, body: TransferBody) -> TransferView:
        return await self._start(
            _to_transfer_request(TransferKind.FAILOVER, body),
            dry_run=body.dry_run,
            allow_empty=body.allow_empty_volumes,
        )

    async def adopt(self, body: TransferBody) -> TransferView:
        request, manager = _to_transfer_request(TransferKind.RESTORE, body), self._manager()
        if not body.node:
            raise InvalidArgument("name the node that has the data: shoal volume ls lists the copies")
        view = await manager.current_view()
        service, node = find_service(view, body.service), find_node(view, body.node)
        slot = chosen_slot(service, {*service.slots, *membersets.find(view, service)} or [1], body.slot)
        present = (await self._query_node(view, node.id, Query())).volumes
        restored = adoption.choose_replacements(
            volume_names(service, slot), body.copies, present, view.node_name(node.id)
        )
        request = replace(request, service=service.spec.name, slot=slot, restored=restored, adopts=True)
        lost, falls_back = find_set_to_give_up(view, request), is_fallback(view, request)
        restores = restores_all_members(view, service, request) and bool(membersets.find(view, service).keys() - {slot})
        started = await self._start(request, dry_run=body.dry_run, allow_empty=body.allow_empty_volumes)
        if falls_back:
            warning = (
                f"{service.spec.name} {'would go' if body.dry_run else 'goes'} on with the outdated data of member "
                f"{slot}, without the later writes. The volumes with those are set aside, and their members start empty"
            )
            way_back = (
                f"To return to the later writes, run shoal scale {service.spec.name}=0, and "
                "shoal volume adopt SERVICE NODE with "
                "--copy for a volume that is set aside; shoal volume ls lists them"
            )
            return replace(started, state="done", warning=warning, way_back=way_back)
        if restores:
            warning = (
                f"{service.spec.name} {'would go' if body.dry_run else 'goes'} on with the adopted data of member "
                f"{slot}, without any later writes. The other members' volumes are set aside, and they start empty"
            )
            return replace(started, warning="; ".join(filter(None, (started.warning, warning))))
        if lost is None:
            return started
        name, number = service.spec.name, next(one.slot for one in lost.members if one.service == service.spec.name)
        starts = "would start" if body.dry_run else "starts"
        warning = f"{name}.{number} {starts} empty, to copy {name}.{slot}. Writes that only lost members had are lost"
        way_back = "There is no way back to those writes, unless the host of a lost member joins again"
        return replace(started, state="done", warning=warning, way_back=way_back)

    async def _start(self, request: TransferRequest, *, dry_run: bool, allow_empty: bool = False) -> TransferView:
        manager = self._manager()
        # A move is allowed only for a service whose label says that other nodes have its directories too.
        if request.kind is not TransferKind.MOVE and not allow_empty:
            planned: VolumeSet = await manager.execute(ops.TransferVolumes(request=request, dry_run=True))
            await self._require_directories(await manager.current_view(), planned)
        started: VolumeSet = await manager.execute(ops.TransferVolumes(request=request, dry_run=dry_run))
        return listing.transfer_view(manager.store.view(), started)

    async def _require_directories(self, view: View, planned: VolumeSet) -> None:
        assert planned.transfer is not None
        target = planned.transfer.target
        needed = directories_left_behind(view, planned, target)
        if needed and view.get(Node, target) is not None:
            require_files(view, target, needed, await self._find_filled_paths(view, needed))

    async def _find_filled_paths(self, view: View, paths: Collection[str]) -> dict[str, list[VolumeInfo]]:
        node_ids = [node.id for node in view.all(Node) if is_ready(node)]
        inventories, _ = await self._fetch_inventories(view, node_ids, Query(paths=sorted(paths)))
        return inventories

    async def _node_with_directories(self, view: View, body: BackupBody, chosen: str) -> str:
        """For a restore after the loss of a node: one to which the user has copied the service's directories."""
        sets = [volume_set for volume_set, slot in snapshotchoice.sets_of(view, body.name) if body.slot in (0, slot)]
        if len(sets) != 1 or is_ready(view.get(Node, sets[0].node_id)):
            return chosen
        needed = directories_left_behind(view, sets[0], chosen)
        if not needed:
            return chosen
        filled = await self._find_filled_paths(view, needed)
        complete = [
            node_id for node_id in serving_nodes(view, sets[0])[0] if len(filled.get(node_id, ())) == len(needed)
        ]
        return complete[0] if len(complete) == 1 else chosen

    async def transfer(self, transfer_id: str) -> TransferView:
        if (transfer := listing.find_transfer(await self._manager().current_view(), transfer_id)) is None:
            raise NotFound(f"no such transfer: {transfer_id}")
        return transfer

    # --- backups ------------------------------------------------------------------------------------------------

    async def back_up(self, body: BackupBody) -> list[SnapshotView]:
        """A service's backup goes on in the background, and the list is empty."""
        if not body.volumes and not body.repository:
            operation = ops.BackUpVolumes(ref=_required_name(body), slot=body.slot, new_repository=body.new_repository)
            await self._manager().execute(operation)
            return []
        if not body.volumes or not body.repository:
            raise InvalidArgument("a backup that does not follow a service's labels needs --volume and --repository")
        for name in (_required_name(body), *body.volumes):
            check_name(name)
        settings.refuse_password(body.repository)
        view = await self._store_view()
        order = BackupOrder(
            id=swarm_id(),
            name=body.name,
            volumes=sorted(set(body.volumes)),
            repository=_resolve_repository(view, body),
            owner=MANUAL,
            keep=settings.parse_retention(body.keep),
            max_freeze_ns=duration_of({}, MAX_FREEZE),
            new_repository=body.new_repository,
        )
        result = await self._query_node(view, self._chosen_node(view, body), Query(backup=order))
        rows = []
        for snapshot in result.snapshots:
            row = _to_snapshot_view(view, replace(snapshot, owner=MANUAL), result.notice)
            # Unlike the lists, this response has the time's fraction in all releases.
            rows.append(replace(row, time=listing.time_text(snapshot.time)))
        return rows

    async def snapshots(self, body: BackupBody) -> list[SnapshotView]:
        view = await self._store_view()
        return [
            _to_snapshot_view(view, snapshot)
            for snapshot in await self._list_snapshots(view, self._chosen_node(view, body), body)
        ]

    async def _list_snapshots(self, view: View | None, node_id: str, body: BackupBody) -> list[Snapshot]:
        snapshots = (await self._query_node(view, node_id, Query(repository=_resolve_repository(view, body)))).snapshots
        names = snapshotchoice.backup_names(view, body.name)
        return [
            snapshot
            for snapshot in snapshots
            if not body.name or snapshotchoice.slot_of(snapshot, body, names) is not None
        ]

    def _chosen_node(self, view: View | None, body: BackupBody) -> str:
        """By default the node with the service's volumes, since a directory repository may exist only there."""
        if view is None:
            if body.node:
                self._manager()  # raises why this host is no manager
            return self._node_id
        if body.node:
            return find_node(view, body.node).id
        service = view.service_named(body.name) if not body.volumes or not body.repository else None
        slots = (
            sorted(service.slots.items(), key=lambda entry: (bool(entry[1].removed_at), entry[0])) if service else []
        )
        homes = [slot.home for number, slot in slots if body.slot in (0, number)]
        ready = [home for home in homes if is_ready(view.get(Node, home))]
        if ready:
            return ready[0]
        # The data is lost, so a restore needs a node on which the service can run.
        sets = [volume_set for volume_set, slot in snapshotchoice.sets_of(view, body.name) if body.slot in (0, slot)]
        suitable = serving_nodes(view, sets[0])[0] if service is not None and sets else []
        return suitable[0] if suitable and self._node_id not in suitable else self._node_id

    async def plan_restore(self, body: BackupBody) -> RestorePlan:
        return (await self._prepare_restore(await self._store_view(), body)).plan

    async def restore(self, body: BackupBody) -> Restored:
        view = await self._store_view()
        plan, node_id, query, volumes, request, directories = await self._prepare_restore(view, body)
        set_aside: list[str] = []
        if query.restore is not None and query.restore.names:
            set_aside += (await self._query_node(view, node_id, query)).set_aside
        for order in directories:
            set_aside += (await self._query_node(view, node_id, replace(query, restore=order))).set_aside
        transfer = None
        if request is not None:
            transfer = await self._start(request, dry_run=False, allow_empty=body.allow_empty_volumes)
        return Restored(
            snapshot=plan.snapshot,
            node=plan.node,
            volumes=volumes,
            set_aside=set_aside,
            transfer=transfer,
            newer=plan.newer,
            service=query.restore.copy_of if query.restore is not None else "",
        )

    async def restore_directory(self, node_id: str, repository: Repository, order: RestoreOrder) -> list[str]:
        """For a site's restore, which has the path from the saved state. No request of the API can name one. Returns
        what was set aside."""
        query = Query(repository=repository, restore=order)
        return (await self._query_node(await self._store_view(), node_id, query)).set_aside

    async def _prepare_restore(self, view: View | None, body: BackupBody) -> _Restore:
        """Changes nothing."""
        _required_name(body)
        service = view.service_named(body.name) if view is not None else None
        if view is not None and service is not None:
            snapshotchoice.refuse_shared(view, service, body)
        if view is not None and service is not None and is_replicated(service.spec.labels) and not body.slot:
            snapshots = await self._list_snapshots(view, self._chosen_node(view, body), body)
            body = replace(body, slot=snapshotchoice.choose_member(view, snapshots, body))
        node_id = self._chosen_node(view, body)
        if view is not None and service is None and not body.node and not body.repository.startswith("/"):
            node_id = choose_active_node(view, node_id)
        if view is not None and body.replace and not body.node:
            node_id = await self._node_with_directories(view, body, node_id)
        node = view.node_name(node_id) if view is not None else socket.gethostname()
        of_all_slots = await self._list_snapshots(view, node_id, replace(body, slot=0))
        backup_names = snapshotchoice.backup_names(view, body.name)
        snapshots = [one for one in of_all_slots if snapshotchoice.slot_of(one, body, backup_names) is not None]
        snapshot = snapshotchoice.choose(view, snapshots, body, node)
        names = _restored_names(snapshot, body)
        slot = snapshotchoice.slot_of(snapshot, body, backup_names)
        paths = {}
        if body.replace and view is not None and service is not None and slot:
            paths = inplace.select_paths(service, slot, names)
            names = {name: new for name, new in names.items() if name not in paths}
            if paths:
                filled = (await self._find_filled_paths(view, set(paths.values()))).get(node_id, ())
                inplace.check(view, body.name, node_id, paths, [row.name for row in filled], list(names))
        replaced = {name: new for name, new in names.items() if body.replace and not is_bind_name(name)}
        if view is not None and service is not None and is_replicated(service.spec.labels) and slot:
            slot = snapshotchoice.find_member_on(view, body.name, node_id, replaced) or slot
        by_leader = bool(replaced) and view is not None and bool(slot)
        if body.replace and view is not None and not by_leader:
            _require_unmanaged(view, node_id, names)
        request = TransferRequest(
            kind=TransferKind.RESTORE,
            service=body.name,
            slot=slot or 0,
            node=node_id,
            restored=replaced,
            origins={name: origin for name, origin in snapshot.origins.items() if name in replaced},
        )
        warning = ""
        if by_leader:
            # A refusal comes before the download.
            warning = (await self._start(request, dry_run=True, allow_empty=body.allow_empty_volumes)).warning
        order = RestoreOrder(snapshot=snapshot.id, names=names, replace=body.replace and not by_leader)
        if service is not None and is_replicated(service.spec.labels):
            order = replace(order, is_replicated=True)
        target = view.get(Node, node_id) if view is not None else None
        if service is not None and target is not None and target.has_level(RESTORED_COPY_LEVEL):
            order = replace(order, copy_of=service.spec.name)
        newer = snapshotchoice.list_newer(view, of_all_slots, snapshot, body.name)
        plan = RestorePlan(
            snapshot=_to_snapshot_view(view, snapshot, "" if body.snapshot else describe_skipped(snapshots, snapshot)),
            newer=[_to_snapshot_view(view, one) for one in newer],
            node=node,
            node_id=node_id if view is not None else "",
            replaced=[*replaced, *paths.values()],
            created=[new for name, new in names.items() if name not in replaced],
            warning=warning,
        )
        query = Query(repository=_resolve_repository(view, body), restore=order)
        volumes = [name if name in replaced else new for name, new in names.items()]
        directories = [
            RestoreOrder(snapshot=snapshot.id, names={name: ""}, directory=posixpath.normpath(path))
            for name, path in sorted(paths.items(), key=lambda entry: entry[1])
            if not any(path.startswith(f"{outer}/") for outer in paths.values())  # the outer one brings it along
        ]
        return _Restore(plan, node_id, query, [*volumes, *paths.values()], request if by_leader else None, directories)


def _to_transfer_request(kind: TransferKind, body: TransferBody) -> TransferRequest:
    if not body.service:
        raise InvalidArgument("the service's name is empty: shoal status --all lists the names")
    return TransferRequest(
        kind=kind,
        service=body.service,
        slot=body.slot,
        node=body.node,
        force=body.force,
        allow_empty=body.allow_empty_volumes,
    )


def _required_name(body: BackupBody) -> str:
    if not body.name:
        raise InvalidArgument("the name of the service or of the backup is empty")
    return body.name


def _resolve_repository(view: View | None, body: BackupBody) -> Repository:
    if not body.repository:
        service: Service | None = view.service_named(body.name) if view is not None else None
        if view is not None and not body.secret and not body.credentials:
            if service is not None:
                return backups.last_repository_of(view, service)
            if (site := view.site_backup()) is not None:  # it keeps the snapshots of removed services
                return backups.stored_repository(view, site.settings.location, site.settings.credentials)
        raise InvalidArgument("name a service with backups on a manager, or give --repository with its credentials")
    settings.check_location(body.repository)
    if body.secret and view is not None:
        return backups.repository_with(view, body.repository, body.secret)
    if not body.credentials:
        raise InvalidArgument("--repository needs --credentials FILE, or on a manager --secret NAME")
    settings.parse_credentials(body.credentials)
    return Repository(location=body.repository, credentials=body.credentials)


def _restored_names(snapshot: Snapshot, body: BackupBody) -> dict[str, str]:
    volumes, now = body.volumes or snapshot.volumes, time.time_ns()
    if unknown := sorted(set(volumes) - set(snapshot.volumes)):
        raise NotFound(f"snapshot {snapshot.id} has no volume {unknown[0]} (it has {', '.join(snapshot.volumes)})")
    if body.target and (body.replace or len(volumes) > 1):
        raise InvalidArgument("--to names one new volume: select it with --volume, and leave out --replace")
    return {name: body.target or old_copy_name(name, now, "restored") for name in volumes}


def _require_unmanaged(view: View, node_id: str, names: dict[str, str]) -> None:
    for volume_set in view.all(VolumeSet):
        members: list[Member] = volume_set.members if volume_set.node_id == node_id else []
        if members and (shared := set(volume_set.volumes) & set(names)):
            raise InvalidArgument(
                f"volume {min(shared)} belongs to service {members[0].service}, but the backup does not. "
                "Restore without --replace, and copy the data"
            )


def _to_snapshot_view(view: View | None, snapshot: Snapshot, warning: str = "") -> SnapshotView:
    owner = snapshot.owner
    if owner not in ("", MANUAL):
        owner = "this swarm" if owner == snapshotchoice.id_of_swarm(view) else f"swarm {owner[:12]}"
    return SnapshotView(
        id=snapshot.id,
        name=snapshot.name,
        time=listing.snapshot_time_text(snapshot),
        volumes=snapshot.volumes,
        owner=owner,
        node=snapshot.node,
        size=snapshot.size,
        files=snapshot.files,
        warning=warning,
        failed=snapshot.failed,
    )
