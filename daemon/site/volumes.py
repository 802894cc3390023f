"""The data of a site's restore: what there is of each volume and directory, and the restores of the volumes."""

import asyncio
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Final

from msgspec.structs import replace

from api.errors import Conflict, ShoalError
from api.rules.labels.backuplabels import covers_mount
from api.types.labels import BACKUP
from api.types.mountsharing import has_path, place_of
from api.types.objects import Node, Service
from api.types.site import DECLARED_DISPOSABLE, EXTERNAL, FAILED, NO_BACKUP, PRESENT, RESTORE, SCHEDULED, DataPlan
from api.types.volumeorders import Repository
from api.types.volumepeers import RestoreOrder, Snapshot
from api.types.volumesets import Member, VolumeSet
from api.types.volumeviews import BackupBody, PathsBody
from daemon.features.volumes.api import PATHS_MAX, VolumeApi
from daemon.features.volumes.listing import snapshot_time_text
from daemon.site.repository import SiteRepository
from manager.data.failedbackups import describe_damaged, describe_skipped, without_failed
from manager.labels.backuppolicy import has_default, is_project_path, uses_site_repository
from manager.manager import Manager
from manager.site import coverage, data
from manager.site.coverage import Piece, Snapshots
from manager.site.data import NodePlace, Source
from manager.site.report import time_text
from manager.store.view import View
from manager.volumes.backups import repository_of, with_last_label
from manager.volumes.targets import is_ready, other_set_on, serving_nodes

POLL_S: Final = 0.1
TRANSFER_S: Final = 300.0
"""The last step of a restore only renames volumes, but it waits without end for a node that is down."""
HAS_FILES: Final = (
    "it has files, which stay. Unless this node has backed them up or restored them, or they equal the snapshot, they "
    "hold its services, and the restore names the way on"
)


@dataclass
class Item:
    """A volume or a directory, and how far its restore has come."""

    place: NodePlace
    members: list[Member]
    node_id: str
    """In the new swarm."""
    state: str = NO_BACKUP
    source: Source | None = None
    message: str = ""
    newer: Source | None = None
    """A snapshot of another volume with this name, which is newer than `source`."""
    skipped: str = ""
    """A sentence about a failed backup that is newer than `source`."""
    name_in_snapshot: str = ""
    """Of a directory."""
    had_files: bool = False
    """The directory had files before this attempt."""


