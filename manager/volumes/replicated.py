"""When a member of a replicated service gives up its volumes, and starts empty. Pure."""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from api.errors import Conflict
from api.types.labelstate import SlotStatus
from api.types.objects import Node, Service
from api.types.volumeidentity import EmptyStart
from api.types.volumeorders import TransferRequest
from api.types.volumesets import OldCopy, OldCopyKind, TransferKind, VolumeSet
from manager.controlapi.lookup import find_node
from manager.data.homes import with_home
from manager.data.membership import may_run, services_of, without_homes
from manager.data.places import replicas_of
from manager.data.volumesets import describe_wait_for_members, find_removed_members, find_surviving_members
from manager.labels.definitions import is_replicated
from manager.replication import members, seeds
from manager.store.view import View
from manager.volumes.identity import deleted_set_copy_id


def is_replaceable(view: View, volume_set: VolumeSet, now: int) -> bool:
    """Whether the set's node was removed, and the other members can fill a new volume. Without their majority, the
    lost volume may have the only copy of a write, and empty members could outvote the one that has the data."""
    if volume_set.transfer is not None or view.get(Node, volume_set.node_id) is not None:
        return False
    services = [service for service, _ in services_of(view, volume_set)]
    if len(services) != 1 or not is_replicated(services[0].spec.labels):
        return False
    return members.has_majority(services[0], view.tasks_of_service(services[0].id), view.by_id(Node), now)


def find_set_to_give_up(view: View, request: TransferRequest) -> VolumeSet | None:
    """By adopting a member's intact volumes where they are, the user states that they have the service's data. That
    replaces the majority for one member of a removed node. It is only one, because two could outvote the survivor.

    Raises:
        Conflict: an earlier replacement may not have its copy yet.
    """
    service = view.service_named(request.service)
    if service is None or not is_replicated(service.spec.labels) or not request.adopts or request.restored:
        return None
    survivor = find_surviving_members(view, service).get(request.slot)
    if survivor is None or survivor.node_id != find_node(view, request.node).id:
        return None
    lost = find_removed_members(view, service)
    if not lost:
        return None
    if reason := describe_wait_for_members(view, service):
        raise Conflict(f"no further member of {service.spec.name} may start empty yet. {reason}")
    return lost[0]


def without_member(view: View, volume_set: VolumeSet, now: int) -> Service:
    """Returns the service after the loss of a replaceable set. Snapshots of that volume no longer count as the
    service's data, so a backup is due at once."""
    (service,) = without_homes(view, volume_set, now) or [service for service, _ in services_of(view, volume_set)]
    slots = dict(service.slots)
    for _, number in services_of(view, volume_set):
        if (slot := slots.get(number)) is not None:
            backup = replace(slot.backup, started_at=0) if slot.backup is not None else None
            start = EmptyStart(since=now, lost_set=volume_set.id if _may_continue(slot, volume_set) else "")
            slots[number] = replace(slot, backup=backup, empty_start=start)
    return replace(service, slots=slots)


def _may_continue(slot: SlotStatus, lost: VolumeSet) -> bool:
    """Whether the member may use its last copy if its host joins again. The majority then brings it up to date. But
    several copies from before an adoption, or of members that were scaled away, could outvote the current data."""
    is_superseded = slot.empty_start is not None and slot.empty_start.since > lost.epoch
    return not is_superseded and not slot.removed_at


def after_adoption(view: View, given_up: VolumeSet, now: int) -> Service:
    """Returns the service after the user has chosen a survivor's data. That supersedes the copies of all lost members,
    although only one of them is replaced now."""
    service = without_member(view, given_up, now)
    slots = {
        number: slot if view.get(Node, slot.home) is not None else replace(slot, empty_start=EmptyStart(since=now))
        for number, slot in service.slots.items()
    }
    return replace(service, slots=slots)


