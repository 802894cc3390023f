"""Where a task with `shoal.volumes` or `shoal.backup` may run: on the node with its current volumes. Pure."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from api.rules.specs.constraints import meets_placement
from api.types.labels import BACKUP_SECRET, STACK_LABEL
from api.types.mountsharing import is_adopted
from api.types.objects import Hold, Node, NodeState, Service, Task, TaskState
from api.types.volumesets import Member, Phase, TransferKind, VolumeSet
from manager.data import origins
from manager.data.locations import forbidden_nodes, location_of_slot, new_home
from manager.data.places import replicas_of
from manager.labels.backuppolicy import has_backups
from manager.labels.definitions import is_replicated, stays_with_data, volume_policy
from manager.labels.volumelabels import has_move_policy, volume_names
from manager.replication import members, membersets, seeds
from manager.store.view import View


def find_set(
    view: View, sets: Iterable[VolumeSet], service: Service, slot: int, volumes: Collection[str], home: str
) -> VolumeSet | None:
    """The set of a slot. A slot without one joins the set that has one of its volumes on its node, which is its home
    or the location of its data. If it has neither, it looks for its volumes among the sets of other services."""
    sets = list(sets)
    sharing = [volume_set for volume_set in sets if not set(volume_set.volumes).isdisjoint(volumes)]
    member = Member(service=service.spec.name, slot=slot)
    own = [volume_set for volume_set in sharing if member in volume_set.members]
    if own:
        return own[0]
    # A member continues the set with its number, and never joins that of another member.
    numbers = {found.volume_set.id: number for number, found in membersets.find(view, service, sets).items()}
    for volume_set in sharing:
        if numbers.get(volume_set.id) == slot:
            return volume_set
    sharing = [volume_set for volume_set in sharing if volume_set.id not in numbers]
    if not home:
        # A member has the set's node as its home, so a replica that must not share the volume cannot become one.
        forbidden = forbidden_nodes(view, service, slot)
        sharing = [volume_set for volume_set in sharing if volume_set.node_id not in forbidden]
    location = location_of_slot(view, service.spec.labels, slot)
    if not home and location is not None and not _has_adopted_volume(service, slot):
        home = location.node_id
    if home:
        return next((volume_set for volume_set in sharing if volume_set.node_id == home), None)
    newest_first = sorted(sharing, key=lambda volume_set: volume_set.epoch, reverse=True)
    return next((volume_set for volume_set in newest_first if _may_join(view, volume_set, service, slot)), None)


def _has_adopted_volume(service: Service, slot: int) -> bool:
    """Whether the slot mounts a volume that has the data of the first replica alone."""
    return slot != 1 and any(map(is_adopted, service.spec.task_template.container_spec.mounts))


def _may_join(view: View, volume_set: VolumeSet, service: Service, slot: int) -> bool:
    """Services that move a volume share it, and a renamed service takes over the slots of the removed one. Replicas
    of one service keep volumes of their own, as in Docker."""
    moving = has_move_policy(service.spec.labels)
    others = [member for member in volume_set.members if member.service != service.spec.name]
    if any(view.service_named(member.service) is not None for member in others):
        return moving and not volume_set.stays
    if not any(member.slot == slot for member in others):
        return False
    # Constraints that exclude the node are the user's choice of another copy, unless the volumes can follow them.
    node = view.get(Node, volume_set.node_id)
    return moving or node is None or meets_placement(node, service.spec.task_template)


def decides_placement(volume_set: VolumeSet, labels: Mapping[str, str]) -> bool:
    """Whether the set decides where a member's tasks run. Without a known volume, only the slot's home does."""
    return has_move_policy(labels) or bool(volume_set.identities) or volume_set.transfer is not None


class Placement(NamedTuple):
    task: Task
    """With its home node and the identities of its volumes."""
    reason: str = ""
    """Why it must not get a node now."""
    hold: Hold = Hold.NONE


def find_placement(view: View, task: Task) -> Placement:
    """For a pending task."""
    task = replace(task, volumes={}, empty_start=None) if task.volumes or task.empty_start else task
    service = view.get(Service, task.service_id) if volume_policy(task.labels) else None
    if service is None:
        return Placement(task)
    if reason := seeds.explain_wait(view, service, task):
        return Placement(task, reason)
    slot = service.slots.get(task.slot)
    if is_replicated(task.labels) and slot is not None and not slot.home:
        # The node of an earlier task has nothing that this one may start on.
        task = replace(task, home="", empty_start=seeds.find_empty_start(view, service, task.slot))
    volumes, moving = volume_names(service, task.slot, task.spec), has_move_policy(task.labels)
    volume_set = find_set(view, view.all(VolumeSet), service, task.slot, volumes, task.home)
    is_bound = volume_set is not None and decides_placement(volume_set, task.labels)
    if volume_set is None or volume_set.transfer is None:
        home = volume_set.node_id if volume_set is not None and is_bound else task.home
        if target := new_home(view, replace(task, home=home)):
            return Placement(replace(task, home=target))  # the slot leaves its set when the task has started there
    if volume_set is None or not is_bound:
        return Placement(task) if task.home or not moving else _place_beside_first_user(view, task, volumes)
    task, transfer = replace(task, home=volume_set.node_id, empty_start=None), volume_set.transfer
    if transfer is not None and transfer.phase is not Phase.COPYING:
        kind = "adoption" if transfer.adopts else transfer.kind.value
        reason = f"waiting for the {kind} of its volume {', '.join(volume_set.volumes)}"
        hold = Hold.MOVE if transfer.kind is TransferKind.MOVE and not transfer.adopts else Hold.NONE
        return Placement(task, f"{reason}: {transfer.waiting}" if transfer.waiting else reason, hold)
    if not stays_with_data(task.labels):
        return Placement(task)
    task = replace(
        task, volumes={name: volume_set.identities[name] for name in volumes if name in volume_set.identities}
    )
    if reason := describe_loss(view, volume_set, volumes):
        return Placement(task, f"its {reason}. {recovery_commands(view, volume_set, service.spec.name)}")
    return Placement(task)


def describe_loss(view: View, volume_set: VolumeSet, volumes: Collection[str]) -> str:
    """Why the current copy of these volumes cannot be used, even with patience; empty if it can."""
    node = view.get(Node, volume_set.node_id)
    if node is None:
        return f"volume {', '.join(volume_set.volumes)} is on node {volume_set.node_id}, which has left the swarm"
    wrong = [f"volume {name} {volume_set.missing[name]}" for name in volumes if name in volume_set.missing]
    return f"{wrong[0]} on node {view.node_name(node.id)}" if wrong else ""


def recovery_commands(view: View, volume_set: VolumeSet, service: str) -> str:
    """The commands that give a service data again, those with the newest data first. Each names the member of the
    set that has the labels which the command needs."""
    services = [
        member_service
        for member in volume_set.members
        if (member_service := view.service_named(member.service)) is not None
    ]
    services.sort(key=lambda member_service: member_service.spec.name != service)
    if services and is_replicated(services[0].spec.labels):
        return _member_recovery_commands(view, volume_set, services[0])
    movers = [service for service in services if has_move_policy(service.spec.labels)]
    backed_up = [service for service in services if has_backups(view, service)]
    standby = view.get(Node, volume_set.standby.node_id) if volume_set.standby is not None else None
    ways = []
    is_usable = standby is not None and standby.status.state is NodeState.READY
    if movers and is_usable and not origins.missing_in_standby(view, volume_set):
        ways.append(f"shoal volume failover {arguments_for(volume_set, movers[0])}")
    if backed_up:
        ways.append(f"shoal volume restore --replace {arguments_for(volume_set, backed_up[0])}")
    ways.append(f"shoal volume adopt {arguments_for(volume_set, services[0]) if services else service} NODE")
    rejoin = "Join the node again, or run" if view.get(Node, volume_set.node_id) is None else "Run"
    return (
        f"{rejoin} {' or '.join(ways)}; shoal volume ls lists the copies. To start empty, create the volume on a node, "
        "and adopt it"
    )


def _member_recovery_commands(view: View, volume_set: VolumeSet, service: Service) -> str:
    """A snapshot would give one member an older state than the others have."""
    if view.get(Node, volume_set.node_id) is not None:
        arguments = arguments_for(volume_set, service)
        return f"To let the other members fill it, create the volume again, and run shoal volume adopt {arguments} NODE"
    name, survivors = service.spec.name, find_surviving_members(view, service)
    others = [member.service for member in volume_set.members if member.service != name]
    if sidecars := [other for other in others if view.service_named(other) is not None]:
        return f"It is not replaced while {sidecars[0]} waits for that volume too. Run docker service rm {sidecars[0]}"
    if not survivors:
        sets = membersets.find(view, service)
        if any(member.is_current and not member.is_lost for member in sets.values()):
            return f"A member that was scaled away has the data. Run shoal scale {name}=0, and scale it up again"
        advice = f"No member has its data. Scale the service to 0, and run shoal volume restore --replace {name}"
        has_fallback = membersets.find_fallback(sets) is not None
        return f"{advice}. {membersets.describe_fallback(name, sets)}" if has_fallback else advice
    if reason := describe_wait_for_members(view, service):
        return f"It starts empty on another node once a majority of the members serves. {reason}"
    serving = members.find_serving(view.tasks_of_service(service.id), view.by_id(Node))
    # The newer members may be replacements, which serve without their copies if the service has no health check.
    slot = min(survivors, key=lambda number: (number not in serving, service.slots[number].home_since, number))
    node = view.node_name(survivors[slot].node_id)
    return (
        f"It starts empty on another node once a majority of the members serves. {name}.{slot} on node {node} still "
        f"has its data. To let a lost member copy that without a majority, run shoal volume adopt {name} {node} "
        f"--slot {slot}. A program that votes, such as etcd, first needs its own recovery"
    )


def find_removed_members(view: View, service: Service) -> list[VolumeSet]:
    """The sets of a replicated service's members whose nodes were removed from the swarm."""
    slots = {number for number, slot in service.slots.items() if not slot.removed_at}
    found = []
    for volume_set in view.all(VolumeSet):
        users = [member for member in volume_set.members if view.service_named(member.service) is not None]
        is_member = len(users) == 1 and users[0].service == service.spec.name and users[0].slot in slots
        if is_member and volume_set.transfer is None and view.get(Node, volume_set.node_id) is None:
            found.append(volume_set)
    return found


