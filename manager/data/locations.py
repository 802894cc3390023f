"""The nodes that a task may get, by the location of its service's data and by the volumes of other replicas. Pure."""

from collections.abc import Iterable, Mapping

import msgspec
from msgspec.structs import replace

from api.rules.specs.constraints import meets_placement
from api.rules.specs.specparts import constraints_of, with_constraints
from api.rules.wording.hints import advise_label
from api.types.labels import PREFER, SCHEDULE, STACK_LABEL
from api.types.lease import EXCLUSIVE, is_exclusive
from api.types.mountsharing import is_adopted, volumes_of_all_replicas
from api.types.objects import Node, NodeState, Service, Task
from api.types.swarm import ServiceSpec
from api.types.volumelocations import LOCATION_LABEL, SHARE_LABEL, DataLocation, location_id
from api.types.volumesets import Member, VolumeSet
from manager.data.places import describe_place
from manager.data.records import record_of
from manager.data.replicas import list_common_data, replicas_may_share, shares_one_copy
from manager.data.writers import exclusive_rivals
from manager.labels.definitions import STAY, is_replicated, stays_with_data, volume_policy
from manager.replication import membersets
from manager.store.view import View


class NodeLimit(msgspec.Struct, frozen=True):
    only: str = ""
    """The one node that may get the task."""
    excluded: frozenset[str] = frozenset()
    """The nodes on which another replica has its volume."""
    alone: bool = False
    """Whether it also must not get the node of a replica that is scheduled together with it."""
    together: bool = False
    """Whether it must get the node of the replicas that are scheduled together with it."""
    reason: str = ""
    """For a task that gets no node."""


def location_of(view: View, labels: Mapping[str, str]) -> DataLocation | None:
    """The location to which a service with these labels refers."""
    if LOCATION_LABEL not in labels:
        return None
    return view.get(DataLocation, location_id(labels.get(STACK_LABEL, ""), labels[LOCATION_LABEL]))


def location_of_slot(view: View, labels: Mapping[str, str], slot: int) -> DataLocation | None:
    location = location_of(view, labels)
    if location is None:
        return None
    # Members of a replicated service never share a volume, also if a deployment has found only one.
    binds_all_slots = location.shared and not is_replicated(labels)
    return location if binds_all_slots or slot == 1 else None


def with_present_constraints(view: View, earlier: ServiceSpec, present: ServiceSpec) -> ServiceSpec:
    """The target of a rollback. It gets the present constraints if its own exclude the node to which a deployment has
    taken the data: its task could not start there, and the files on the earlier node are outdated."""
    location = location_of(view, present.labels)
    node = view.get(Node, location.node_id) if location is not None else None
    if node is None or volume_policy(present.labels) != STAY:
        return earlier
    if meets_placement(node, earlier.task_template):
        return earlier
    if not meets_placement(node, present.task_template):
        return earlier  # the user has set these constraints by mistake, and the rollback repairs that
    labels = earlier.labels | {LOCATION_LABEL: present.labels[LOCATION_LABEL]}
    return with_constraints(replace(earlier, labels=labels), constraints_of(present))


def new_home(view: View, task: Task) -> str:
    """The node to which a deployment has sent a task that otherwise stays with its data; empty if none has. It takes
    both: constraints that exclude the task's home, and a location on a node that meets them."""
    location, home = location_of_slot(view, task.labels, task.slot), view.get(Node, task.home)
    if location is None or home is None or task.spec.placement is None or volume_policy(task.labels) != STAY:
        return ""
    target = view.get(Node, location.node_id)
    if target is None or meets_placement(home, task.spec) or not meets_placement(target, task.spec):
        return ""
    return target.id


def limit_of(view: View, task: Task) -> NodeLimit | None:
    """For a pending task with its home node (`volumesets.find_placement`). None if any node will do."""
    follows_data = LOCATION_LABEL in task.labels or bool(volume_policy(task.labels))
    if task.node_id or not (follows_data or is_exclusive(task.labels)):
        return None
    service = view.get(Service, task.service_id)
    if service is not None and is_replicated(task.labels):
        return _apart_from_members(view, service, task)
    apart = _apart_from_replicas(view, service, task) if service is not None and follows_data else None
    writers = _apart_from_writers(view, service, task) if service is not None else None
    if writers is not None:
        apart = writers if apart is None else replace(apart, excluded=apart.excluded | writers.excluded)
    if stays_with_data(task.labels) and view.get(Node, task.home) is not None:
        # The scheduler keeps the slot at home. A new slot may have got it from another service that uses the volume.
        if apart is not None and task.home in apart.excluded:
            return replace(apart, only=task.home)
        return NodeLimit(alone=True) if writers is not None and writers.alone else None
    if not task.spec.container_spec.mounts:
        return apart  # the label of the location outlasts `docker service update --mount-rm`
    location = location_of_slot(view, task.labels, task.slot) or _find_lost_directory(view, task)
    # The other replicas come first: the location may be that to which their volume has yet to move.
    only = _limit_to_other_replicas(view, service, task) if service is not None else None
    if location is not None and (only is None or only.only == location.node_id):
        only = _limit_to_location(view, task, location)
    if only is not None and apart is not None:
        return replace(apart, only=only.only, reason=apart.reason or only.reason)
    return only or apart


