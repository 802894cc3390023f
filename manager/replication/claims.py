"""Whether a member's volume that only its node remembers becomes a member again. Pure."""

from msgspec.structs import replace

from api.types.labelstate import SlotStatus
from api.types.volumeidentity import Claim, Member
from api.types.volumesets import VolumeSet
from manager.store.view import View


def readmit(view: View, recovered: VolumeSet, claim: Claim) -> VolumeSet | None:
    """Returns the set with its membership; None if its group has given it up, or has gone on without it."""
    group = {
        other.node_id: other.membership
        for other in view.all(VolumeSet)
        if other.members and other.membership is not None and _is_same_group(other, claim)
    }
    if not group:
        return replace(recovered, membership=claim.membership, is_replicated=claim.membership is not None)
    recovered = replace(recovered, is_replicated=True)
    latest = max(group.values(), key=lambda membership: (not membership.is_outdated, membership.given_up_at))
    number = (claim.membership.owner if claim.membership is not None else claim.members[0]).slot
    if recovered.node_id in group or any(membership.owner.slot == number for membership in group.values()):
        return None
    service = view.service_named(latest.owner.service)
    slot = service.slots.get(number, SlotStatus()) if service is not None else SlotStatus()
    if slot.home not in ("", recovered.node_id):
        return None
    if claim.epoch >= latest.given_up_at:
        return replace(recovered, membership=claim.membership)  # the managers have lost their record of it
    if slot.empty_start is None or slot.empty_start.lost_set != claim.set_id:
        return None
    # Its claim is from before the loss of its host, and so does not show that the others have gone on.
    owner = Member(service=latest.owner.service, slot=number)
    membership = replace(latest, owner=owner, left_at=claim.epoch, is_outdated=True, was_in_last_majority=False)
    return replace(recovered, members=[owner], membership=membership)


def _is_same_group(volume_set: VolumeSet, claim: Claim) -> bool:
    if claim.membership is not None and volume_set.membership is not None:
        return claim.membership.group == volume_set.membership.group
    # A node of release 0.7.0 stores only the names.
    return any(member.service == claim.members[0].service for member in volume_set.members)
