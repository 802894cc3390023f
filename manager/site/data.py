"""The volumes and directories that the old swarm's services had, and the snapshots that bring them back. Pure."""

import posixpath
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from api.errors import Conflict
from api.rules.specs import templates
from api.rules.volumes.volumenames import is_bind_name
from api.types.mountsharing import has_path, holds_data, place_of
from api.types.objects import Node, Service, TaskState
from api.types.swarm import Mount
from api.types.volumeidentity import origin_of_directory
from api.types.volumepeers import Snapshot
from api.types.volumesets import Member, VolumeSet
from base.hostsocket import DOCKER
from manager.data import origins, records
from manager.data.locations import location_of
from manager.labels.backuppolicy import bind_sources
from manager.labels.volumelabels import volume_names
from manager.site import contents
from manager.store.view import View


class NodePlace(NamedTuple):
    """A volume or a directory of an old node."""

    node_id: str
    name: str

    @property
    def is_directory(self) -> bool:
        return self.name.startswith("/")


class Source(NamedTuple):
    """The snapshot from which a volume is restored, and the slot whose backup it is."""

    member: Member
    snapshot: Snapshot


def list_places(old: View) -> dict[NodePlace, list[Member]]:
    """Each with the slots that mount it, also read-only. The tasks of a global service have the slot 0."""
    members_by_place: dict[NodePlace, list[Member]] = {}
    for service in contents.restored_services(old):
        template = contents.proven_spec(old, service).task_template
        mounts = data_directories_of(service, template.container_spec.mounts)
        sources = [path for path in map(place_of, mounts) if path.startswith("/")]
        container = template.container_spec
        volumes = replace(container, mounts=[mount for mount in container.mounts if not has_path(mount)])
        template = replace(template, container_spec=volumes)
        for number, node_id in _nodes_of_slots(old, service, has_directories=bool(sources)):
            known = templates.make_context(service_name=service.spec.name, labels=service.spec.labels, slot=number)
            paths = [templates.expand(path, known, "bind mount") for path in sources]
            for name in dict.fromkeys([*volume_names(service, number, template), *paths]):
                members_by_place.setdefault(NodePlace(node_id, name), []).append(
                    Member(service=service.spec.name, slot=number)
                )
    return members_by_place


def data_directories_of(service: Service, mounts: Sequence[Mount]) -> list[Mount]:
    """The mounts of a host's paths whose files the service needs on a new host."""
    if service.spec.mode.on_each_node:  # what a global service only reads belongs to its host
        mounts = [mount for mount in mounts if not mount.read_only]
    return [mount for mount in mounts if has_path(mount) and holds_data(place_of(mount))]


def _nodes_of_slots(old: View, service: Service, *, has_directories: bool) -> list[tuple[int, str]]:
    """A global service, or one with only directories, records no homes, so its tasks have to tell."""
    homes = [(number, slot.home) for number, slot in contents.kept_slots(service).items()]
    if homes:
        return homes
    tasks = sorted(old.tasks_of_service(service.id), key=lambda task: task.meta.created_at)
    ran = [task for task in tasks if task.status.ran_at and task.desired_state < TaskState.REMOVE]
    if service.spec.mode.on_each_node:
        return sorted({(0, task.node_id) for task in ran if old.get(Node, task.node_id) is not None})
    if ran or not has_directories:
        last_nodes = {task.slot: task.node_id for task in ran}
        return list(last_nodes.items())
    # At scale 0, or before its first start, no task tells. Its directories may have files all the same.
    location = location_of(old, service.spec.labels)
    return [(1, location.node_id if location is not None else "")]


def source_of(
    old: View,
    place: NodePlace,
    members: Sequence[Member],
    snapshots: Mapping[str, Sequence[Snapshot]],
    owners: Sequence[str],
) -> Source | None:
    """The newest snapshot of the data, never one of another site in the repository, or of other data with its name.

    Args:
        snapshots: by service name, those in the service's repository.
        owners: the IDs of the swarms that the site has had, the latest first.
    """
    newer: list[Snapshot] = []
    for source in _named_sources(old, place, members, snapshots, owners):
        if _has_present_data(old, place, source) and not origins.is_superseded(source.snapshot, newer, place.name):
            return source
        newer.append(source.snapshot)
    return None


def other_data_of(
    old: View,
    place: NodePlace,
    members: Sequence[Member],
    snapshots: Mapping[str, Sequence[Snapshot]],
    owners: Sequence[str],
) -> Source | None:
    """Return the newest snapshot of other data with this name, which a user may still choose."""
    candidates = _named_sources(old, place, members, snapshots, owners)
    return next((source for source in candidates if not _has_present_data(old, place, source)), None)


