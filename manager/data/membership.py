"""Which slots and volumes belong to which set. Pure.

A volume that a new spec drops still moves with the others, so a rollback finds it. It leaves its set only when a user
has accepted another one in its place.
"""

from collections.abc import Callable, Iterator, Sequence

from msgspec.structs import replace

from api.types.objects import Node, Service, Task, TaskState
from api.types.volumesets import Member, Phase, VolumeSet
from manager.data import origins, records
from manager.data.homes import has_present_volume, may_have_written, predates_data, with_home
from manager.data.volumesets import decides_placement, find_set
from manager.labels.definitions import is_replicated, volume_policy
from manager.labels.volumelabels import has_move_policy, volume_names
from manager.replication import membersets, memberships
from manager.store.view import View


def reconcile_sets(view: View, services: Sequence[Service], now: int, new_id: Callable[[], str]) -> list[VolumeSet]:
    """All sets, with their members as the services are now. A set without members only waits for its old copies."""
    sets = {volume_set.id: _without_leavers(view, volume_set) for volume_set in view.all(VolumeSet)}
    for service in services:
        moving = has_move_policy(service.spec.labels)
        # Also the sets for which it has no slot now, so that they return when it is scaled up.
        for number, found in membersets.find(view, service, sets.values()).items():
            member = Member(service=service.spec.name, slot=number)
            sets[found.volume_set.id] = _add_members(sets[found.volume_set.id], [member], ())
        if volume_policy(service.spec.labels):
            for number, slot in service.slots.items():
                member, volumes = Member(service=service.spec.name, slot=number), slot_volumes(view, service, number)
                home = (
                    slot.home if moving else _find_last_start_node(view, service, number, slot.home_since) or slot.home
                )
                own_set = find_set(
                    view,
                    (candidate for candidate in sets.values() if candidate.members),
                    service,
                    number,
                    volumes,
                    home,
                )
                if own_set is None and home and volumes and (moving or view.get(Node, home) is not None):
                    own_set = VolumeSet(id=new_id(), members=[], volumes=[], node_id=home, since=now)
                if own_set is not None:
                    sets[own_set.id] = _add_members(own_set, [member], volumes)
    merged = [
        _with_policy(view, _without_left_volumes(view, candidate)) for candidate in _merge_sets(list(sets.values()))
    ]
    return memberships.record(view, services, merged, now)


def _find_last_start_node(view: View, service: Service, number: int, since: int) -> str:
    """The node of the slot's last task that has started, unless that task was created before this time."""
    started = [task for task in view.tasks_of_slot(service.id, number) if may_have_written(task)]
    last = max(started, key=lambda task: task.meta.created_at, default=None)
    if last is None or predates_data(service, last, view.all(Node)):
        return ""
    runs = last.wanted and last.status.state is TaskState.RUNNING and has_present_volume(service, last)
    return last.node_id if runs or last.meta.created_at >= since else ""


def left_volumes(view: View, volume_set: VolumeSet) -> set[str]:
    """Those that a member has left with consent, and that no member uses."""
    members = list(services_of(view, volume_set))
    left = {name for service, slot in members for name in records.left_volumes(service, slot)}
    return left - {name for service, slot in members for name in slot_volumes(view, service, slot)} if left else left


def _without_left_volumes(view: View, volume_set: VolumeSet) -> VolumeSet:
    """They stay on their node, and are no longer moved or copied."""
    left = left_volumes(view, volume_set)
    if volume_set.transfer is not None or left.isdisjoint(volume_set.volumes):
        return volume_set
    restored = origins.origins_of_restored_volumes(volume_set)
    return replace(
        volume_set,
        origins={name: origin for name, origin in volume_set.origins.items() if name not in left},
        left_origins={name: origin for name, origin in restored.items() if name in left},
        volumes=[name for name in volume_set.volumes if name not in left],
        identities={name: identity for name, identity in volume_set.identities.items() if name not in left},
        missing={name: wrong for name, wrong in volume_set.missing.items() if name not in left},
    )


def _with_policy(view: View, volume_set: VolumeSet) -> VolumeSet:
    labels = [service.spec.labels for service, _ in services_of(view, volume_set)]
    if not labels:
        return volume_set
    return replace(
        volume_set, stays=not any(map(has_move_policy, labels)), is_replicated=any(map(is_replicated, labels))
    )


def slot_volumes(view: View, service: Service, number: int) -> list[str]:
    """Of the current spec, and of the slot's tasks that still have an older one."""
    names = set(volume_names(service, number))
    slot = service.slots.get(number)
    for task in filter(may_run, view.tasks_of_slot(service.id, number)):
        # The slot has got another home since, where this task's volumes are not.
        if slot is not None and task.meta.created_at < slot.home_since and slot.home not in ("", task.node_id):
            continue
        names.update(volume_names(service, number, task.spec))
    return sorted(names)


