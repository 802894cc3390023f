"""Empty and outdated members start only once the program of a current member has. Pure.

Otherwise they could form a cluster of their own, and outvote the one that has the data.
"""

from collections.abc import Callable, Collection

from msgspec.structs import replace

from api.types.objects import Service, Task, TaskState
from api.types.readiness import StartChecks
from api.types.swarm import ServiceSpec
from api.types.volumeidentity import EmptyStart
from manager.replication import members, membersets
from manager.replication.firstrecords import NEVER_SERVED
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
    own, sets = service.slots[number], membersets.find(view, service)
    start = own.empty_start or EmptyStart(since=0)
    times = [start.since, *(member.membership.given_up_at for member in sets.values())]
    # The first members may find their data from an earlier swarm. One that is added later copies theirs.
    if own.created_at > min(slot.created_at for slot in service.slots.values()):
        times.append(own.created_at)
    others = {slot.empty_start.lost_set for slot in service.slots.values() if slot.empty_start and not slot.home}
    others |= {member.volume_set.id for other, member in sets.items() if other != number}
    group = min((member.membership.group for member in sets.values()), default="")
    start = replace(start, since=max(times), other_sets=sorted(others - {"", start.lost_set}), group=group)
    return start if start.since or start.other_sets else None


def explain_wait(view: View, service: Service, task: Task) -> str:
    """Returns why an empty or outdated member must not start yet; empty if it may.

    A slot's volumes get their set once they exist, or a restore has begun to fill them. So the members of a first
    deployment, which are placed together, do not wait for each other.
    """
    sets = membersets.find(view, service)
    current = [number for number in membersets.newest_first(sets) if sets[number].is_current]
    if not sets or task.slot in current:
        return ""
    for other in list_started_current(view, service, sets):
        # The earlier version of a single replica may know nothing of replication.
        if len(sets) > 1 or specs_equal(other.spec, service.spec.task_template):
            return ""
    present = [number for number, slot in service.slots.items() if not slot.removed_at]
    if task.slot in find_returning_majority(service.spec, sets, present):
        return ""
    advice = membersets.describe_fallback(service.spec.name, sets)
    if not current:
        return f"no member has the current data. {advice}"
    reason = f"waiting for the start of replica {current[0]}, which has the data"
    # During an ordinary start, nobody should be advised to give up data.
    tasks = [other for other in view.tasks_of_service(service.id) if other.desired_state < TaskState.REMOVE]
    failed = {other.slot for other in tasks if other.status.state in (TaskState.FAILED, TaskState.REJECTED)}
    if any(sets[number].is_reachable and number not in failed for number in current):
        return reason
    return f"{reason}. {advice}"


def awaits_report(view: View, task: Task, is_confirmed: Callable[[str], bool]) -> bool:
    """Whether the member would rely on tasks that their nodes have not confirmed to this leader. After a power loss,
    the store still shows them as running, also on a host that does not come back."""
    service = view.get(Service, task.service_id)
    if service is None:
        return False
    sets = membersets.find(view, service)
    if not sets or (task.slot in sets and sets[task.slot].is_current):
        return False
    sources = list_started_current(view, service, sets)
    return bool(sources) and not any(is_confirmed(source.node_id) for source in sources)


def find_returning_majority(spec: ServiceSpec, sets: membersets.MemberSets, slots: Collection[int]) -> set[int]:
    """Returns the outdated members that may start together although no current one can be reached.

    A member that has lost its majority can still pass its health check, but acknowledges no write. So a member of the
    last majority has all the data, unless `shoal.min-available` says that the program works with fewer members.
    """
    if members.min_serving(spec) < members.majority_size(spec):
        return set()
    reachable = {number: member.membership for number, member in sets.items() if member.is_reachable}
    if not all(membership.is_outdated for membership in reachable.values()):
        return set()
    returning = {number for number in slots if number in reachable and reachable[number].left_at != NEVER_SERVED}
    is_majority = len(returning) > max(len(slots) // 2, 1)
    return returning if is_majority and any(reachable[number].was_in_last_majority for number in returning) else set()


def list_started_current(view: View, service: Service, sets: membersets.MemberSets) -> list[Task]:
    """Returns the tasks from which another member can copy the current data."""
    sources = {number for number, member in sets.items() if member.is_current and member.is_reachable}
    return [
        task
        for task in view.tasks_of_service(service.id)
        if task.slot in sources and task.node_id == sets[task.slot].volume_set.node_id
        if task.wanted and _has_program_started(task)
    ]


def _has_program_started(task: Task) -> bool:
    """Its health is not awaited, because it may need the other members for that."""
    if task.status.state is not TaskState.STARTING:
        return task.status.state is TaskState.RUNNING
    # Only for these does the node say whether the program listens.
    is_watched = task.start_checks in (StartChecks.NEVER, StartChecks.ONCE_LISTENING)
    return bool(task.status.listens) or not is_watched
