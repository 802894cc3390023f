"""Whether a set of volumes has to move, whether it can, and where to. Pure."""

import shlex
from collections.abc import Collection, Iterable, Iterator

from msgspec.structs import replace

from api.rules.specs.constraints import are_satisfied, meets_placement, parse
from api.rules.wording.hints import advise_label
from api.types.labels import VOLUMES
from api.types.lease import EXCLUSIVE
from api.types.objects import EvictionCause, Node, NodeState, Service, Task, TaskState
from api.types.volumelocations import SHARE_LABEL
from api.types.volumesets import OldCopyKind, VolumeSet
from manager.data.locations import removal_hint
from manager.data.membership import may_run, select_users, services_of
from manager.data.places import describe_place
from manager.data.volumesets import describe_loss
from manager.data.writers import exclusive_rivals
from manager.labels.definitions import MOVE, volume_policy
from manager.labels.volumelabels import has_move_policy, volume_names
from manager.scheduler.decide import rank_nodes
from manager.store.view import View
from manager.updates import canary
from manager.volumes import locations


def is_ready(node: Node | None) -> bool:
    return node is not None and node.status.state is NodeState.READY


def is_intact(view: View, volume_set: VolumeSet) -> bool:
    """Whether the current copy can be reached, as far as the store knows. Only then may other copies go."""
    return is_ready(view.get(Node, volume_set.node_id)) and not volume_set.missing


def must_move(view: View, volume_set: VolumeSet) -> bool:
    """Whether the set's node is drained, or does not meet the constraints of a member. A paused node keeps its data."""
    node = view.get(Node, volume_set.node_id)
    if node is None or node.spec.availability == "pause" or volume_set.stays:
        return False
    if next(services_of(view, volume_set), None) is None:
        return False
    return node.spec.availability == "drain" or not meets_constraints(view, volume_set, node)


def meets_constraints(view: View, volume_set: VolumeSet, node: Node, *, recovery: bool = False) -> bool:
    return all(meets_placement(node, task.spec) for task in _next_tasks(view, volume_set, recovery=recovery))


def _next_tasks(view: View, volume_set: VolumeSet, *, recovery: bool) -> list[Task]:
    """For each member, a task like the one that would start on another node. `recovery`: after a failover or a
    restore, which also changes the constraints that an earlier release has added."""
    tasks = []
    for service, slot in services_of(view, replace(volume_set, members=select_users(view, volume_set))):
        task = _next_task(view, service, slot)
        if recovery and locations.has_earlier_constraint(view, service, volume_set.node_id):
            task = replace(task, spec=locations.without_node(task.spec, volume_set.node_id))
        tasks.append(task)
    return tasks


def _next_task(view: View, service: Service, slot: int) -> Task:
    live = [task for task in view.tasks_of_slot(service.id, slot) if task.desired_state <= TaskState.RUNNING]
    template = service.spec.task_template
    if (promoted := canary.promoted_spec(service)) is not None:
        leaves = any(task.eviction and task.eviction.cause is EvictionCause.CONSTRAINT for task in live)
        template = template if leaves else live[-1].spec if live else promoted.task_template
    new = Task(id="", service_id=service.id, service_name=service.spec.name, slot=slot, endpoint=service.endpoint)
    task = live[-1] if live else new
    return replace(task, spec=template, labels=service.spec.labels, desired_state=TaskState.RUNNING, node_id="")


def why_unmovable(view: View, volume_set: VolumeSet) -> str:
    """Why the volumes cannot leave their node now; empty if they can."""
    node, name = view.get(Node, volume_set.node_id), view.node_name(volume_set.node_id)
    if not is_ready(node):
        return f"node {name}, which has the volumes, " + ("has left the swarm" if node is None else "is down")
    if reason := describe_loss(view, volume_set, volume_set.volumes):
        return reason
    moving = {service.spec.name for service, _ in services_of(view, volume_set) if has_move_policy(service.spec.labels)}
    for service, volume in other_users(view, volume_set, moving):
        return (
            f"service {service} also uses volume {volume} on node {name}. Give it the label {VOLUMES}={MOVE}, so "
            "that both move together"
        )
    return ""