def describe_wait_for_members(view: View, service: Service) -> str:
    """Why no lost member may start empty without a majority; empty if one may. A member that does not serve may be an
    earlier replacement without its copy, and two empty members could outvote the one that has the data. A single
    remaining member need not serve, because many programs do not without their majority."""
    remaining = replicas_of(service.spec) - len(find_removed_members(view, service))
    serving = len(members.find_serving(view.tasks_of_service(service.id), view.by_id(Node)))
    if remaining <= max(serving, 1):
        return ""
    return (
        f"Only {serving} of the {remaining} other members {'serves' if serving == 1 else 'serve'}. Wait until they "
        "have their copies, repair them, or remove the node of each one that is lost too"
    )


def find_surviving_members(view: View, service: Service) -> dict[int, VolumeSet]:
    """By slot, the sets of a replicated service that are not known to be lost. A node that is down may return.
    An outdated member does not count, nor does one that was scaled away: it has no task to copy from."""
    present = {number for number, slot in service.slots.items() if not slot.removed_at}
    return {
        number: member.volume_set
        for number, member in membersets.find(view, service).items()
        if member.is_current and not member.is_lost and (number in present or not present)
    }


def arguments_for(volume_set: VolumeSet, service: Service) -> str:
    """The arguments by which a `shoal volume` command selects this set of the service."""
    name = service.spec.name
    slots = [member.slot for member in volume_set.members if member.service == name]
    return f"{name} --slot {slots[0]}" if slots and len({*slots, *service.slots}) > 1 else name