class SiteVolumes:
    def __init__(
        self,
        manager: Manager,
        api: VolumeApi,
        old: View,
        successors: Mapping[str, str],
        site: Repository,
        owners: Sequence[str],
        cache: Path,
    ) -> None:
        """`owners`: as for `data.source_of`."""
        self._manager, self._api, self._old = manager, api, old
        self._successors, self._site, self._owners = successors, site, owners
        self._cache = cache
        self._items: list[Item] = []
        self._others: list[Piece] = []
        """The data for which no service waits."""
        self._repositories: dict[str, Repository] = {}
        """By snapshot ID."""
        self._unread: list[str] = []
        """A sentence for each repository of a dropped label that cannot be read."""
        self.newer_elsewhere: list[str] = []
        """A sentence for each piece of which another of the site's swarms has a newer snapshot."""

    # --- the survey -----------------------------------------------------------------------------------------------

    async def survey_restorable_data(self, waiting: Sequence[Service], swarms: Collection[str]) -> None:
        """Find out what there is of the data of these services. Changes nothing. `swarms`: all of the site."""
        names = {service.spec.name for service in waiting}
        new = await self._manager.current_view()
        users = {member.service for members in data.list_places(self._old).values() for member in members}
        listed, errors = await self._snapshots_by_service(users if names else set())
        snapshots = {name: without_failed(of_service) for name, of_service in listed.items()}
        pieces = {}
        present = {
            member
            for place, members in data.list_places(self._old).items()
            if data.current_set(new, place, members) is not None
            for member in members
        }
        for piece in coverage.assess_data(self._old, snapshots, self._owners, present):
            members = [use.member for use in piece.uses if not self._was_scaled_away(new, use.member)]
            if piece.place is None:
                self._others.append(piece)
            elif any(member.service in names for member in members):
                successor = self._successors.get(piece.place.node_id, next(iter(self._successors.values())))
                self._items.append(Item(piece.place, list(dict.fromkeys(members)), successor))
                pieces[piece.place] = piece
        existing = await self._on_nodes()
        new = await self._manager.current_view()
        for item in self._items:
            piece, current = pieces[item.place], data.current_set(new, item.place, item.members)
            failures = [errors[member.service] for member in item.members if member.service in errors]
            is_there = (item.node_id, item.place.name) in existing
            if current is not None:
                item.state, item.node_id = PRESENT, current.node_id
            elif item.place.is_directory and is_there and (piece.source is None or _may_be_shared(piece)):
                item.state = PRESENT
            elif item.place.is_directory and piece.source is not None:
                item.name_in_snapshot = _find_name_in_snapshot(piece, piece.source)
                item.skipped = describe_skipped(listed[piece.source.member.service], piece.source.snapshot)
                # Files there may come from a checkout or a package. Only the node can tell them from the data.
                item.state, item.source, item.had_files = RESTORE, piece.source, is_there
                item.message = HAS_FILES if is_there else ""
            elif piece.source is not None:
                # Not from a replica that the user has scaled away since the first attempt, if another has a snapshot.
                own = data.source_of(self._old, item.place, item.members, snapshots, self._owners)
                item.state, item.source = RESTORE, own or piece.source
                item.newer = data.find_newer_other_data(self._old, item.place, item.members, snapshots, self._owners)
                item.skipped = describe_skipped(listed[item.source.member.service], item.source.snapshot)
            elif failures and (piece.state == SCHEDULED or not item.place.is_directory):
                item.state, item.message = FAILED, failures[0]  # the repository may well have a snapshot
            elif is_there:
                item.state = PRESENT
            elif piece.state == DECLARED_DISPOSABLE:
                item.state = DECLARED_DISPOSABLE
            elif damage := _find_damage(piece, listed):
                item.message = damage
            elif item.place.is_directory:
                item.message = f"copy it to {new.node_name(item.node_id)}"
            elif other := data.other_data_of(self._old, item.place, item.members, snapshots, self._owners):
                item.message = _describe_other_data(other)
        needed = {item.place for item in self._items if item.state != PRESENT}
        self.newer_elsewhere = list(self._find_newer_data(needed, snapshots, swarms))
        self._check_room(new)

    def _find_newer_data(
        self, needed: Collection[NodePlace], snapshots: Snapshots, swarms: Collection[str]
    ) -> Iterator[str]:
        # Only names count here: a swarm that was restored without its data has other volumes than the one before it.
        by_name = {name: [replace(snapshot, origins={}) for snapshot in listed] for name, listed in snapshots.items()}
        pieces = coverage.assess_data(self._old, by_name, self._owners)
        taken = {piece.place: piece.source for piece in pieces if piece.place in needed}
        for swarm in sorted(swarms):
            for piece in coverage.assess_data(self._old, by_name, [swarm]):
                if piece.place is not None and piece.place in taken and piece.source is not None:
                    own, other = taken[piece.place], piece.source.snapshot
                    if own is None or other.time > own.snapshot.time:
                        time = time_text(other.time)[:19]
                        yield f"swarm {swarm} has newer data of {piece.name}, in snapshot {other.id} of {time}Z"

    def _was_scaled_away(self, new: View, member: Member) -> bool:
        """By the user, after the first attempt. That lets a service start on fewer hosts than it had."""
        service, before = new.service_named(member.service), self._old.service_named(member.service)
        if service is None or before is None or member.slot not in service.slots or member.slot not in before.slots:
            return False
        is_removed = service.slots[member.slot].removed_at and not before.slots[member.slot].removed_at
        # At scale 0 no replica starts, so all of them still get their data.
        return bool(is_removed) and any(not slot.removed_at for slot in service.slots.values())

    def _check_room(self, new: View) -> None:
        """A node has one volume of each name, so replicas with their own copies need as many nodes as before."""
        nodes = sum(map(is_ready, new.all(Node)))
        by_name: dict[str, list[Item]] = {}
        for item in self._items:
            if item.state in (RESTORE, PRESENT) and not item.place.is_directory:
                by_name.setdefault(item.place.name, []).append(item)
        for items in by_name.values():
            items.sort(key=lambda item: (item.state != PRESENT, item.members[0].slot))
            for item in items[nodes:]:
                item.state = FAILED
                item.message = (
                    f"{len(items)} replicas have their own copy of it, so they need {len(items)} nodes. Add nodes, or "
                    f"after this restore run shoal scale {item.members[0].service}={nodes}"
                )

    async def _snapshots_by_service(self, names: set[str]) -> tuple[dict[str, list[Snapshot]], dict[str, str]]:
        """By service name: the snapshots in its repository, or why that cannot be read."""
        listed: dict[Repository, list[Snapshot] | ShoalError] = {}
        snapshots, errors = {}, {}
        for name in sorted(names):
            try:
                repository = self._repository_of(name)
            except ShoalError as error:
                errors[name] = error.message
                continue
            if repository is None:
                continue
            if repository not in listed:
                listed[repository] = await self._list_snapshots(repository)
            result = listed[repository]
            if isinstance(result, ShoalError):
                errors[name] = result.message
            else:
                snapshots[name] = sorted([*result, *await self._list_former(name)], key=lambda one: one.time)
                self._repositories |= {snapshot.id: repository for snapshot in result}
        return snapshots, errors

    async def _list_former(self, name: str) -> list[Snapshot]:
        """After a label with its own repository was dropped, that one may still have the newest snapshots."""
        service = self._old.service_named(name)
        if service is None or not has_default(service):
            return []
        former = with_last_label(self._old, service)
        if uses_site_repository(former):
            return []
        try:
            own = replace(repository_of(self._old, former), read_only=True)
            result = await self._list_snapshots(own)
        except ShoalError as error:
            result = error
        if isinstance(result, ShoalError):
            self._unread.append(f"the earlier repository of {name} may have newer data: {result.message}")
            return []
        self._repositories |= {snapshot.id: own for snapshot in result}
        return result

    async def _list_snapshots(self, repository: Repository) -> list[Snapshot] | ShoalError:
        try:
            restic = SiteRepository(repository, self._cache)
            if repository != self._site:
                await restic.open()
            return await restic.snapshots()
        except ShoalError as error:
            return error

    def _repository_of(self, name: str) -> Repository | None:
        """After the first attempt, the user may have corrected the restored service's labels or its secret."""
        new = self._manager.store.view()
        view = new if new.service_named(name) is not None else self._old
        service = view.service_named(name)
        if service is not None and uses_site_repository(service):
            return self._site
        if service is None or BACKUP not in service.spec.labels:
            return None
        own = repository_of(view, service)
        return Repository(location=own.location, credentials=own.credentials, read_only=True)

    async def _on_nodes(self) -> set[tuple[str, str]]:
        """Node and name of the volumes and directories with files: a user has copied them, or the host has survived."""
        if not self._items:
            return set()
        volumes = (await self._api.list_volumes("", sizes=False)).volumes
        existing = {(row.node_id, row.name) for row in volumes if not row.empty and not row.current}
        paths = sorted({item.place.name for item in self._items if item.place.is_directory})
        for start in range(0, len(paths), PATHS_MAX):
            rows = (await self._api.list_directories(PathsBody(paths=paths[start : start + PATHS_MAX]))).volumes
            existing |= {(row.node_id, row.name) for row in rows}
        return existing

    # --- the restores ---------------------------------------------------------------------------------------------

    async def restore(self, *, allow_empty: bool) -> None:
        """All nodes at once, and on each node one snapshot after the other. A failure stays with its volumes."""
        self._hold_inner_directories((FAILED,) if allow_empty else (FAILED, NO_BACKUP))
        by_node: dict[str, list[Item]] = {}
        for item in self._items:
            if item.state == RESTORE:
                by_node.setdefault(item.node_id, []).append(item)
        async with asyncio.TaskGroup() as group:
            for items in by_node.values():
                group.create_task(self._restore_all(items), name="site/node")

    def _hold_inner_directories(self, lacking: Collection[str]) -> None:
        """A restored directory gives those above it files, and the next attempt would take these for their data."""
        absent = [item for item in self._items if item.place.is_directory and item.state in lacking]
        for item in self._items:
            if not item.place.is_directory or item.state != RESTORE:
                continue
            for outer in absent:
                if outer.node_id == item.node_id and PurePosixPath(item.place.name).is_relative_to(outer.place.name):
                    item.state, item.message = FAILED, f"{outer.place.name} has to be there first"

    async def _restore_all(self, items: list[Item]) -> None:
        await self._restore_directories([item for item in items if item.place.is_directory])
        items = [item for item in items if not item.place.is_directory]
        while items:
            source = items[0].source
            assert source is not None
            together = [item for item in items if item.source == source]
            items = [item for item in items if item.source != source]
            try:
                await self._restore(source, together)
            except ShoalError as error:
                for item in together:
                    item.state, item.message = FAILED, error.message

    async def _restore_directories(self, items: list[Item]) -> None:
        """The outer ones come first, and bring those within them along, unless these have newer snapshots."""
        done: list[Item] = []
        for item in sorted(items, key=lambda item: PurePosixPath(item.place.name)):
            path, source = PurePosixPath(item.place.name), item.source
            assert source is not None
            outer = next((other for other in reversed(done) if path.is_relative_to(other.place.name)), None)
            order = RestoreOrder(snapshot=source.snapshot.id, names={item.name_in_snapshot: ""}, directory=str(path))
            try:
                if outer is not None and (outer.state == FAILED or await self._came_along(item, outer)):
                    item.state, item.message, item.source = outer.state, outer.message, outer.source
                    continue
                # Files that were not there before are the older ones of the outer directory's snapshot.
                order = replace(order, replace=outer is not None and not item.had_files)
                old = await self._api.restore_directory(item.node_id, self._repositories[source.snapshot.id], order)
                item.state, item.message = PRESENT, f"what was there is kept as {', '.join(old)}" if old else ""
            except ShoalError as error:
                manual = _describe_manual_restore(self._manager.store.view(), item, source)
                item.state, item.message = FAILED, f"{error.message}. {manual}"
            done.append(item)

    async def _came_along(self, inner: Item, outer: Item) -> bool:
        """Whether the outer directory has brought files for the inner one that are as new as its own snapshot."""
        assert inner.source is not None
        assert outer.source is not None
        if data.rank_source(inner.source, self._owners) < data.rank_source(outer.source, self._owners):
            return False
        rows = (await self._api.list_directories(PathsBody(paths=[inner.place.name]))).volumes
        return any(row.node_id == inner.node_id for row in rows)

    async def _restore(self, source: Source, items: list[Item]) -> None:
        volume_set = await self._idle_set(source.member)  # an interrupted restore may have begun its last step
        missing = [item for item in items if not self._has_arrived(item)]
        if not missing:
            return
        repository = self._repositories[source.snapshot.id]
        body = BackupBody(
            name=source.member.service,
            slot=source.member.slot,
            node=self._choose_target(volume_set, items[0].node_id),
            repository=repository.location,
            credentials=repository.credentials,
            volumes=[item.place.name for item in missing],
            snapshot=source.snapshot.id,
            replace=True,
            allow_empty_volumes=True,  # for directories, which `obstacle` covers
        )
        await self._api.restore(body)
        volume_set = await self._idle_set(source.member)
        if not all(map(self._has_arrived, missing)):
            error = volume_set.outcomes[-1].error if volume_set is not None and volume_set.outcomes else ""
            raise Conflict(error or "the restored volume has not become the service's data")

    def _has_arrived(self, item: Item) -> bool:
        current = data.current_set(self._manager.store.view(), item.place, item.members)
        if current is not None:
            item.state, item.node_id = PRESENT, current.node_id
        return current is not None

    def _choose_target(self, volume_set: VolumeSet | None, successor: str) -> str:
        """The node that has the set's other volumes, or the successor, unless the service cannot run there."""
        if volume_set is None:
            return successor
        if volume_set.node_id not in self._successors:
            return volume_set.node_id
        view = self._manager.store.view()
        suitable = serving_nodes(view, volume_set)[0]
        suitable = [node_id for node_id in suitable if other_set_on(view, volume_set, node_id) is None]
        if suitable and successor not in suitable:
            return suitable[0]
        return successor

    async def _idle_set(self, member: Member) -> VolumeSet | None:
        deadline = self._manager.store.clock.monotonic() + TRANSFER_S
        view = await self._manager.current_view()
        while True:
            current_set = next((volume_set for volume_set in view.all(VolumeSet) if member in volume_set.members), None)
            if current_set is None or current_set.transfer is None:
                return current_set
            if self._manager.store.clock.monotonic() > deadline:
                raise Conflict(f"the restore has not ended: {current_set.transfer.waiting or 'see shoal volume ls'}")
            await asyncio.sleep(POLL_S)
            view = self._manager.store.view()

    # --- the result -----------------------------------------------------------------------------------------------

    def _items_of(self, service: Service) -> list[Item]:
        return [item for item in self._items if any(member.service == service.spec.name for member in item.members)]

    def restored_for(self, service: Service) -> dict[str, list[str]]:
        """As `SiteRestore.restored`. It lacks what an earlier attempt has restored, whose snapshot is unknown."""
        restored: dict[str, list[str]] = {}
        for item in self._items_of(service):
            if item.state == PRESENT and item.source is not None:
                restored.setdefault(item.source.snapshot.id, []).append(item.name_in_snapshot or item.place.name)
        return restored

    def why_blocked(self, service: Service, *, allow_empty: bool) -> str:
        """Why the service must not start. Nothing lets it start empty while its data may be in a repository."""
        items = self._items_of(service)
        for item in items:
            if item.state == FAILED:
                return f"{item.place.name} was not restored: {item.message}"
        lacking = sorted({item.place.name for item in items if item.state == NO_BACKUP})
        if lacking and not allow_empty:
            return f"{', '.join(lacking)} cannot be restored. Copy it to its node, or pass --allow-empty-volumes"
        return ""

    def notes(self) -> Iterator[str]:
        yield from self.newer_elsewhere
        yield from self._unread
        yield from dict.fromkeys(item.skipped for item in self._items if item.skipped)
        for item in self._items:
            if item.newer is not None:
                command = _format_restore_command(item.newer)
                yield f"another volume with the name {item.place.name} has a newer backup, which {command} restores"
        for piece in self._others:
            if piece.state == NO_BACKUP:
                yield f"{piece.name} of {', '.join(piece.services)} has no backup, and is not restored"
            elif piece.state == EXTERNAL:
                yield f"{piece.name} of {', '.join(piece.services)} is not restored: its own storage must still have it"

    def nodes_of(self, service: Service) -> dict[str, str]:
        """By the ID of a lost node, the node that now has the service's volumes from there."""
        volumes = [item for item in self._items_of(service) if item.state == PRESENT and not item.place.is_directory]
        return {item.place.node_id: item.node_id for item in volumes}

    def rows(self) -> list[DataPlan]:
        new = self._manager.store.view()
        return [
            DataPlan(
                name=item.place.name,
                services=[f"{member.service}.{member.slot}" for member in item.members],
                node=new.node_name(item.node_id),
                state=item.state,
                snapshot=item.source.snapshot.id if item.source is not None else "",
                time=snapshot_time_text(item.source.snapshot) if item.source is not None else "",
                message=item.message,
            )
            for item in sorted(self._items, key=lambda item: item.place.name)
        ]