def _find_lost_directory(view: View, task: Task) -> DataLocation | None:
    """Further replicas wait as the first one does. The next deployment would take what they write to an empty
    directory for the copy of the lost one."""
    location = location_of(view, task.labels)
    if location is None or not location.name.startswith("/") or not stays_with_data(task.labels):
        return None
    return location if view.get(Node, location.node_id) is None else None


def _limit_to_other_replicas(view: View, service: Service, task: Task) -> NodeLimit | None:
    """For a replica without a home. Replicas that have copies on several nodes already may go on spreading."""
    record = record_of(service)
    if task.home or not shares_one_copy(service.spec, record):
        return None
    slots = [slot for slot in service.slots.values() if slot.home]
    nodes = {slot.home for slot in slots if not slot.removed_at} or {slot.home for slot in slots}
    if not nodes and (location := location_of(view, task.labels)) is not None:
        nodes = {location.node_id}
    # Before the first start, the task that was scheduled first decides.
    nodes = nodes or {other.node_id for other in view.tasks_of_service(service.id) if other.wanted and other.node_id}
    if len(nodes) != 1:
        return None if nodes else NodeLimit(together=True)
    place, (node_id,) = list_common_data(service.spec, record)[0], nodes
    reason = f"it shares {describe_place(place.name)} with the replicas on node {view.node_name(node_id)}"
    return NodeLimit(only=node_id, reason=reason)


def _limit_to_location(view: View, task: Task, location: DataLocation) -> NodeLimit | None:
    node = view.get(Node, location.node_id)
    if volume_policy(task.labels) == PREFER and not location.shared:
        # Such a task starts at its data if it can, and from then on follows its own home.
        takes_tasks = node is not None and node.status.state is NodeState.READY and node.spec.availability == "active"
        if task.home or not takes_tasks:
            return None
    if node is None:
        reason = f"its data {location.place} is on node {location.node_id}, which has left the swarm"
        if location.name.startswith("/"):
            reason += (
                ". Copy the directory to another node, and run shoal deploy. If it is on shared storage or is not "
                "needed, deploy with the label shoal.volumes: prefer"
            )
    else:
        reason = f"its data {location.place} is on node {node.shown_name}"
    return NodeLimit(only=location.node_id, reason=reason)


def forbidden_nodes(view: View, service: Service, number: int) -> frozenset[str]:
    """Those on which a slot would get the volume of a replica that was created at another time, which may be a
    database. Empty if the replicas may share."""
    if is_replicated(service.spec.labels):
        return _nodes_of_other_members(view, service, number)
    mounts = volumes_of_all_replicas(service.spec.task_template.container_spec.mounts)
    own = service.slots.get(number)
    if own is None or not mounts or service.spec.mode.is_job or SCHEDULE in service.spec.labels:
        return frozenset()
    homes = [slot.home for slot in service.slots.values()]
    if not any(map(is_adopted, mounts)) and replicas_may_share(service.spec, record_of(service), homes):
        return frozenset()
    # Replicas that were created together may share a node, as in Docker.
    others = {other: slot for other, slot in service.slots.items() if slot.created_at != own.created_at and slot.home}
    # Right after a move or a failover, only the set shows where a replica is about to start.
    nodes = _nodes_of_sets(view, service, others)
    nodes.update(slot.home for slot in others.values())
    return frozenset(node_id for node_id in nodes if view.get(Node, node_id) is not None)


