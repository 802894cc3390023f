"""Which snapshots belong to a service, and which one a restore takes. Pure."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from api.errors import Conflict, InvalidArgument, NotFound
from api.rules.volumes.volumenames import is_bind_name
from api.types.objects import Service
from api.types.volumepeers import Snapshot
from api.types.volumesets import VolumeSet
from api.types.volumeviews import BackupBody
from manager.data import origins
from manager.data.failedbackups import describe_damaged, without_failed
from manager.labels.definitions import is_replicated
from manager.store.view import View
from manager.volumes import defaultbackups
from manager.volumes.requests import is_scaled_away

MANUAL: Final = "manual"


def sets_of(view: View, service: str) -> list[tuple[VolumeSet, int]]:
    """The service's sets, each with the slot."""
    return [
        (volume_set, member.slot)
        for volume_set in view.all(VolumeSet)
        for member in volume_set.members
        if member.service == service
    ]


def backup_names(view: View | None, service: str) -> set[str]:
    """The names under which the service's volumes may have been backed up: its own, and its names before a rename."""
    if view is None:
        return {service}
    members = {member.service for volume_set, _ in sets_of(view, service) for member in volume_set.members}
    return {service} | {name for name in members if view.service_named(name) is None}


def slot_of(snapshot: Snapshot, body: BackupBody, names: Collection[str]) -> int | None:
    """The slot of a service's snapshot; 0 for a backup without a service; None if the request does not mean it."""
    service, _, number = snapshot.name.rpartition(".")
    if service in names and number.isdecimal() and len(number) < 7 and body.slot in (0, int(number)):
        return int(number)
    return 0 if snapshot.name == body.name and not body.slot else None


def _snapshots_of_removed_slots(view: View | None, body: BackupBody, snapshots: Sequence[Snapshot]) -> list[Snapshot]:
    """Those of replicas that were scaled away."""
    service = view.service_named(body.name) if view is not None else None
    if service is None:
        return []
    names = backup_names(view, body.name)
    selected = []
    for snapshot in snapshots:
        slot = slot_of(snapshot, body, names)
        if slot and is_scaled_away(service, slot):
            selected.append(snapshot)
    return selected


def choose_member(view: View, snapshots: Sequence[Snapshot], body: BackupBody) -> int:
    """For a replicated service: returns the slot of the snapshot that the user has named, or else of the newest one.
    It is 0 if there is none."""
    swarm = _own_swarm(view, snapshots)
    matching = [snapshot for snapshot in snapshots if snapshot.id.startswith(body.snapshot[:8])]
    newest = max(
        matching, key=lambda snapshot: (snapshot.owner == swarm, not snapshot.failed, snapshot.time), default=None
    )
    return 0 if newest is None else slot_of(newest, body, backup_names(view, body.name)) or 0


def find_member_on(view: View, service: str, node_id: str, volumes: Collection[str]) -> int:
    """For a replicated service: returns the slot that has these volumes on the node; 0 if there is none. Members are
    copies of each other, so that one can take another's snapshot, as it must while the other's node is down."""
    for volume_set, slot in sets_of(view, service):
        if volume_set.node_id == node_id and not set(volume_set.volumes).isdisjoint(volumes):
            return slot
    return 0


def refuse_shared(view: View, service: Service, body: BackupBody) -> None:
    """Raises Conflict for data that another service backs up. This one's snapshots lack it, or have an old state."""
    if body.snapshot or body.repository or view.site_backup() is None:
        return
    owners = defaultbackups.find_owners(view, service, body.slot)
    if owners := {name: owner for name, owner in owners.items() if not body.volumes or name in body.volumes}:
        raise Conflict(
            f"{body.name} shares data: {defaultbackups.describe_owners(owners)}. Restore it by that service's name. "
            f"For the snapshots of {body.name}, select its other data with --volume, or pass --snapshot"
        )


def choose(view: View | None, snapshots: Sequence[Snapshot], body: BackupBody, node: str) -> Snapshot:
    """Return the snapshot that the user has named, or else the newest one of the service's present data.

    Raises Conflict if the service would be restarted on other data that only has the same name.
    """
    swarm = _own_swarm(view, snapshots)
    candidates = _select_candidates(snapshots, body, swarm, node, _snapshots_of_removed_slots(view, body, snapshots))
    if not body.snapshot:
        # Only now, because the data of another swarm or replica must not take the place of damaged snapshots.
        if not (usable := without_failed(candidates)):
            others = [snapshot for snapshot in snapshots if snapshot.name == candidates[-1].name]
            raise Conflict(f"{body.name} has no usable backup: {describe_damaged(candidates, others)}")
        candidates = usable
    newest = candidates[-1]
    service = view.service_named(body.name) if view is not None else None
    # Another swarm's volumes are never this one's, so its snapshots count by their names.
    if body.snapshot or view is None or service is None or newest.owner != swarm:
        return newest
    slot = slot_of(newest, body, backup_names(view, body.name)) or 0
    present = origins.origins_of_slot(view, service, slot)
    wanted = _wanted_names(present, body.volumes)
    with_names = [snapshot for snapshot in candidates if not wanted or not wanted.isdisjoint(snapshot.volumes)]
    newer: list[Snapshot] = []
    for snapshot in reversed(with_names):
        if _has_present_data(snapshot, newer, present, wanted):
            if body.replace and slot in service.slots:
                _refuse_state_of_stop(defaultbackups.list_stopped_users(view, service, slot), snapshot, with_names)
            return snapshot
        newer.append(snapshot)
    if with_names:
        newest = with_names[-1]
    if not body.replace:
        return newest  # it goes into new volumes
    raise Conflict(
        f"the present data of {body.name} has no backup: snapshot {newest.id} is of an earlier volume or directory. "
        f"To replace the data with that, as after an accidental removal, pass --snapshot {newest.id}"
    )


