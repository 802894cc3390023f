"""When a member of a replicated service gives up its volumes, and starts empty. Pure."""

from typing import NamedTuple

from msgspec.structs import replace

from api.errors import Conflict
from api.types.labelstate import SlotStatus
from api.types.objects import Node, Service, Task, TaskState
from api.types.volumeidentity import EmptyStart, Member, Membership
from api.types.volumeorders import TransferRequest
from api.types.volumesets import OldCopy, OldCopyKind, TransferKind, VolumeSet
from manager.controlapi.lookup import find_node
from manager.data.homes import with_home
from manager.data.membership import may_run, services_of, without_homes
from manager.data.places import replicas_of
from manager.data.volumesets import describe_wait_for_members, find_removed_members, find_surviving_members
from manager.labels.definitions import is_replicated
from manager.replication import members, membersets, seeds
from manager.replication.firstrecords import derive_membership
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
    if not seeds.list_started_current(view, services[0], membersets.find(view, services[0])):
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
        # A member from before a rename or a removal has no slot until it returns.
        slot = slots.get(number, SlotStatus(created_at=now, removed_at=now, upgraded=True))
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


def separate_members(view: View, volume_set: VolumeSet, now: int) -> tuple[Service, VolumeSet] | None:
    """Release 0.6.0 could give two members one volume. The first of them to be scaled away loses it, and returns empty.

    Returns:
        The service and the set without that member. None for any other set.
    """
    for service, number in reversed(list(services_of(view, volume_set))):
        slot = service.slots.get(number)
        if len(list_sharing_slots(volume_set, service)) < 2 or (slot is not None and not slot.removed_at):
            continue
        leaver = Member(service=service.spec.name, slot=number)
        remaining = [member for member in volume_set.members if member != leaver]
        return _with_empty_slot(view, service, number, now), replace(volume_set, members=remaining)
    return None


def list_sharing_slots(volume_set: VolumeSet, service: Service) -> list[int]:
    if not is_replicated(service.spec.labels):
        return []
    return sorted(member.slot for member in volume_set.members if member.service == service.spec.name)


def _with_empty_slot(view: View, service: Service, number: int, now: int) -> Service:
    if number not in service.slots:
        return service
    service = with_home(service, number, "", view.tasks_of_slot(service.id, number), now)
    slot = replace(service.slots[number], empty_start=EmptyStart(since=now))
    return replace(service, slots=service.slots | {number: slot})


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
    """The changes that go with the restore of one member, or with the adoption of an outdated one."""

    volume_set: VolumeSet
    service: Service
    removed_sets: list[VolumeSet]
    stopped_tasks: list[Task]


def _brings_other_data(request: TransferRequest) -> bool:
    """The adoption of a member's own volume only repairs that member. That of a copy is a restore."""
    return request.kind is TransferKind.RESTORE and (not request.adopts or bool(request.restored))


def restores_all_members(view: View, service: Service, request: TransferRequest) -> bool:
    """The restore of a site has no other members' data to replace."""
    site_restore = view.site_restore()
    is_held = site_restore is not None and service.id in site_restore.held
    if not is_replicated(service.spec.labels) or is_held:
        return False
    return _brings_other_data(request) or _replaces_only_source(view, service, request)


def _replaces_only_source(view: View, service: Service, request: TransferRequest) -> bool:
    """Whether a member adopts another node's volume in place of its intact one, and no other member runs that could
    bring it up to date. That is a restore too, whatever the volume's name."""
    sets = membersets.find(view, service)
    own = sets.get(request.slot)
    if not request.adopts or own is None or own.is_lost or len(sets) == 1:
        return False
    if own.volume_set.node_id == find_node(view, request.node).id:
        return False
    # An outdated member stays so on its new node, and waits for a current one, which need not run now.
    if not own.is_current and any(member.is_current and not member.is_lost for member in sets.values()):
        return False
    return all(task.slot == request.slot for task in seeds.list_started_current(view, service, sets))


