"""The home node of each slot: where its tasks have left their local volumes (`shoal.volumes`). Pure.

`Service.slots` outlives the tasks, so a slot that is scaled away and back returns to its node. Homes are recorded for
every service with local volumes, so that the label also works when it is added later.

Only this module writes `SlotStatus.home`. It follows the task that has started last (`record_homes`), unless a change
of the data's node has overruled the tasks so far (`with_home`).

A slot whose new spec drops its volumes leaves their set, and may run anywhere. `SlotStatus.dropped_volumes` keeps the
nodes of the last four, and follows their moves, so that the slot returns to them. It does not return if it has run with
another of its present volumes since.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import count
from typing import Final

from msgspec.structs import replace

from api.rules.specs.constraints import meets_placement
from api.rules.wording.taskerrors import has_started
from api.types.labels import SCHEDULE
from api.types.labelstate import SlotStatus
from api.types.lease import is_exclusive
from api.types.mountsharing import is_adopted, is_local_volume, writable_local_volumes, written_directories
from api.types.objects import Node, Service, Task, TaskState
from api.types.swarm import TaskSpec
from api.types.volumelocations import LOCATION_LABEL, DataLocation
from manager.data import stranded
from manager.data.places import SLOTS_MAX, replicas_of
from manager.data.replicas import allows_sharing, has_shared_node
from manager.data.unprotected import with_left_volumes
from manager.data.writers import nodes_of_replicas
from manager.labels.backuppolicy import has_default
from manager.labels.definitions import is_replicated, stays_with_data, volume_policy
from manager.labels.volumelabels import volume_names

DROPPED_VOLUMES_MAX: Final = 4
"""A slot remembers the nodes of so many volumes that it no longer mounts."""


def is_tracked(service: Service) -> bool:
    spec = service.spec
    if spec.mode.on_each_node:
        return False
    mounts = spec.task_template.container_spec.mounts
    if service.slots or volume_policy(spec.labels) or any(map(is_local_volume, mounts)):
        return True
    # The state of a backup is in the slot.
    return has_default(service) or _has_exclusive_directory(spec.labels, spec.task_template)


def _has_exclusive_directory(labels: Mapping[str, str], template: TaskSpec) -> bool:
    """Whether such a task may join another writer depends on where its slot has run (`writers.exclusive_rivals`)."""
    return is_exclusive(labels) and bool(written_directories(template.container_spec.mounts))


def home_of(service: Service, number: int, default: str = "") -> str:
    """The node to which the slot's next task returns; empty without the label, or before a task has started."""
    if not volume_policy(service.spec.labels):
        return ""
    slot = service.slots.get(number)
    return slot.home if slot is not None and slot.home else default


def find_required_home(service: Service, number: int, last: Task | None) -> str:
    """The node to which `shoal start` or `shoal restart` sends the slot's next task, although no label keeps it with
    its volumes; empty if there is none. `last`: the slot's newest task."""
    slot, spec = service.slots.get(number), service.spec
    if not service.returns_since or slot is None or spec.mode.replicated is None or SCHEDULE in spec.labels:
        return ""
    if volume_policy(spec.labels) or not writable_local_volumes(spec.task_template.container_spec.mounts):
        return ""
    # Once a task has returned, its successors may run anywhere again, as in Docker.
    has_returned = last is not None and last.meta.created_at >= service.returns_since and may_have_written(last)
    is_released = last is not None and last.meta.created_at >= service.returns_since and not last.must_return
    return "" if has_returned or is_released else slot.home


def with_home(service: Service, number: int, node_id: str, tasks: Iterable[Task], now: int) -> Service:
    """Return the service with the slot's data on this node, or on none. `tasks`: those of the slot."""
    return replace(service, slots=service.slots | {number: _override_home(service.slots[number], node_id, tasks, now)})


def _override_home(slot: SlotStatus, node_id: str, tasks: Iterable[Task], now: int) -> SlotStatus:
    """The new home is later than every task, whatever the last leader's clock was, so no earlier task undoes it."""
    since = max([now, *(task.meta.created_at + 1 for task in tasks)])
    return replace(slot, home=node_id, home_since=since)


def with_successors(service: Service, successors: Mapping[str, str]) -> Service:
    """Return the service of a restored site with the nodes that have replaced its homes. It has no tasks yet."""
    slots = {number: replace(slot, home=successors.get(slot.home, slot.home)) for number, slot in service.slots.items()}
    return replace(service, slots=slots)


def may_have_written(task: Task) -> bool:
    """Whether the task's container has been started, as far as the managers can tell."""
    status = task.status
    if status.ran_at or status.port_check or status.state in (TaskState.RUNNING, TaskState.COMPLETE):
        return True
    if status.listens is not None:  # its node has looked into the running container
        return True
    if status.state is TaskState.STARTING:  # once its node is lost, the outcome of the start may never be known
        return task.desired_state > TaskState.RUNNING
    return status.state is TaskState.FAILED and has_started(status.err)


