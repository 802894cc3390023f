"""From when a task with `shoal.exclusive` is certain not to run. Pure.

A node holds a lease that its heartbeats renew, and stops its exclusive tasks when the lease ends (`api.types.lease`).
The managers wait that out before they start a successor.
"""

from collections.abc import Mapping

from api.types.lease import EXCLUSIVE, FENCED_AFTER_NS, is_exclusive
from api.types.objects import Node, NodeState, Task, TaskState
from manager.store.view import View


def fence_time_of(task: Task, node: Node | None) -> int | None:
    """From when an exclusive task is certain not to run, in ns. None: only its node can tell.

    A down node's record has not changed since it was marked down, or was changed later. A removed node leaves no
    record, so the time counts from the order to stop the task.
    """
    if task.status.state.terminal or task.status.state < TaskState.ASSIGNED:
        return 0
    if node is None:
        return task.meta.updated_at + FENCED_AFTER_NS if task.desired_state > TaskState.RUNNING else None
    return node.meta.updated_at + FENCED_AFTER_NS if node.status.state is NodeState.DOWN else None


def is_fenced(task: Task, node: Node | None, now: int) -> bool:
    when = fence_time_of(task, node)
    return when is not None and when <= now


def why_blocked(view: View, task: Task, nodes: Mapping[str, Node], now: int) -> str:
    """Why a pending task waits for a task of a removed service or slot, which the orchestrator does not see."""
    if is_exclusive(task.labels):
        for state in TaskState:
            if TaskState.ASSIGNED <= state <= TaskState.RUNNING:
                for other in view.tasks_in_state(state):
                    same = (other.service_name, other.slot) == (task.service_name, task.slot)
                    removed = other.desired_state >= TaskState.REMOVE or other.service_id != task.service_id
                    if same and removed and not is_fenced(other, nodes.get(other.node_id), now):
                        return f"waiting for task {other.id} to stop ({EXCLUSIVE})"
    return ""