def list_move_targets(view: View, volume_set: VolumeSet) -> list[str]:
    """The nodes for which a user's request for a move would be accepted now, the best first."""
    is_movable = any(has_move_policy(service.spec.labels) for service, _ in services_of(view, volume_set))
    if not is_movable or volume_set.transfer is not None or why_unmovable(view, volume_set):
        return []
    return rank_candidates(view, volume_set)[0]


def other_users(view: View, volume_set: VolumeSet, members: Collection[str]) -> Iterator[tuple[str, str]]:
    """The services besides these that use one of the set's volumes on its node, or are bound to return there."""
    for service in view.all(Service):
        if service.spec.name in members or not service.spec.task_template.container_spec.mounts:
            continue
        tasks = [task for task in view.tasks_of_service(service.id) if may_run(task)]
        slots = {task.slot for task in tasks if task.node_id == volume_set.node_id}
        if volume_policy(service.spec.labels):
            slots |= {number for number, slot in service.slots.items() if slot.home == volume_set.node_id}
        for slot in slots:
            yield from ((service.spec.name, name) for name in volume_names(service, slot) if name in volume_set.volumes)


def rank_candidates(view: View, volume_set: VolumeSet, *, recovery: bool = False) -> tuple[list[str], dict[str, str]]:
    """The other nodes that can take the volumes and all their tasks, the best first; and why the rest cannot."""
    nodes = [node for node in view.all(Node) if node.id != volume_set.node_id]
    ranked, refused = rank_nodes(_next_tasks(view, volume_set, recovery=recovery), nodes, view.all(Task))
    directory = locations.needed_directory(view, volume_set)
    for node in nodes:
        if directory:
            refused.setdefault(node.id, directory)
    for other in view.all(VolumeSet):
        if shared := sorted(set(other.volumes) & set(volume_set.volumes)):
            for node_id, reason in _find_occupied_nodes(other, other.id == volume_set.id):
                refused.setdefault(node_id, reason.format(shared[0]))
    if not recovery:  # a standby copy is worth having even where its task would wait
        refused = _nodes_of_other_writers(view, _next_tasks(view, volume_set, recovery=False)) | refused
    refused.pop(volume_set.node_id, None)
    return [node_id for node_id in ranked if node_id not in refused], refused


def _nodes_of_other_writers(view: View, tasks: Iterable[Task]) -> dict[str, str]:
    """With its volumes on one of these nodes, a task with `shoal.exclusive` would wait there. Each has its reason."""
    refused = {}
    for task in tasks:
        service = view.get(Service, task.service_id)
        assert service is not None
        for rival, files in exclusive_rivals(view, service, task):
            if not rival.node_id:
                continue
            if rival.service_id == service.id:
                hint = f"Move replica {rival.slot} to a node without a replica; add a node if there is none"
            else:
                hint = removal_hint(service, rival)
            refused[rival.node_id] = (
                f"{rival.service_name}.{rival.slot} writes to {describe_place(files.place)} there, "
                f"and {EXCLUSIVE} allows no "
                f"second writer. {hint}. To share it, {advise_label(service.spec, SHARE_LABEL, 'true')}"
            )
    return refused


def nodes_that_block_a_failover(view: View, volume_set: VolumeSet) -> dict[str, str]:
    """Each with the reason."""
    return _nodes_of_other_writers(view, _next_tasks(view, volume_set, recovery=True))


def other_set_on(view: View, volume_set: VolumeSet, node_id: str) -> VolumeSet | None:
    """A set whose current copy on this node has a volume of the same name."""
    for other in view.all(VolumeSet):
        is_there = other.id != volume_set.id and bool(other.members) and other.node_id == node_id
        if is_there and not set(other.volumes).isdisjoint(volume_set.volumes):
            return other
    return None


