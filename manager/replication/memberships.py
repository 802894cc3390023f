"""Keeps `VolumeSet.membership` up to date: which members have served without which others. Pure.

Scaling, a rename and a removal record nothing themselves. Data becomes outdated only because other members serve.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from api.types.objects import Node, Service
from api.types.volumeidentity import Member, Membership
from api.types.volumesets import VolumeSet
from base.clock import NS
from manager.labels.definitions import is_replicated
from manager.replication import members, membersets
from manager.replication.firstrecords import NEVER_SERVED
from manager.replication.membersets import MemberSets
from manager.store.view import View

CERTAIN_NS: Final = 20 * NS
"""A member on a dead host seems to serve for up to 15 s. Members that have failed together must not wait for the one
whose end was noticed last."""


def record(view: View, services: Sequence[Service], sets: Sequence[VolumeSet], now: int) -> list[VolumeSet]:
    """Returns all sets, with their memberships as the tasks show them."""
    by_id = {volume_set.id: _without_ended_membership(view, volume_set) for volume_set in sets}
    for service in services:
        found = membersets.find(view, service, by_id.values())
        own = {n: member for n, member in found.items() if _may_own(view, service, n, member.volume_set)}
        if own:
            for set_id, membership in _update_group(view, service, own, list(by_id.values()), now):
                by_id[set_id] = replace(by_id[set_id], membership=membership)
    return _restart_empty_groups(list(by_id.values()))


def after_removal(volume_set: VolumeSet, removed: set[str], now: int) -> VolumeSet:
    """`removed`: the volumes of the set that the user has just removed."""
    membership = volume_set.membership
    if membership is None or not removed:
        return volume_set
    if removed.issuperset(volume_set.identities):  # it has to copy the data again, as a new member does
        membership = replace(membership, left_at=NEVER_SERVED, is_outdated=True, was_in_last_majority=False)
    else:
        # The rest may be the only current data, so the member only returns after those that have all their volumes.
        membership = _left_behind(membership, now, is_outdated=False)
    return replace(volume_set, membership=membership)


def _restart_empty_groups(sets: Sequence[VolumeSet]) -> list[VolumeSet]:
    """To remove the volumes of all members is the choice to start empty, so none of them waits."""
    recorded = [volume_set.membership for volume_set in sets if volume_set.membership is not None]
    with_data = {membership.group for membership in recorded if membership.left_at != NEVER_SERVED}
    return [
        volume_set
        if volume_set.membership is None or volume_set.membership.group in with_data
        else replace(volume_set, membership=replace(volume_set.membership, left_at=0, is_outdated=False))
        for volume_set in sets
    ]


def _without_ended_membership(view: View, volume_set: VolumeSet) -> VolumeSet:
    """Once the label is removed, nothing keeps the record true."""
    if volume_set.membership is None or volume_set.membership.owner not in volume_set.members:
        return volume_set
    service = view.service_named(volume_set.membership.owner.service)
    return volume_set if service is None or is_replicated(service.spec.labels) else replace(volume_set, membership=None)


def _may_own(view: View, service: Service, number: int, volume_set: VolumeSet) -> bool:
    """Only one service's tasks may count, although a sidecar can have the label too."""
    membership = volume_set.membership
    if membership is not None and membership.owner.service == service.spec.name:
        return True
    if not membersets.writes_to(service, number, volume_set):
        return False
    if membership is None or view.service_named(membership.owner.service) is None:
        return True
    return members.count_members(service.spec) > 0 and not membersets.has_active_owner(view, volume_set)


def _update_group(
    view: View, service: Service, own: MemberSets, sets: Sequence[VolumeSet], now: int
) -> Iterator[tuple[str, Membership]]:
    present = {number for number, slot in service.slots.items() if not slot.removed_at}
    running = members.find_serving(view.tasks_of_service(service.id), view.by_id(Node))
    serving = {number for number in own if number in running and members.is_confirmed(running[number], now)}
    if not _have_current_data(service, own, serving, present):
        serving = set()
    given_up_at = max(
        [member.membership.given_up_at for member in own.values()]
        + [slot.empty_start.since for slot in service.slots.values() if slot.empty_start is not None]
    )
    # The serving slots come last, and so decide about a set that several slots share.
    for number in sorted(own, key=lambda number: (number in serving, -number)):
        owner = Member(service=service.spec.name, slot=number)
        membership = replace(own[number].membership, owner=owner, given_up_at=given_up_at)
        if number in serving:
            membership = replace(
                membership, left_at=0, is_outdated=False, was_in_last_majority=False, is_age_unknown=False
            )
        elif serving and number not in running:
            is_certain = bool(membership.left_at) and now - membership.left_at >= CERTAIN_NS
            is_outdated = is_certain or number not in present
            by_minority = number in present and len(serving) < members.majority_size(service.spec)
            membership = _left_behind(membership, now, is_outdated=is_outdated, by_minority=by_minority)
        yield own[number].volume_set.id, membership
    if serving:
        yield from _update_excluded_sets(view, own, sets, now)


def _have_current_data(service: Service, own: MemberSets, serving: set[int], present: set[int]) -> bool:
    """An outdated member has its copy once it serves beside a current one."""
    if not members.count_members(service.spec):
        return False
    current = {number for number, member in own.items() if member.is_current}
    if not current.isdisjoint(serving):
        return True
    # Otherwise the clients write to outdated members, which are then the newest. A majority of them may have kept
    # running through a partition, and a leader of release 0.7.0 may have scaled all current ones away.
    with_data = [number for number in serving if own[number].membership.left_at != NEVER_SERVED]
    return len(with_data) > len(present) // 2 or current.isdisjoint(present)


def _update_excluded_sets(
    view: View, own: MemberSets, sets: Sequence[VolumeSet], now: int
) -> Iterator[tuple[str, Membership]]:
    """The sets of an earlier service that this one's constraints exclude."""
    groups = {member.membership.group for member in own.values()}
    own_ids = {member.volume_set.id for member in own.values()}
    for other in sets:
        if other.membership is None or other.membership.group not in groups or other.id in own_ids:
            continue
        if not membersets.has_active_owner(view, other):
            yield other.id, _left_behind(other.membership, now, is_outdated=True)


def _left_behind(membership: Membership, now: int, *, is_outdated: bool, by_minority: bool = False) -> Membership:
    was_in_last_majority = membership.was_in_last_majority if membership.is_outdated else is_outdated
    return replace(
        membership,
        left_at=membership.left_at or now,
        is_outdated=membership.is_outdated or is_outdated,
        was_in_last_majority=was_in_last_majority and by_minority,
    )
