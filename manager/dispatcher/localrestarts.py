"""What the leader tells a node about restarts without a manager (`api.rules.localrestarts`). Pure."""

from __future__ import annotations

from api.rules.localrestarts import is_eligible
from api.types.levels import LOCAL_RESTARTS_LEVEL
from api.types.objects import Node, Service, Task
from manager.store.view import View


def find_excepted_services(view: View, node_id: str) -> list[str] | None:
    """Returns `HeartbeatResponse.restarts_except`."""
    managers = (node for node in view.all(Node) if node.manager_status is not None)
    if not all(manager.has_level(LOCAL_RESTARTS_LEVEL) for manager in managers):
        return None
    return sorted({task.service_id for task in view.tasks_on_node(node_id) if _is_excepted(view, task)})


def _is_excepted(view: View, task: Task) -> bool:
    """A task keeps the labels with which it was made. So its node would not learn of a later standby copy."""
    service = view.get(Service, task.service_id) if not task.status.state.terminal else None
    if service is None or service.spec.labels == task.labels:
        return False
    return is_eligible(task, task.labels) and not is_eligible(task, service.spec.labels)