def find_newer_other_data(
    old: View,
    place: NodePlace,
    members: Sequence[Member],
    snapshots: Mapping[str, Sequence[Snapshot]],
    owners: Sequence[str],
) -> Source | None:
    """Return the newest snapshot with this name, if it has other data than the saved state names.

    Its volume may have replaced that one after the state was saved, or may have been an accident. Only the user knows.
    """
    newest = next(iter(_named_sources(old, place, members, snapshots, owners)), None)
    return None if newest is None or _has_present_data(old, place, newest) else newest


def _has_present_data(old: View, place: NodePlace, source: Source) -> bool:
    service = old.service_named(source.member.service)
    snapshot = source.snapshot
    assert service is not None
    origin = ""
    if is_bind_name(place.name):
        template = contents.proven_spec(old, service).task_template
        path = bind_sources(service, source.member.slot, template).get(place.name)
        origin = origin_of_directory(path) if path is not None else ""
    for volume_set in old.all(VolumeSet):
        if volume_set.node_id == place.node_id and source.member in volume_set.members:
            origin = origins.origins_of_set(volume_set).get(place.name, origin)
    return origins.has_data(snapshot.volumes, snapshot.origins, place.name, origin)


def _named_sources(
    old: View,
    place: NodePlace,
    members: Sequence[Member],
    snapshots: Mapping[str, Sequence[Snapshot]],
    owners: Sequence[str],
) -> list[Source]:
    """Return the site's snapshots with this name: the latest swarm's first, and of those the newest."""
    candidates = []
    for member in members:
        earlier = _with_earlier_names(old, member) | _find_removed_users(old, place, member)
        names = {f"{name.service}.{name.slot}" for name in earlier}
        for snapshot in snapshots.get(member.service, ()):
            if snapshot.name in names and snapshot.owner in owners and place.name in snapshot.volumes:
                candidates.append(Source(member, snapshot))
    return sorted(candidates, key=lambda source: rank_source(source, owners))


def rank_source(source: Source, owners: Sequence[str]) -> tuple[int, int]:
    """The lowest has the latest data. Clocks are compared only within a swarm."""
    return owners.index(source.snapshot.owner), -source.snapshot.time


def _with_earlier_names(old: View, member: Member) -> set[Member]:
    """A renamed service has taken over the set, and with it the snapshots, of the removed one."""
    sets = [volume_set for volume_set in old.all(VolumeSet) if member in volume_set.members]
    others = [other for volume_set in sets for other in volume_set.members if other.slot == member.slot]
    return {member} | {other for other in others if old.service_named(other.service) is None}


def _find_removed_users(old: View, place: NodePlace, member: Member) -> set[Member]:
    """A directory is in no set, so the records of the stack's removed services show who else has backed it up."""
    service = old.service_named(member.service)
    assert service is not None
    path = bind_sources(service, member.slot, contents.proven_spec(old, service).task_template).get(place.name)
    if path is None:
        return set()
    return {
        Member(service=name, slot=1)
        for name, row in records.removed_records(old, records.stack_of(service.spec)).items()
        if row.removed is not None and row.node_id == place.node_id
        if any(mount.place == posixpath.normpath(path) for mount in row.removed.mounts)
    }


def current_set(new: View, place: NodePlace, members: Sequence[Member]) -> VolumeSet | None:
    """The set by which a node of the new swarm has the volume: after its restore, or because the host has survived."""
    for volume_set in new.all(VolumeSet):
        is_there = new.get(Node, volume_set.node_id) is not None and place.name in volume_set.identities
        if is_there and place.name not in volume_set.missing and not set(members).isdisjoint(volume_set.members):
            return volume_set
    return None


def check_survivors(old: View, new: View) -> None:
    """Before a restore. Raises Conflict if a node has a volume that would pass for the site's data, but is not the one
    that the old swarm used. A restored volume has a new creation time, so a host of an earlier rehearsal has such."""
    for place, members in list_places(old).items():
        own_set = current_set(new, place, members)
        if own_set is None:
            continue
        originals = [volume_set.identities.get(place.name) for volume_set in old.all(VolumeSet)]
        if own_set.identities[place.name] not in originals:
            node = new.node_name(own_set.node_id)
            raise Conflict(
                f"node {node} has a volume {place.name} that is not the one in the backup's state, for "
                f"example from a rehearsal. If you do not need it, run there: {DOCKER} volume rm {place.name}"
            )
