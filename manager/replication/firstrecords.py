"""The membership of a set that has none stored: it is new, or a leader of release 0.7.0 has written it. Pure.

This is also the migration. It is not tied to the start of a leader, because such a leader can follow one of this
release at any time during an upgrade, and drops the field.

The sets of a service that such a leader has removed count as equally new. A claim without the field is matched by the
service's name.
"""

from collections.abc import Sequence
from typing import Final

from api.types.objects import Service
from api.types.volumeidentity import Member, Membership
from api.types.volumesets import VolumeSet
from manager.store.view import View

NEVER_SERVED: Final = 1
"""As `Membership.left_at`: earlier than that of any member that has had the data."""


def derive_membership(view: View, owner: Member, volume_set: VolumeSet, group: Sequence[VolumeSet]) -> Membership:
    """`group`: the sets of all members, including this one."""
    known = [other.membership.group for other in group if other.membership is not None]
    service = view.service_named(owner.service)
    others = [other for other in group if other.id != volume_set.id]
    left_at = _find_left_at(service, owner.slot, volume_set, others) if service is not None and others else 0
    if _joins_existing_data(view, service, owner.slot, volume_set, others):
        left_at = NEVER_SERVED
    # Nothing shows which members a removed service had last, so none of them is outdated.
    is_removed = service is None or owner.slot not in service.slots
    return Membership(
        group=min(known or [other.id for other in group]),
        owner=owner,
        left_at=left_at,
        is_outdated=bool(left_at),
        is_age_unknown=is_removed and not known,
    )


def _find_left_at(service: Service, number: int, volume_set: VolumeSet, others: Sequence[VolumeSet]) -> int:
    slot = service.slots.get(number)
    if slot is None:
        return 0
    if slot.empty_start is not None:
        return NEVER_SERVED
    # At zero replicas, the members that were scaled away last have the data.
    has_successor = any(not other.removed_at or other.removed_at > slot.removed_at for other in service.slots.values())
    is_restored_since = volume_set.generation > slot.removed_at
    return slot.removed_at if has_successor and not is_restored_since else 0


def _joins_existing_data(
    view: View, service: Service | None, number: int, volume_set: VolumeSet, others: Sequence[VolumeSet]
) -> bool:
    """Whether it has yet to copy the data of the others. The members of a first deployment begin together."""
    stored = view.get(VolumeSet, volume_set.id)
    if stored is not None and (stored.is_replicated or stored.generation or stored.transfer is not None):
        return False  # it has been a member before, or a restore has filled it
    earlier = [other for other in others if other.membership is not None and other.meta.version]
    slot = service.slots.get(number) if service is not None else None
    return any(slot is None or other.meta.created_at < slot.created_at for other in earlier)