def plan_restore_of_removed(
    view: View, request: TransferRequest, volume_set: VolumeSet, now: int
) -> tuple[VolumeSet, list[VolumeSet]]:
    """For a removed service. Returns the restored set, and the sets of the lost members that it replaces.

    Raises:
        Conflict: other members still have their data, which is from another moment.
    """
    name = request.service
    group = [
        other
        for other in view.all(VolumeSet)
        if other.is_replicated and any(member.service == name for member in other.members)
    ]
    if not group or not _brings_other_data(request):
        return volume_set, []
    others = [other for other in group if other.id != volume_set.id]
    for other in others:
        if view.get(Node, other.node_id) is not None and not set(other.volumes) <= other.missing.keys():
            raise Conflict(
                f"{name} was removed, but its other members still have their data. Deploy it again, run "
                f"shoal scale {name}=0, restore, and scale it up again"
            )
    return _supersede(view, Member(service=name, slot=request.slot), volume_set, others, now), others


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
    sets = membersets.find(view, service)
    others = {member.volume_set.id: member.volume_set for member in sets.values()}
    others.pop(volume_set.id, None)
    removed = list(others.values())
    volume_set = _supersede(view, Member(service=name, slot=seed), volume_set, removed, now)
    for number in service.slots.keys() - {seed}:
        service = with_home(service, number, "", view.tasks_of_slot(service.id, number), now)
    return Restore(volume_set, seeds.with_seed(service, seed, now), removed, [])


def plan_fallback(view: View, request: TransferRequest, now: int) -> Restore | None:
    """By adopting an outdated member's volumes while no current member runs, the user gives up the later writes. The
    volumes that have them are set aside, because the program would overwrite one history with the other.

    Returns:
        None for any other request.
    """
    service = view.service_named(request.service)
    if service is None or not is_fallback(view, request):
        return None
    sets = membersets.find(view, service)
    chosen = sets[request.slot]
    newer = {number: member.volume_set for number, member in sets.items() if member.age < chosen.age}
    removed = list({volume_set.id: volume_set for volume_set in newer.values()}.values())
    volume_set = _supersede(view, Member(service=request.service, slot=request.slot), chosen.volume_set, removed, now)
    # A member that was given up earlier must not return with the later writes either.
    for number in service.slots.keys() - (sets.keys() - newer.keys()):
        service = _with_empty_slot(view, service, number, now)
    stopped = [
        replace(task, desired_state=TaskState.SHUTDOWN)
        for task in view.tasks_of_service(service.id)
        if task.slot in newer and task.node_id and task.desired_state <= TaskState.RUNNING
    ]
    return Restore(volume_set, service, removed, stopped)


def is_fallback(view: View, request: TransferRequest) -> bool:
    """Whether the request adopts the intact volumes of an outdated member, which has nobody to copy from."""
    service = view.service_named(request.service)
    if service is None or not request.adopts or request.restored:
        return False
    sets = membersets.find(view, service)
    chosen = sets.get(request.slot)
    if chosen is None or chosen.is_current or chosen.is_lost:
        return False
    is_in_place = chosen.volume_set.node_id == find_node(view, request.node).id
    return is_in_place and not seeds.list_started_current(view, service, sets)


def _supersede(view: View, owner: Member, chosen: VolumeSet, removed: list[VolumeSet], now: int) -> VolumeSet:
    """Returns the chosen set as a current one that has the others as old copies. Raises Conflict if one is in use."""
    old_copies = list(chosen.old_copies)
    for other in removed:
        in_use = f"volume {', '.join(other.volumes)} of another member is in use"
        if other.transfer is not None:
            raise Conflict(f"{in_use}; see shoal volume ls")
        for service, _ in services_of(view, other):
            if (name := service.spec.name) != owner.service:
                raise Conflict(f"{in_use} by {name}. Run docker service rm {name}, try again, and deploy it afterwards")
        old_copies += _as_old_copies(other, chosen.transfer.generation if chosen.transfer is not None else now)
    group = derive_membership(view, owner, chosen, [chosen, *removed]).group
    return replace(chosen, old_copies=old_copies, membership=Membership(group=group, owner=owner, given_up_at=now))


def is_needed_by_group(view: View, volume_set: VolumeSet) -> bool:
    """The set of a removed node and service stays while a node has another member's. It says whether that is the newest
    data, and its host may join again."""
    if volume_set.membership is None or not volume_set.members:
        return False
    return any(
        other.membership is not None and other.membership.group == volume_set.membership.group
        for other in view.all(VolumeSet)
        if other.members and view.get(Node, other.node_id) is not None
    )