def plan_outdated_member(view: View, volume_set: VolumeSet, now: int) -> tuple[Service, VolumeSet] | None:
    """For a member that was scaled away, if the remaining ones do not have the lowest numbers. A renamed or newly
    deployed service begins with those, and could not tell the outdated data from the current, so it is set aside.

    Returns:
        The service, and a remaining member's set, which keeps the record of the old copy. None for any other set.
    """
    users = list(services_of(view, volume_set))
    if len(users) != 1 or volume_set.transfer is not None:
        return None
    ((service, number),) = users
    if not is_replicated(service.spec.labels) or number not in service.slots or not service.slots[number].removed_at:
        return None
    present = [other for other, slot in service.slots.items() if not slot.removed_at]
    is_scaling = len(present) != replicas_of(service.spec)
    if is_scaling or max(present, default=0) == len(present):
        return None
    # Until the remaining members serve, this copy may be the best one.
    if not members.has_majority(service, view.tasks_of_service(service.id), view.by_id(Node), now):
        return None
    if any(may_run(task) and not task.unreachable for task in view.tasks_of_slot(service.id, number)):
        return None
    remaining = next(iter(find_surviving_members(view, service).values()), None)
    if remaining is None:
        return None
    old_copies = [*remaining.old_copies, *_as_old_copies(volume_set, now)]
    return without_member(view, volume_set, now), replace(remaining, old_copies=old_copies)


def _as_old_copies(deleted: VolumeSet, generation: int) -> list[OldCopy]:
    """Returns what another set has to record, so that the nodes set this one's volumes aside and keep them."""
    old = OldCopy(
        id=deleted_set_copy_id(deleted.id),
        kind=OldCopyKind.REPLACED,
        node_id=deleted.node_id,
        volumes=deleted.volumes,
        generation=max(generation, deleted.epoch + 1),
    )
    return [*deleted.old_copies, old]


class Restore(NamedTuple):
    """The changes that go with the restore of one member."""

    volume_set: VolumeSet
    service: Service
    removed_sets: list[VolumeSet]


def _brings_other_data(request: TransferRequest) -> bool:
    """The adoption of a member's own volume only repairs that member. That of a copy is a restore."""
    return request.kind is TransferKind.RESTORE and (not request.adopts or bool(request.restored))


def restores_all_members(view: View, service: Service, request: TransferRequest) -> bool:
    """The restore of a site has no other members' data to replace."""
    site_restore = view.site_restore()
    is_held = site_restore is not None and service.id in site_restore.held
    return _brings_other_data(request) and is_replicated(service.spec.labels) and not is_held


def check_no_other_members(view: View, request: TransferRequest, volume_set: VolumeSet) -> None:
    """For a removed service: raises Conflict if a restore would leave other members' data beside the restored one.
    The next deployment would start them all, with data from different moments."""
    if not _brings_other_data(request):
        return
    name = request.service
    for other in view.all(VolumeSet):
        is_member = other.is_replicated and any(member.service == name for member in other.members)
        has_data = view.get(Node, other.node_id) is not None and not set(other.volumes) <= other.missing.keys()
        if is_member and has_data and other.id != volume_set.id:
            raise Conflict(
                f"{name} was removed, but its other members still have their data. Deploy it again, run "
                f"shoal scale {name}=0, restore, and scale it up again"
            )


def plan_restore(view: View, service: Service, seed: int, volume_set: VolumeSet, now: int) -> Restore:
    """The other members' volumes are set aside, and not deleted. Raises Conflict while members run: they would take
    the restored one for outdated, and overwrite it.

    Args:
        volume_set: that of the slot `seed`, with the restore as its transfer.
    """
    name = service.spec.name
    tasks = view.tasks_of_service(service.id)
    if replicas_of(service.spec) or any(may_run(task) and not task.unreachable for task in tasks):
        raise Conflict(
            f"a restore replaces the data of all members of {name}, so they must be stopped. Run shoal scale {name}=0, "
            "restore, and scale it up again"
        )
    assert volume_set.transfer is not None
    old_copies = list(volume_set.old_copies)
    removed = []
    for other in view.all(VolumeSet):
        if other.id == volume_set.id or not any(member.service == name for member in other.members):
            continue
        if other.transfer is not None or len(list(services_of(view, other))) > 1:
            raise Conflict(f"volume {', '.join(other.volumes)} of another member is in use; see shoal volume ls")
        removed.append(other)
        old_copies += _as_old_copies(other, volume_set.transfer.generation)
    for number in service.slots.keys() - {seed}:
        service = with_home(service, number, "", view.tasks_of_slot(service.id, number), now)
    return Restore(replace(volume_set, old_copies=old_copies), seeds.with_seed(service, seed, now), removed)