def predates_data(service: Service, task: Task, nodes: Iterable[Node]) -> bool:
    """Whether the task is from before its service got mounts, together with a location or with constraints that
    exclude the task's node. That node is then no home: the service would start there on an empty volume, or wait."""
    template = service.spec.task_template
    mounts = template.container_spec.mounts
    # A task without mounts has still written to the anonymous volume of its image.
    if task.spec.container_spec.mounts or any(map(is_adopted, mounts)):
        return False
    if not mounts:  # no task may be left to show this when a service at 0 replicas gets mounts
        return not volume_policy(service.spec.labels)
    if LOCATION_LABEL in service.spec.labels:
        return True
    return _is_excluded(service, task.node_id, nodes)


def _is_excluded(service: Service, node_id: str, nodes: Iterable[Node]) -> bool:
    return any(node.id == node_id and not meets_placement(node, service.spec.task_template) for node in nodes)


def has_present_volume(service: Service, task: Task) -> bool:
    """Whether the task mounts one of the local volumes that its slot has in the service's present spec."""
    return not set(volume_names(service, task.slot, task.spec)).isdisjoint(volume_names(service, task.slot))


def with_dropped_volumes(
    service: Service, tasks: Sequence[Task], now: int, nodes: Collection[Node], location: DataLocation | None = None
) -> Service:
    """The service with the nodes of the volumes that its spec has dropped, and at home with those that it has again.

    A task without the volumes may run on any node, which replaces the home. Call this in the transaction that changes
    the spec: the scheduler and the volume sets must not see the earlier spec with that home.

    Args:
        location: that of the new spec. It comes first, because a deployment may have found the data on another node.
    """
    slots = dict(service.slots)
    for number, slot in service.slots.items():
        dropped = _dropped_by_spec(service, number)
        if not dropped and not slot.dropped_volumes:
            continue
        own = [task for task in tasks if task.slot == number]
        last = max(filter(may_have_written, own), key=lambda task: task.meta.created_at, default=None)
        slots[number] = replace(slot, dropped_volumes=_nodes_of_dropped(service, number, dropped, last))
        home = _returns_to(service, number, last)
        if home and location is not None and (location.shared or number == 1):
            home = location.node_id
        if home and not _is_excluded(service, home, nodes):
            slots[number] = _override_home(slots[number], home, own, now)
    return service if slots == service.slots else replace(service, slots=slots)


def _dropped_by_spec(service: Service, number: int) -> list[str]:
    """The protected volumes of the previous spec that the present one does not mount."""
    previous = service.previous_spec
    if previous is None or not stays_with_data(previous.labels):
        return []
    present = volume_names(service, number)
    return [name for name in volume_names(service, number, previous.task_template) if name not in present]


def _nodes_of_dropped(service: Service, number: int, dropped: Sequence[str], last: Task | None) -> dict[str, str]:
    """`last`: the slot's task that has started last."""
    slot, present = service.slots[number], volume_names(service, number)
    nodes = {name: node_id for name, node_id in slot.dropped_volumes.items() if name not in present}
    in_use = volume_names(service, number, last.spec) if last is not None else []
    # Once a task without the volume has started, the home is that task's node.
    has_run = last is not None and last.meta.created_at >= slot.home_since
    for name in dropped:
        if slot.home and name not in nodes and (name in in_use or not has_run):
            nodes[name] = slot.home
    return dict(list(nodes.items())[-max(DROPPED_VOLUMES_MAX, len(dropped)) :])


def _returns_to(service: Service, number: int, last: Task | None) -> str:
    """The node of a dropped volume that the slot mounts again; empty if there is none."""
    if last is not None and has_present_volume(service, last):
        return ""  # the slot has newer data at its home
    dropped = service.slots[number].dropped_volumes
    return next((dropped[name] for name in volume_names(service, number) if dropped.get(name)), "")


def following_dropped(service: Service, volumes: Collection[str], source: str, target: str) -> Service:
    """The service after a move, a failover or a restore of volumes that it may have dropped."""
    slots = dict(service.slots)
    for number, slot in service.slots.items():
        moved = {name: target for name in volumes if slot.dropped_volumes.get(name) == source}
        if moved:
            slots[number] = replace(slot, dropped_volumes=slot.dropped_volumes | moved)
    return service if slots == service.slots else replace(service, slots=slots)


