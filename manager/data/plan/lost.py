"""A service waits for data that is lost. Removing it and deploying it again is no consent to start empty. Pure."""

from collections.abc import Collection

from api.types.datarecords import RecordedMount
from api.types.labels import PREFER
from api.types.objects import Node
from manager.data import records
from manager.data.places import describe_place, is_path, name_for_slot
from manager.data.plan import members
from manager.data.plan.state import Plan, Planned
from manager.labels import disposable
from manager.labels.definitions import is_replicated, volume_policy


def check(plan: Plan, service: Planned) -> None:
    labels = service.spec.labels
    if plan.request.is_restore or volume_policy(labels) == PREFER:
        return
    members.check(plan, service)
    # Any member of a replicated service can fill the others.
    slots = {*service.slots, *service.sets} if is_replicated(labels) else {1}
    for mount in service.mounts:
        name = name_for_slot(mount.place, 1)
        if name in service.earlier_places or disposable.covers_path(labels, mount.target):
            continue
        exists = any(plan.has_data(name_for_slot(mount.place, slot)) for slot in slots)
        if not exists and (reason := _describe_loss(plan, name) or _describe_lost_members(plan, service, mount, slots)):
            remedy = "To keep the data, bring it back first, for example with shoal volume restore SERVICE"
            plan.refuse_unless_allowed([service], f"{describe_place(name)} {reason}", remedy, places=[name])


def _describe_loss(plan: Plan, place: str) -> str:
    """Return why no node has the data of the last service with this place; empty if a user may have deleted it."""
    owner = next(iter(plan.owners_of(place)), "")
    present, row = plan.view.service_named(owner), plan.removed.get(owner)
    is_awaited = present is not None and records.awaits_restore(plan.view, present)
    if is_awaited or (row is not None and plan.records[owner].awaited_restore):
        return "has not been brought back by shoal site restore"
    # `placement` refuses a directory of such a node.
    if row is not None and row.node_id and plan.view.get(Node, row.node_id) is None and not is_path(place):
        return "was on a node that has left the swarm"
    return ""


def _describe_lost_members(plan: Plan, service: Planned, mount: RecordedMount, slots: Collection[int]) -> str:
    """For `_describe_loss`, a record names only the first member's node."""
    if not is_replicated(service.spec.labels) or plan.request.is_rollback:
        return ""
    # While all its nodes are in the swarm, the user has deleted the volumes, or they were never made.
    owners = plan.owners_of(mount.place)
    if not any(_has_lost_members(plan, name) for name in owners):
        return ""
    # The members wait for a node that does not respond.
    if any(member.volume_set.node_id in plan.survey.silent for member in service.sets.values()):
        return ""
    if any(plan.copies_of(name_for_slot(mount.place, slot)) for slot in slots):
        return ""
    return "is on no node any more, so all members would start empty"


def _has_lost_members(plan: Plan, name: str) -> bool:
    had_lost = name in plan.removed and plan.records[name].had_lost_members
    return had_lost or records.has_lost_members(plan.view, name)