def _refuse_state_of_stop(stopped: Collection[Service], chosen: Snapshot, snapshots: Sequence[Snapshot]) -> None:
    """After an accident, people stop the service first. That makes a snapshot of the damage, which is the newest."""
    first = min(stopped, key=lambda user: user.stopped_at, default=None)
    if first is None or chosen.time < first.stopped_at:
        return
    earlier = [snapshot for snapshot in snapshots if snapshot.time < first.stopped_at]
    before = f"The last one before the stop is {earlier[-1].id}" if earlier else "There is none from before the stop"
    raise Conflict(
        f"the newest snapshot, {chosen.id}, was made after {first.spec.name} was stopped, so it undoes no mistake from "
        f"before that. {before}. Choose with --snapshot"
    )


def list_newer(view: View | None, snapshots: Sequence[Snapshot], chosen: Snapshot, name: str) -> list[Snapshot]:
    """Those that a restore passes over, for whatever reason. Other replicas have other data, unless they are members.

    Args:
        snapshots: those of the service `name`, of all its slots.
    """
    service = view.service_named(name) if view is not None else None
    has_members = service is not None and is_replicated(service.spec.labels)
    body, names = BackupBody(name=name), backup_names(view, name)
    return [
        snapshot
        for snapshot in snapshots
        if snapshot.time > chosen.time
        and (has_members or slot_of(snapshot, body, names) in (0, slot_of(chosen, body, names)))
    ]


def _wanted_names(present: Mapping[str, str], selected: Sequence[str]) -> set[str]:
    if selected:
        return {name for name in selected if name in present}
    # A directory is restored into a new volume, so it replaces nothing.
    volumes = [name for name in present if not is_bind_name(name)]
    return set(volumes or present)


def _has_present_data(
    snapshot: Snapshot, newer: Sequence[Snapshot], present: Mapping[str, str], wanted: Collection[str]
) -> bool:
    """Return whether it has no other data under the wanted names."""
    common = [name for name in wanted if name in snapshot.volumes]
    if any(origins.is_superseded(snapshot, newer, name) for name in common):
        return False
    return all(origins.has_data(snapshot.volumes, snapshot.origins, name, present[name]) for name in common)


def _select_candidates(
    snapshots: Sequence[Snapshot], body: BackupBody, swarm: str, node: str, of_removed_slots: Collection[Snapshot]
) -> list[Snapshot]:
    """Return those of this swarm, or of this host for manual backups, or else all. The newest is the last one."""
    matching = [snapshot for snapshot in snapshots if snapshot.id.startswith(body.snapshot[:8])]
    if not matching:
        wanted = f"snapshot {body.snapshot}" if body.snapshot else "snapshot"
        owner = f"replica {body.slot} of {body.name}" if body.slot else body.name
        raise NotFound(f"the repository has no {wanted} of {owner}; shoal volume backups lists them")
    if body.snapshot and len(matching) > 1:
        raise InvalidArgument(f"several snapshots begin with {body.snapshot}")
    own = [
        snapshot
        for snapshot in matching
        if (snapshot.node in ("", node) if snapshot.owner == MANUAL else snapshot.owner == swarm)
    ]
    matching = own or matching
    # A replica that was scaled away gives way only to this swarm's snapshots of the other replicas.
    remaining = [snapshot for snapshot in matching if snapshot not in of_removed_slots]
    if any(snapshot.owner == swarm for snapshot in remaining):
        matching = remaining
    if len({snapshot.name.rpartition(".")[2] for snapshot in matching}) > 1:
        names = sorted({snapshot.name for snapshot in matching})
        raise InvalidArgument(f"the repository has snapshots of {', '.join(names)}: choose one with --slot")
    return matching


def id_of_swarm(view: View | None) -> str:
    cluster = view.cluster() if view is not None else None
    return cluster.id if cluster is not None else ""


def _own_swarm(view: View | None, snapshots: Sequence[Snapshot]) -> str:
    """Until a restored site has snapshots of its own, those of the swarm from which it was restored count as such."""
    site = view.site_backup() if view is not None else None
    lineage = [id_of_swarm(view)]
    if site is not None:
        lineage += site.ancestors
    owners = {snapshot.owner for snapshot in snapshots}
    return next((swarm for swarm in lineage if swarm in owners), lineage[0])