def backup_secret(view: View, service: Service) -> str:
    """The name of the secret with the service's backup credentials, or empty. A stack's own secret comes first."""
    name, stack = service.spec.labels.get(BACKUP_SECRET, ""), service.spec.labels.get(STACK_LABEL)
    return f"{stack}_{name}" if name and stack and view.dependency_named("secret", f"{stack}_{name}") else name


def _place_beside_first_user(view: View, task: Task, volumes: Collection[str]) -> Placement:
    """Before any of them has started, services that share a volume follow the first one that gets a node."""
    for other in _tasks_sharing(view, task, volumes):
        if other.node_id:
            return Placement(replace(task, home=other.node_id))
    return Placement(task)


def _tasks_sharing(view: View, task: Task, volumes: Collection[str]) -> Iterable[Task]:
    for service in view.all(Service):
        if service.id != task.service_id and has_move_policy(service.spec.labels):
            for other in view.tasks_of_service(service.id):
                live = other.desired_state <= TaskState.RUNNING and not other.status.state.terminal
                if live and not set(volume_names(service, other.slot)).isdisjoint(volumes):
                    yield other


def shares_with(view: View, task: Task, placed: Sequence[Task]) -> bool:
    """Whether a task without a home shares a volume with a task of another service in `placed`, and must follow it."""
    service = view.get(Service, task.service_id) if has_move_policy(task.labels) and not task.home else None
    if service is None:
        return False
    sharing = {other.id for other in _tasks_sharing(view, task, volume_names(service, task.slot, task.spec))}
    return any(other.id in sharing for other in placed)
