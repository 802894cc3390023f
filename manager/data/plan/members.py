"""What a deployment or `shoal scale` does to the members of a replicated service. Pure.

The scheduler keeps outdated members from starting alone. The plan only says so before anything has changed.
"""

from api.types.volumesets import VolumeSet
from api.types.volumeviews import TransferBody
from manager.data.places import name_for_slot, replicas_of
from manager.data.plan import copies
from manager.data.plan.state import Plan, Planned
from manager.labels.definitions import is_replicated
from manager.replication import membersets, seeds


def check(plan: Plan, service: Planned) -> None:
    if not is_replicated(service.spec.labels):
        _check_dropped_label(plan, service)
        return
    if not _adds_waiting_members(service):
        return
    text = "members with outdated data or none would wait, because no member with the current data can be reached"
    owner = service.sets[membersets.newest_first(service.sets)[0]].membership.owner.service
    # The way on needs a service, so a removed one has to be deployed first.
    if plan.view.service_named(owner) is None or membersets.find_fallback(service.sets) is None:
        plan.warn(service, f"{text}. {membersets.describe_fallback(service.name, service.sets)}")
    else:
        remedy = f"Wait for the node that has it. {membersets.describe_fallback(owner, service.sets)}"
        plan.refuse_unless_allowed([service], text, remedy, "A flag alone only deploys members that wait")


def check_scaling(plan: Plan, service: Planned) -> None:
    """Once the user has removed the nodes of all current members, scaling up is the choice of the next best data."""
    sets = service.sets
    number = membersets.find_fallback(sets)
    if number is None or not _adds_waiting_members(service):
        return
    if any(member.is_current and member.node is not None for member in sets.values()):
        advice = membersets.describe_fallback(service.name, sets)
        plan.warn(service, f"its outdated members wait for one that has the current data. {advice}")
    else:
        plan.result.adoptions.append(
            TransferBody(service=service.name, slot=number, node=sets[number].volume_set.node_id)
        )


def list_current_slots(plan: Plan, name: str) -> list[int]:
    """Of a replicated service, which may have been removed."""
    stored = [volume_set.membership for volume_set in plan.view.all(VolumeSet) if volume_set.membership is not None]
    return sorted(one.owner.slot for one in stored if one.owner.service == name and not one.is_outdated)


def _adds_waiting_members(service: Planned) -> bool:
    if service.before is not None and service.replicas <= replicas_of(service.before.spec):
        return False
    current = {number for number, member in service.sets.items() if member.is_current}
    if not service.sets or not service.replicas or current.issuperset(service.slots):
        return False
    if seeds.find_returning_majority(service.spec, service.sets, service.slots):
        return False
    return not any(service.sets[number].is_reachable for number in current)


def _check_dropped_label(plan: Plan, service: Planned) -> None:
    """A new service without the label counts its replicas from 1, whichever member has the current data."""
    if service.before is not None:
        return
    for volume_set in plan.view.all(VolumeSet):
        membership = volume_set.membership
        if membership is None or not membership.is_outdated:
            continue
        if any(member.volume_set.id == volume_set.id for other in plan.with_members for member in other.sets.values()):
            continue
        owner = membership.owner
        is_replaced = owner.service in plan.request.leaving or plan.view.service_named(owner.service) is None
        names = {name_for_slot(mount.place, owner.slot) for mount in service.mounts}.intersection(volume_set.volumes)
        is_allowed = volume_set.node_id in copies.find_allowed_nodes(plan, [service])
        if is_replaced and is_allowed and names and owner.slot in service.slots:
            plan.refuse_unless_allowed(
                [service],
                f"it would start on the outdated volume {min(names)} of {owner.service}.{owner.slot}",
                "Deploy it with the label shoal.volumes: replicated first, and remove the label afterwards",
            )
            return