def _apart_from_members(view: View, service: Service, task: Task) -> NodeLimit | None:
    """Two members on one node would fail together. One that has data keeps its node in any case."""
    slot = service.slots.get(task.slot)
    has_data = bool(slot is not None and slot.home) or task.slot in membersets.find(view, service)
    if has_data and view.get(Node, task.home) is not None:
        return None
    excluded = _nodes_of_other_members(view, service, task.slot)
    # A restore has replaced the data there, but the node has not renamed that volume yet.
    for member in membersets.find(view, service).values():
        excluded |= {old.node_id for old in member.volume_set.old_copies if not old.set_aside}
    return NodeLimit(excluded=excluded, alone=True, reason="each member needs a node of its own")


def _nodes_of_other_members(view: View, service: Service, number: int) -> frozenset[str]:
    """Includes members that were scaled away, whose volumes are still there."""
    others = {other: slot for other, slot in service.slots.items() if other != number}
    nodes = _nodes_of_sets(view, service, others) | {slot.home for slot in others.values()}
    nodes |= {member.volume_set.node_id for other, member in membersets.find(view, service).items() if other != number}
    return frozenset(node_id for node_id in nodes if view.get(Node, node_id) is not None)


def _nodes_of_sets(view: View, service: Service, numbers: Iterable[int]) -> set[str]:
    """The nodes that have the volumes of these slots, or to which the volumes are moving."""
    members = {Member(service=service.spec.name, slot=number) for number in numbers}
    nodes = set()
    for volume_set in view.all(VolumeSet):
        if not members.isdisjoint(volume_set.members):
            nodes.add(volume_set.node_id)
            if volume_set.transfer is not None:
                nodes.add(volume_set.transfer.target)
    return nodes


def _nodes_with_data(view: View, service: Service, number: int) -> set[str]:
    """A slot's home lags behind a move and does not show its target, so its volume sets come first."""
    if nodes := _nodes_of_sets(view, service, [number]):
        return nodes
    slot = service.slots.get(number)
    return {slot.home} if slot is not None and slot.home else set()


def _apart_from_replicas(view: View, service: Service, task: Task) -> NodeLimit | None:
    own = service.slots.get(task.slot)
    if own is not None and own.home and task.home:
        return None  # the slot has data of its own
    taken = forbidden_nodes(view, service, task.slot)
    if not taken:
        return None
    mounts = volumes_of_all_replicas(service.spec.task_template.container_spec.mounts)
    adopted = [mount for mount in mounts if is_adopted(mount)]
    names = ", ".join(sorted(node.shown_name for node in view.all(Node) if node.id in taken))
    if adopted:
        hint = "To share it, mount it as an external volume"
    else:
        hint = (
            "For a volume per replica, put {{.Task.Slot}} into its name. To share it, "
            f"{advise_label(service.spec, SHARE_LABEL, 'true')}"
        )
    return NodeLimit(
        excluded=taken,
        alone=True,
        reason=f"another replica has its data in volume {(adopted or mounts)[0].source} on {names}, and two writers "
        f"can corrupt it. {hint}",
    )


def _apart_from_writers(view: View, service: Service, task: Task) -> NodeLimit | None:
    """For a task with `shoal.exclusive`, also if its data is a directory, or its rival has another name."""
    rivals = exclusive_rivals(view, service, task)
    if not rivals:
        return None
    alone = any(other.service_id == service.id for other, _ in rivals)
    own_nodes = _nodes_with_data(view, service, task.slot)
    nodes: dict[str, set[str]] = {}
    for other, _ in rivals:
        nodes[other.id] = {other.node_id} if other.node_id else set()
        if other.service_id == service.id:
            # A replica that restarts or moves needs the node with its data. If both have data there, the first gets it.
            nodes[other.id] |= _nodes_with_data(view, service, other.slot) - own_nodes
    rivals = [(other, files) for other, files in rivals if nodes[other.id]]
    if not rivals:
        return NodeLimit(alone=alone)
    rival, files = rivals[0]
    if rival.service_id == service.id:
        hint = "For data per replica, put {{.Task.Slot}} into its name"
    else:
        hint = removal_hint(service, rival)
    return NodeLimit(
        excluded=frozenset().union(*nodes.values()),
        alone=alone,
        reason=f"{rival.service_name}.{rival.slot} writes to {describe_place(files.place)}, and {EXCLUSIVE} allows no "
        f"second writer. {hint}. To share it, {advise_label(service.spec, SHARE_LABEL, 'true')}",
    )


def removal_hint(service: Service, rival: Task) -> str:
    """Only a service of the same stack can be an earlier name of this one."""
    if rival.labels.get(STACK_LABEL) != service.spec.labels.get(STACK_LABEL):
        return "Give each service its own data"
    return f"After a rename, run docker service rm {rival.service_name}"
