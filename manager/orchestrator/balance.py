"""Evening out: the moves of a service's tasks to a new or returned node. Pure.

Off unless the label `shoal.rebalance` on the service, or else on the swarm, gives a budget of moves a minute.

Invariants, so that moving is never worse than staying:
- a slot moves only when all slots of its service run and no update is under way or paused; so with a single move at a
  time, a service is never more than one task short because of moves;
- every move narrows the spread of the service's tasks or, leaving this spread as it is, of all tasks; so moves come to
  an end.

Past moves are read from the tasks themselves (`moved_from`), so a new leader keeps to the same budget.
"""

from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from api.rules.specs import constraints
from api.types.objects import Cluster, Node, NodeState, Service, Task, TaskState
from api.types.swarm import Placement
from api.types.volumelocations import LOCATION_LABEL
from base.clock import NS
from manager.data.places import replicas_of
from manager.labels.availability import min_available
from manager.labels.definitions import moves_a_minute, volume_policy
from manager.orchestrator.eviction import starts_beside
from manager.orchestrator.restart import was_lost_with_node
from manager.orchestrator.slots import is_dirty, slots_of
from manager.spec.reservations import occupies_resources, reservations_of, reserved_resources
from manager.spec.updatestatus import OVER

MINUTE_NS: Final = 60 * NS
FAILED_LATELY_NS: Final = 5 * MINUTE_NS
"""A node with such a recent failure of the service's task is not a target for a move."""


class Move(msgspec.Struct, frozen=True):
    """A task that would leave `source`. `target` is the scheduler's present choice for its successor."""

    task: Task
    source: str
    target: str


class Cell(msgspec.Struct, frozen=True):
    """The load of a node: tasks of the service, all tasks, and the unreserved resources."""

    node: Node
    own: int
    total: int
    nano_cpus: int
    memory_bytes: int


def moves_per_minute(service: Service, cluster: Cluster | None) -> int:
    """Allowed moves a minute for the service; 0 is off. The service's own label wins over the swarm's."""
    for labels in (service.spec.labels, cluster.spec.labels if cluster is not None else {}):
        if (limit := moves_a_minute(labels)) is not None:
            return limit
    return 0


def is_moving(tasks: Iterable[Task]) -> bool:
    """Whether a move is under way: its task neither runs yet nor has ended."""
    return any(
        task.moved_from and task.desired_state <= TaskState.RUNNING and task.status.state < TaskState.RUNNING
        for task in tasks
    )


def next_allowed_time(own: Iterable[Task], moves: int, now: int) -> int:
    """The first time at which the budget allows a move, ns: `now` or later. `own` are the service's tasks, `moves` its
    budget."""
    lately = sorted(t.meta.created_at for t in own if t.moved_from and t.meta.created_at > now - MINUTE_NS)
    return now if len(lately) < moves else lately[-moves] + MINUTE_NS


def is_steady(service: Service, own: Sequence[Task]) -> bool:
    """Whether all slots of the service run as requested, so any of them can be spared for a moment."""
    update = service.update_status
    if not _is_movable(service) or (update is not None and update.state not in OVER):
        return False
    wanted = [slot.wanted for slot in slots_of(own).values()]
    standing = [task for task in wanted if task is not None and _is_running(task) and not is_dirty(task, service)]
    return len(standing) == len(wanted) == replicas_of(service.spec)


def _is_movable(service: Service) -> bool:
    """Whether the service's tasks may be anywhere, at any time. Tasks of jobs and scheduled runs may not, nor tasks
    with ports or generic resources of their node, nor tasks that `shoal.min-available` cannot spare."""
    policy = service.spec.task_template.restart_policy
    if service.schedule is not None or (policy is not None and policy.condition == "none"):
        return False
    if min_available(service.spec.labels) >= max(replicas_of(service.spec), 1) and not starts_beside(service):
        return False
    held = (
        service.spec.host_ports
        or reservations_of(service.spec.task_template).generic_resources
        or bool(volume_policy(service.spec.labels))  # tasks stay with their data
        or LOCATION_LABEL in service.spec.labels
    )
    return service.spec.mode.name == "replicated" and not held


def next_move(service: Service, tasks: Sequence[Task], nodes: Mapping[str, Node], now: int) -> Move | None:
    """The most helpful move, or None if no move helps.

    Args:
        tasks: all tasks of the swarm.
    """
    own = [task for task in tasks if task.service_id == service.id]
    return (
        _find_best_move(service, own, tasks, nodes, _find_avoided_nodes(own, now)) if is_steady(service, own) else None
    )


