"""Which volume set is which member of a replicated service. Pure.

A set keeps its slot number for life. A service takes its slots from the sets, so the numbers also outlast a rename and
a removal. The plan of a deployment, the orchestrator, the scheduler and the volume loop all ask `find`.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from api.rules.specs.constraints import meets_placement
from api.types.objects import Node, NodeState, Service
from api.types.volumeidentity import Member, Membership
from api.types.volumesets import VolumeSet
from manager.labels.definitions import is_replicated
from manager.labels.volumelabels import volume_names
from manager.replication.firstrecords import NEVER_SERVED, derive_membership
from manager.replication.members import count_members
from manager.store.view import View


class MemberSet(NamedTuple):
    volume_set: VolumeSet
    membership: Membership
    """The stored one, or else the one that the volume loop is about to store."""
    node: Node | None

    @property
    def is_current(self) -> bool:
        return not self.membership.is_outdated

    @property
    def is_lost(self) -> bool:
        """A node that is only down may return."""
        return self.node is None or bool(self.volume_set.missing)

    @property
    def is_reachable(self) -> bool:
        return self.node is not None and self.node.status.state is not NodeState.DOWN and not self.is_lost

    @property
    def age(self) -> tuple[bool, bool, int]:
        """Sorts the newest data first."""
        return self.membership.is_outdated, bool(self.membership.left_at), -self.membership.left_at


MemberSets = Mapping[int, MemberSet]
"""By slot number."""


def find(
    view: View, service: Service, sets: Iterable[VolumeSet] | None = None, leaving: Collection[str] = ()
) -> MemberSets:
    """Returns the service's own sets, and those that it continues. Empty unless it is replicated.

    Args:
        sets: in place of the stored ones.
        leaving: the services that a planned deployment removes.
    """
    if not is_replicated(service.spec.labels):
        return {}
    name = service.spec.name
    candidates = [volume_set for volume_set in (view.all(VolumeSet) if sets is None else sets) if volume_set.members]
    counts = Counter(member.service for volume_set in candidates for member in volume_set.members)
    owned: list[tuple[Member, VolumeSet]] = []
    for volume_set in candidates:
        own = [member for member in volume_set.members if member.service == name]
        if own:
            owned += [(member, volume_set) for member in own]
            continue
        earlier = _find_earlier_owner(view, volume_set, counts, leaving)
        if earlier is not None and _may_continue(view, service, earlier.slot, volume_set):
            owned.append((earlier, volume_set))
    # Of two sets with one number, the service's own counts, then a member's before a sidecar's, then the later one.
    owned.sort(key=lambda entry: (entry[0].service == name, entry[1].is_replicated, entry[1].epoch))
    group = [volume_set for _, volume_set in owned]
    return {
        owner.slot: MemberSet(
            volume_set,
            volume_set.membership or derive_membership(view, owner, volume_set, group),
            view.get(Node, volume_set.node_id),
        )
        for owner, volume_set in owned
    }


def _find_earlier_owner(
    view: View, volume_set: VolumeSet, counts: Mapping[str, int], leaving: Collection[str]
) -> Member | None:
    """Returns None while another service runs on the set. `counts`: how many sets each service has."""
    if volume_set.membership is not None:
        owner = volume_set.membership.owner
        return owner if owner.service in leaving or not has_active_owner(view, volume_set) else None
    removed = [
        member for member in volume_set.members if member.service in leaving or not view.service_named(member.service)
    ]
    # Without a record, the service with the most sets numbers them: a sidecar may be in one of them too.
    return max(removed, key=lambda member: counts[member.service], default=None)


def has_active_owner(view: View, volume_set: VolumeSet) -> bool:
    """Whether the service of its membership still mounts it, and is not scaled to 0."""
    membership = volume_set.membership
    if membership is None or membership.owner not in volume_set.members:
        return False
    service = view.service_named(membership.owner.service)
    return service is not None and count_members(service.spec) > 0


def _may_continue(view: View, service: Service, number: int, volume_set: VolumeSet) -> bool:
    if not writes_to(service, number, volume_set):
        return False
    # Constraints that exclude the node are the user's choice of other copies.
    node = view.get(Node, volume_set.node_id)
    return node is None or meets_placement(node, service.spec.task_template)


def writes_to(service: Service, number: int, volume_set: VolumeSet) -> bool:
    """A volume that a program only reads, such as one with certificates, does not make it a member."""
    template = service.spec.task_template
    mounts = [mount for mount in template.container_spec.mounts if not mount.read_only]
    writing = replace(template, container_spec=replace(template.container_spec, mounts=mounts))
    return not set(volume_names(service, number, writing)).isdisjoint(volume_set.volumes)


def newest_first(sets: MemberSets) -> list[int]:
    """Returns the slot numbers. Among equals, one that can start now comes first."""

    def rank(number: int) -> tuple[tuple[int, ...], bool, bool, bool, int]:
        member = sets[number]
        # Members of unknown age are not equals. Scaling down removes the highest numbers, so the lowest one probably
        # has the newest data, and comes first even if its node is down.
        is_age_unknown = member.membership.is_age_unknown and member.is_current
        return member.age, member.is_lost, is_age_unknown, not is_age_unknown and not member.is_reachable, number

    return sorted(sets, key=rank)


def find_fallback(sets: MemberSets) -> int | None:
    """Returns the outdated member with the newest data that a user could adopt now."""
    for number in newest_first(sets):
        member = sets[number]
        if not member.is_current and member.is_reachable and member.membership.left_at != NEVER_SERVED:
            return number
    return None


def describe_fallback(name: str, sets: MemberSets) -> str:
    """Returns the way on for a service whose current members do not come back."""
    number = find_fallback(sets)
    if number is None or (node := sets[number].node) is None:
        return f"To go on from a backup, run shoal scale {name}=0 and shoal volume restore --replace {name}"
    return (
        f"To go on with outdated data, and without the later writes, run shoal volume adopt {name} {node.shown_name} "
        f"--slot {number}"
    )