def is_superseded(service: Service, number: int, volume: str) -> bool:
    """Whether the slot was scaled away, and a replica that has outlasted it has the same copy of the volume. The slot
    keeps its home for its return, but is no user of that volume."""
    slot = service.slots.get(number)
    if slot is None or not slot.removed_at:
        return False
    return any(
        other.home == slot.home and volume in volume_names(service, other_number)
        for other_number, other in service.slots.items()
        if not other.removed_at or other.removed_at > slot.removed_at
    )


def select_users(view: View, volume_set: VolumeSet) -> list[Member]:
    """The members, without those that have left all their volumes to other replicas."""

    def is_user(member: Member) -> bool:
        service = view.service_named(member.service)
        volumes = volume_names(service, member.slot) if service is not None else []
        return service is None or not volumes or not all(is_superseded(service, member.slot, name) for name in volumes)

    return list(filter(is_user, volume_set.members))


def may_run(task: Task) -> bool:
    """Whether a node has the task, and has not reported its end."""
    return TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING


def _without_leavers(view: View, volume_set: VolumeSet) -> VolumeSet:
    """A removed service stays a member, so that it finds its data when it is created again. Nobody leaves during a
    transfer, which the member's tasks must wait for."""

    def stays(member: Member) -> bool:
        service = view.service_named(member.service)
        if volume_set.transfer is not None:
            return True
        if service is None:
            return not volume_set.stays or bool(volume_set.identities)
        shares = not set(slot_volumes(view, service, member.slot)).isdisjoint(volume_set.volumes)
        if not shares or has_move_policy(service.spec.labels):
            return shares
        # An epoch stays ahead after a wrong clock was corrected, unlike the times of the tasks and of the record.
        since = min(volume_set.epoch, volume_set.meta.updated_at)
        fell_back = _find_last_start_node(view, service, member.slot, since) not in ("", volume_set.node_id)
        return bool(volume_policy(service.spec.labels)) and not fell_back

    members = list(filter(stays, volume_set.members))
    return volume_set if members == volume_set.members else replace(volume_set, members=members)


def _add_members(volume_set: VolumeSet, members: Sequence[Member], volumes: Sequence[str]) -> VolumeSet:
    if volume_set.transfer is not None and volume_set.transfer.phase is not Phase.COPYING:
        volumes = ()  # too late to copy them, so the source must not set them aside either
    return replace(
        volume_set,
        members=list(dict.fromkeys([*volume_set.members, *members])),
        volumes=sorted({*volume_set.volumes, *volumes}),
    )


def _merge_sets(sets: list[VolumeSet]) -> list[VolumeSet]:
    """Two sets on one node become one when a new spec makes them share a volume."""
    owners: dict[tuple[str, str], int] = {}
    for position, candidate in enumerate(sets):
        keys = (
            [(candidate.node_id, name) for name in candidate.volumes]
            if candidate.members and candidate.transfer is None
            else []
        )
        first = next((owners[key] for key in keys if key in owners), position)
        if first != position:
            joined = _add_members(sets[first], candidate.members, candidate.volumes)
            sets[first] = replace(
                joined,
                membership=joined.membership or candidate.membership,
                identities=candidate.identities | joined.identities,
                origins=candidate.origins | joined.origins,
                left_origins=candidate.left_origins | joined.left_origins,
            )
            sets[position] = replace(candidate, members=[])
        owners |= dict.fromkeys(keys, first)
    return sets


def services_of(view: View, volume_set: VolumeSet) -> Iterator[tuple[Service, int]]:
    """The members whose service exists, each with its slot."""
    for member in volume_set.members:
        if (service := view.service_named(member.service)) is not None:
            yield service, member.slot


def tasks_on_source(view: View, volume_set: VolumeSet) -> list[Task]:
    """The members' tasks that may run on the current copy, also those of a removed service."""
    members = {(member.service, member.slot) for member in volume_set.members}
    tasks = view.tasks_on_node(volume_set.node_id)
    return [task for task in tasks if may_run(task) and (task.service_name, task.slot) in members]


def with_homes(view: View, service: Service, sets: Sequence[VolumeSet], now: int) -> Service:
    """The service with the home nodes of its slots as the sets have them."""
    for volume_set in sets:
        for member in volume_set.members:
            slot = service.slots.get(member.slot) if member.service == service.spec.name else None
            if (
                slot is not None
                and slot.home != volume_set.node_id
                and decides_placement(volume_set, service.spec.labels)
            ):
                tasks = view.tasks_of_slot(service.id, member.slot)
                service = with_home(service, member.slot, volume_set.node_id, tasks, now)
    return service


def without_homes(view: View, volume_set: VolumeSet, now: int) -> list[Service]:
    """The services of a set that is deleted, so that its slots do not return to its node."""
    changed: dict[str, Service] = {}
    for stored, number in services_of(view, volume_set):
        service = changed.get(stored.id, stored)
        if number in service.slots:
            changed[service.id] = with_home(service, number, "", view.tasks_of_slot(service.id, number), now)
    return list(changed.values())