def _may_be_shared(piece: Piece) -> bool:
    """Only a label gets a path on shared storage into a snapshot. Its files there are newer than any backup."""
    is_named = any(covers_mount(use.service.spec.labels, use.mount) for use in piece.uses if use.mount.type == "bind")
    return is_named and not any(is_project_path(use.service, place_of(use.mount)) for use in piece.uses)


def _format_restore_command(source: Source) -> str:
    member = source.member
    return f"shoal volume restore {member.service} --slot {member.slot} --replace --snapshot {source.snapshot.id}"


def _describe_other_data(source: Source) -> str:
    return f"only another volume with this name has a backup, which {_format_restore_command(source)} restores"


def _find_name_in_snapshot(piece: Piece, source: Source) -> str:
    names = [coverage.name_in_snapshots(use) for use in piece.uses if use.member == source.member]
    return next(name for name in names if name in source.snapshot.volumes)


def _find_damage(piece: Piece, listed: Snapshots) -> str:
    of_piece = []
    for use in piece.uses:
        name = coverage.name_in_snapshots(use) if has_path(use.mount) else piece.place and piece.place.name
        of_piece += [snapshot for snapshot in listed.get(use.member.service, ()) if name in snapshot.volumes]
    return describe_damaged(of_piece)


def _describe_manual_restore(view: View, item: Item, source: Source) -> str:
    """How a user gets a directory or a file back that the node has refused to restore."""
    name, node = item.name_in_snapshot, view.node_name(item.node_id)
    command = f"shoal volume restore {source.member.service} --slot {source.member.slot} --volume {name} --node {node}"
    command += f" --snapshot {source.snapshot.id}"
    return f"{command} puts its files into a volume. Copy them to this path"
