"""Which tasks of a service serve, since when none does, and which ones wait for an absent node. Pure."""

from collections.abc import Mapping, Sequence

from api.rules.specs.constraints import meets_placement
from api.rules.wording.waits import cause_of_task, has_code
from api.types import waits
from api.types.objects import Node, NodeState, Task, TaskState
from manager.spec.runtime import has_worked


def is_serving(task: Task) -> bool:
    """By its stored state. A task with a health check runs only once it is healthy."""
    return task.status.state is TaskState.RUNNING and task.wanted


def find_outage_start(tasks: Sequence[Task], now: int) -> int:
    """Returns since when none of a service's tasks serves, ns. A run of a few seconds between two crashes does not end
    an outage, and the time for which the service was stopped is none."""
    last_stopped = max((task.meta.created_at for task in tasks if task.was_stopped), default=-1)
    tasks = [task for task in tasks if task.meta.created_at > last_stopped]
    ends = []
    for task in tasks:
        if task.status.state is not TaskState.RUNNING:
            if has_worked(task):
                ends.append(task.eviction.since if task.unreachable and task.eviction else task.status.timestamp)
        elif task.unreachable and task.eviction is not None:
            ends.append(task.eviction.since)
        else:
            ends.append(now if task.wanted else task.meta.updated_at)
    if ends:
        return max(ends)
    # The task history is short, but each task knows when its predecessors began to fail.
    return min((task.failing_since or task.meta.created_at for task in tasks), default=now)


def lacks_node(task: Task) -> bool:
    """Whether the scheduler has found no node for the task."""
    return has_code(cause_of_task(task), waits.NO_NODE)


def find_awaited_node(task: Task, slot: Sequence[Task], nodes: Mapping[str, Node]) -> Node | None:
    """Returns the down or drained node whose return would let the task run: it has the slot's data, or has run the slot
    last. `slot`: all tasks of the slot."""
    if not task.wanted or not lacks_node(task):
        return None
    placed = [other for other in slot if other.node_id]
    last = max(placed, key=lambda other: other.meta.created_at, default=None)
    node = nodes.get(task.home or (last.node_id if last is not None else ""))
    if node is None or not meets_placement(node, task.spec):
        return None
    return node if node.status.state is NodeState.DOWN or node.spec.availability == "drain" else None


def find_awaited_nodes(tasks: Sequence[Task], nodes: Mapping[str, Node]) -> dict[int, Node]:
    """As `find_awaited_node`, by slot. `tasks`: all of a service."""
    awaited = {}
    for task in filter(lacks_node, tasks):
        slot = [other for other in tasks if other.slot == task.slot]
        if task.slot and (node := find_awaited_node(task, slot, nodes)) is not None:
            awaited[task.slot] = node
    return awaited
