"""Whether an update has to wait for the first reports of its nodes. Pure.

While there was no leader, a new task may have crashed within the time for which its update watches it. A new leader
that went on at once would complete the update, and stop the old tasks, just before it hears of that.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

from api.types.objects import Node, NodeState, Service, Task, TaskState
from base.clock import NS
from manager.spec import updatestatus
from manager.startup.versions import is_from_compose

WAIT_MAX_NS: Final = 60 * NS
"""A node may send heartbeats and never confirm its tasks, and no task of the service is replaced during the wait."""


def awaits_reports(
    service: Service, tasks: Iterable[Task], nodes: Mapping[str, Node], has_confirmed_tasks: Callable[[str], bool]
) -> bool:
    """The wait ends when a silent node is marked as down. The caller limits it to `WAIT_MAX_NS`."""
    status = service.update_status
    if status is None or status.state != updatestatus.UPDATING or not is_from_compose(service):
        return False
    for task in tasks:
        is_new = task.wanted and task.status.state is TaskState.RUNNING and task.meta.created_at >= status.started_at
        node = nodes.get(task.node_id) if is_new else None
        if node is not None and node.status.state is NodeState.READY and not has_confirmed_tasks(node.id):
            return True
    return False