def is_in_use(view: View, volume_set: VolumeSet) -> bool:
    """Whether a replica that has neither been removed nor scaled away is a member."""
    return any(not _is_scaled_away(service, slot) for service, slot in services_of(view, volume_set))


def why_cannot_serve(view: View, volume_set: VolumeSet, node_id: str) -> str:
    """Why no task could start after a failover or a restore onto this node; empty if the tasks can."""
    node = view.get(Node, node_id)
    if node is None:
        return "it has left the swarm"
    ranked, refused = serving_nodes(view, volume_set)
    # Volumes that move go on from a drained or unsuitable node by themselves.
    tasks = _next_tasks(view, volume_set, recovery=True)
    misplaced = [task for task in tasks if not meets_placement(node, task.spec)]
    must_leave = node.spec.availability == "drain" or (bool(misplaced) and node.spec.availability != "pause")
    if ranked and must_leave and all(has_move_policy(task.labels) for task in tasks):
        return ""
    for task in misplaced:
        service = view.get(Service, task.service_id)
        assert service is not None
        assert task.spec.placement is not None
        unmet = [text for text in task.spec.placement.constraints if not are_satisfied(parse([text]), node)]
        return (
            f"it does not meet the constraints of service {service.spec.name}. Choose another node, or run docker "
            f"service update -d --constraint-rm {shlex.quote(unmet[0])} {service.spec.name}"
        )
    if node_id in refused and node.spec.availability != "active":
        return f"its availability is {node.spec.availability}. Run docker node update --availability active {node_id}"
    return refused.get(node_id, "")


def serving_nodes(view: View, volume_set: VolumeSet) -> tuple[list[str], dict[str, str]]:
    """As `rank_candidates`, for a failover or a restore: the set's own node counts too, and its present tasks do
    not."""
    services = {service.id: service for service, _ in services_of(view, volume_set)}
    tasks = _next_tasks(view, volume_set, recovery=True)
    slots = {(task.service_id, task.slot) for task in tasks}
    others = [task for task in view.all(Task) if (task.service_id, task.slot) not in slots]
    wanted = [task for task in tasks if not _is_scaled_away(services[task.service_id], task.slot)]
    ranked, refused = rank_nodes(wanted, view.all(Node), others)
    refused = _nodes_of_other_writers(view, wanted) | refused
    # Once the node is lost, a user may have copied the directory.
    # `daemon.features.volumes.directories` asks the target.
    directory = locations.needed_directory(view, volume_set)
    if directory and is_ready(view.get(Node, volume_set.node_id)):
        refused |= {node_id: directory for node_id in ranked if node_id != volume_set.node_id}
    return [node_id for node_id in ranked if node_id not in refused], refused


def choose_active_node(view: View, preferred: str) -> str:
    """For the volumes of a service that does not exist yet. Its task could not start on a paused or drained node."""
    active = sorted(node.id for node in view.all(Node) if is_ready(node) and node.spec.availability == "active")
    return active[0] if active and preferred not in active else preferred


def _is_scaled_away(service: Service, slot: int) -> bool:
    return slot in service.slots and bool(service.slots[slot].removed_at)


def _find_occupied_nodes(other: VolumeSet, own: bool) -> Iterator[tuple[str, str]]:
    if not own and other.members:
        yield other.node_id, "it has another volume named {}"
        if other.transfer is not None:
            yield other.transfer.target, "another volume named {} is moving there"
    for old in other.old_copies:
        if not old.set_aside and old.kind is not OldCopyKind.STANDBY:
            yield old.node_id, "it has not set aside an old copy of {} yet"


def describe_no_target(view: View, refused: dict[str, str]) -> str:
    by_reason: dict[str, list[str]] = {}
    for node_id, reason in refused.items():
        by_reason.setdefault(reason, []).append(view.node_name(node_id))
    reasons = sorted(
        f"{', '.join(sorted(names)) if len(names) <= 3 else f'{len(names)} nodes'}: {reason}"
        for reason, names in by_reason.items()
    )
    return f"no other node is suitable ({'; '.join(reasons)})" if reasons else "the swarm has no other node"