def why_blocked(service: Service, tasks: Sequence[Task], nodes: Mapping[str, Node], now: int) -> str:
    """The reason against a helpful move now; empty without such a move, or if the move is made."""
    own = [task for task in tasks if task.service_id == service.id]
    avoided = _find_avoided_nodes(own, now)
    move = _find_best_move(service, own, tasks, nodes, {})
    if move is None:
        return ""
    update = service.update_status
    if update is not None and update.state not in OVER:
        return f"the service's update is {update.state}"
    if not is_steady(service, own):
        return "not all tasks of the service run as they should"
    if move.target in avoided and _find_best_move(service, own, tasks, nodes, avoided) is None:
        left_s = (avoided[move.target] - now) // NS + 1
        return f"a task of the service failed on {nodes[move.target].shown_name}: no place to move to for {left_s} s"
    return ""


def _find_avoided_nodes(own: Iterable[Task], now: int) -> dict[str, int]:
    """Nodes unfit as a target, and the end of this time, ns."""
    until: dict[str, int] = {}
    for task in own:
        failed = task.status.state in (TaskState.FAILED, TaskState.REJECTED) and not was_lost_with_node(task)
        if failed and now - task.status.timestamp < FAILED_LATELY_NS:
            until[task.node_id] = max(until.get(task.node_id, 0), task.status.timestamp + FAILED_LATELY_NS)
    return until


def _find_best_move(
    service: Service, own: Sequence[Task], tasks: Sequence[Task], nodes: Mapping[str, Node], avoided: Container[str]
) -> Move | None:
    placement = service.spec.task_template.placement or Placement()
    if not _is_movable(service) or placement.preferences:
        return None
    cells = _build_cells(service, tasks, nodes)
    parsed = constraints.parse(placement.constraints)
    targets = [
        cell for cell in cells.values() if cell.node.id not in avoided and _is_schedulable(cell, parsed, service)
    ]
    movable = sorted((task for task in own if _is_running(task) and task.node_id in cells), key=lambda task: -task.slot)
    best: Move | None = None
    gain = (0, 0)
    for source in sorted({task.node_id for task in movable}):
        for target in targets:
            better = _gain_of_move(cells[source], target)
            if target.node.id != source and better > gain:
                task = next(task for task in movable if task.node_id == source)
                best, gain = Move(task, source, target.node.id), better
    return best


def plan_all_moves(
    service: Service, tasks: Sequence[Task], nodes: Mapping[str, Node], now: int
) -> tuple[list[Move], Sequence[Task]]:
    """All moves to an even state, one after the other, without any other event; and the swarm's tasks afterwards."""
    moves: list[Move] = []
    while (move := next_move(service, tasks, nodes, now)) is not None:
        moves.append(move)
        moved = msgspec.structs.replace(move.task, node_id=move.target)
        tasks = [moved if task.id == moved.id else task for task in tasks]
    return moves, tasks


def _is_running(task: Task) -> bool:
    return task.status.state is TaskState.RUNNING and task.desired_state is TaskState.RUNNING and not task.eviction


def _build_cells(service: Service, tasks: Iterable[Task], nodes: Mapping[str, Node]) -> dict[str, Cell]:
    own, total = Counter[str](), Counter[str]()
    cpus, memory = Counter[str](), Counter[str]()
    for task in tasks:
        if not occupies_resources(task):
            continue
        total[task.node_id] += 1
        own[task.node_id] += task.service_id == service.id
        held = reserved_resources(task)
        cpus[task.node_id] += held.nano_cpus
        memory[task.node_id] += held.memory_bytes
    cells = {}
    for node_id, node in nodes.items():
        has = node.description
        free_cpus = (has.nano_cpus if has is not None else 0) - cpus[node_id]
        free_memory = (has.offered_memory_bytes if has is not None else 0) - memory[node_id]
        cells[node_id] = Cell(node, own[node_id], total[node_id], free_cpus, free_memory)
    return cells


def _is_schedulable(cell: Cell, parsed: Sequence[constraints.Constraint], service: Service) -> bool:
    """Whether the scheduler would put a task of the service there."""
    node = cell.node
    if node.status.state is not NodeState.READY or node.spec.availability != "active":
        return False
    wanted = reservations_of(service.spec.task_template)
    has_capacity = wanted.nano_cpus <= max(cell.nano_cpus, 0) and wanted.memory_bytes <= max(cell.memory_bytes, 0)
    placement = service.spec.task_template.placement or Placement()
    few = not placement.max_replicas or cell.own < placement.max_replicas
    return has_capacity and few and constraints.are_satisfied(parsed, node)


def _gain_of_move(source: Cell, cell: Cell) -> tuple[int, int]:
    """The effect of a move on the gap between two nodes: in the service's tasks, then in all. (0, 0): none.

    A gap of one would only change sides. If the service's own gap is one, its spread stays and the other gap counts.
    """
    own, total = source.own - cell.own, source.total - cell.total
    if own >= 2:
        return own, total
    return (1, total) if own == 1 and total >= 2 else (0, 0)
