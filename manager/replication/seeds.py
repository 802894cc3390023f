"""Empty members start only once the program of a member with data has. Pure.

That is after a restore, which fills one member, and when a single replica gets further members. Otherwise the empty
ones could form a cluster of their own, and outvote the one that has the data.
"""

from __future__ import annotations

from msgspec.structs import replace

from api.types.objects import Service, Task, TaskState
from api.types.readiness import StartChecks
from api.types.volumeidentity import EmptyStart
from api.types.volumesets import VolumeSet
from manager.labels.definitions import is_replicated
from manager.spec.specequal import specs_equal
from manager.store.view import View


def with_seed(service: Service, seed: int, now: int) -> Service:
    """Returns the service after a restore of this slot. The others have lost their homes, and must not get their
    earlier volumes back."""
    slots = {
        number: replace(slot, seed=0, empty_start=None)
        if number == seed
        else replace(slot, seed=seed, empty_start=EmptyStart(since=now))
        for number, slot in service.slots.items()
    }
    return replace(service, slots=slots)


def find_empty_start(view: View, service: Service, number: int) -> EmptyStart | None:
    """For the task of a member without a home. Its node may be a host that has just joined again with another member's
    data, before the leader has heard of that."""
    own = service.slots[number]
    start = own.empty_start
    # The first members may find their data from an earlier swarm. One that is added later copies theirs.
    if start is None and own.created_at > min(slot.created_at for slot in service.slots.values()):
        start = EmptyStart(since=own.created_at)
    others = {slot.empty_start.lost_set for slot in service.slots.values() if slot.empty_start and not slot.home}
    for volume_set in view.all(VolumeSet):
        numbers = {member.slot for member in volume_set.members if member.service == service.spec.name}
        numbers.discard(number)
        # A first member may continue with the data of a slot that the service no longer has.
        if numbers and (start is not None or not numbers.isdisjoint(service.slots)):
            others.add(volume_set.id)  # also if its node is ready: a host that has left stays so for some seconds
    start = start or EmptyStart(since=0)
    other_sets = sorted(others - {"", start.lost_set})
    return replace(start, other_sets=other_sets) if start.since or other_sets else None


def explain_wait(view: View, service: Service, task: Task) -> str:
    """Returns why an empty member must not start yet; empty if it may."""
    if not is_replicated(service.spec.labels):
        return ""
    holders = _find_slots_with_data(view, service)
    if not holders or task.slot in holders:
        return ""
    for other in view.tasks_of_service(service.id):
        # The earlier version of a single replica may know nothing of replication.
        may_replicate = len(holders) > 1 or specs_equal(other.spec, service.spec.task_template)
        if other.wanted and other.slot in holders and may_replicate and _has_program_started(other):
            return ""
    reason = f"waiting for the start of replica {min(holders)}, which has the data"
    if holders.isdisjoint(service.slots):  # the service was created again with fewer replicas
        return f"{reason}. Run shoal scale {service.spec.name}={min(holders)}"
    return reason


def _find_slots_with_data(view: View, service: Service) -> set[int]:
    """A slot's volumes get their set once they exist, or a restore has begun to fill them. So the members of a first
    deployment, which are placed together, do not wait for each other."""
    return {
        member.slot
        for volume_set in view.all(VolumeSet)
        for member in volume_set.members
        if member.service == service.spec.name
    }


def _has_program_started(task: Task) -> bool:
    """Its health is not awaited, because it may need the other members for that."""
    if task.status.state is not TaskState.STARTING:
        return task.status.state is TaskState.RUNNING
    # Only for these does the node say whether the program listens.
    is_watched = task.start_checks in (StartChecks.NEVER, StartChecks.ONCE_LISTENING)
    return bool(task.status.listens) or not is_watched