def record_homes(
    service: Service, tasks: Sequence[Task], now: int, nodes: Collection[Node] = (), *, is_migration: bool = False
) -> Service:
    """The service with the slots and homes that its tasks show. `is_migration`: the tasks are from before 0.4.0."""
    if not is_tracked(service):
        return service
    service = with_dropped_volumes(service, tasks, now, nodes)
    newest: dict[int, Task] = {}
    started: dict[int, Task] = {}
    for task in sorted(tasks, key=lambda task: task.meta.created_at):
        if 0 < task.slot <= SLOTS_MAX:
            newest[task.slot] = task
            if may_have_written(task):
                started[task.slot] = task
    present = _find_present_slots(service, tasks)
    slots = dict(service.slots)
    for number, task in newest.items():
        slot = slots.get(number)
        if slot is None:
            slot = SlotStatus(created_at=now, home=task.home, hostname=task.hostname, upgraded=not is_migration)
            slot = replace(slot, always_stays=slot.upgraded and stays_with_data(task.labels))
        if slot.always_stays and not stays_with_data(service.spec.labels):
            slot = replace(slot, always_stays=False)
        last = started.get(number)
        if last is not None and last.meta.created_at >= slot.home_since:
            home = "" if predates_data(service, last, nodes) else last.node_id
            if home != slot.home:
                # A node of an earlier release could not report that the volume is gone.
                if home and any(node.id == slot.home and not node.is_outdated for node in nodes):
                    slot = with_left_volumes(service, number, slot, home)
                slot = replace(slot, home=home, home_since=last.meta.created_at)
        if slot.empty_start is not None and _serves_at_home(task, slot, nodes):
            slot = replace(slot, empty_start=None)  # it has its copy, and is a member like the others
        slots[number] = slot
    for number, slot in slots.items():
        if (number in present) == bool(slot.removed_at):
            volumes = [] if slot.removed_at else stranded.volumes_left_by(service, slots, number)
            # A lost member that is scaled away gives up its last copy, so that its host can take another member.
            start = replace(slot.empty_start, lost_set="") if slot.empty_start is not None else None
            removed_at = 0 if slot.removed_at else now
            slots[number] = replace(slot, removed_at=removed_at, stranded_volumes=volumes, empty_start=start)
    return _with_sharing(service if slots == service.slots else replace(service, slots=slots), tasks)


def _serves_at_home(task: Task, slot: SlotStatus, nodes: Collection[Node]) -> bool:
    """The task of a removed node may still have the state `RUNNING`."""
    is_running = task.wanted and task.status.state is TaskState.RUNNING
    return is_running and task.node_id == slot.home and any(node.id == slot.home for node in nodes)


def _find_present_slots(service: Service, tasks: Sequence[Task]) -> set[int]:
    """The slots that are not scaled away. Scaling down leaves the task of a lost member in the history, so an orphaned
    task keeps a member's slot only while the service waits for its successor."""
    if service.stopped_at and not tasks and replicas_of(service.spec):  # it was restored while it was stopped
        return {number for number, slot in service.slots.items() if not slot.removed_at}
    kept = [task for task in tasks if task.desired_state < TaskState.REMOVE]
    present = {task.slot for task in kept}
    if not is_replicated(service.spec.labels):
        return present
    active = {task.slot for task in kept if task.status.state is not TaskState.ORPHANED}
    if len(active) >= replicas_of(service.spec):
        return active
    return active | {number for number in present if not service.slots.get(number, SlotStatus()).removed_at}


def _with_sharing(service: Service, tasks: Sequence[Task]) -> Service:
    """Exclusive replicas that share a node may do so again after scaling or a drain. The scheduler has allowed that, or
    they did so when the label was added."""
    record = service.data
    if record is None or record.replicas_share or not is_exclusive(service.spec.labels) or allows_sharing(service.spec):
        return service
    if not has_shared_node(nodes_of_replicas(tasks)) or _may_end_sharing(service, tasks):
        return service
    return replace(service, data=replace(record, replicas_share=True))


def _may_end_sharing(service: Service, tasks: Sequence[Task]) -> bool:
    """One update may add `shoal.exclusive` and remove the second writer, by scaling down to a replica per node."""
    replicated = service.spec.mode.replicated
    if replicated is None or replicated.replicas is None:
        return False
    wanted = [task for task in tasks if task.wanted]
    is_scaling_down = replicated.replicas < len({task.slot for task in wanted})
    return is_scaling_down and replicated.replicas <= len({task.node_id for task in wanted if task.node_id})


def removal_order(
    service: Service, numbers: Iterable[int], node_ids: Collection[str], running: Collection[int]
) -> list[int]:
    """For scaling down: the slots that were added last go first, so the original data stays in service. The members of
    a replicated service all have that data, so those that have lost it, or wait for their copy, go first.

    Args:
        running: the slots whose task has passed its health check.
    """
    slots = service.slots
    order = sorted(numbers, key=lambda n: (n not in slots, slots[n].created_at if n in slots else 0, n), reverse=True)
    if not is_replicated(service.spec.labels):
        return order
    order.sort(key=lambda n: n in slots and not _lacks_data(slots[n], node_ids, is_running=n in running))
    return order


def _lacks_data(slot: SlotStatus, node_ids: Collection[str], *, is_running: bool) -> bool:
    if slot.home and slot.home not in node_ids:
        return True
    return slot.empty_start is not None and not is_running


def free_numbers(service: Service, taken: Collection[int]) -> Iterator[int]:
    """For scaling up: with the label, the slots with data that were removed last come back first."""
    homed = [n for n, slot in service.slots.items() if slot.home and n not in taken]
    first: Sequence[int] = ()
    if volume_policy(service.spec.labels):
        first = sorted(homed, key=lambda n: _return_order(service.slots[n], n))
    yield from first
    used = {*taken, *first}
    yield from (number for number in count(1) if number not in used)


def _return_order(slot: SlotStatus, number: int) -> tuple[bool, int, int, int]:
    """A slot that was never removed has lost its tasks with their node."""
    return bool(slot.removed_at), -slot.removed_at, slot.created_at, number
