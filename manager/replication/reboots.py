"""A reboot takes its members from the budget for planned stops before the host shuts down. Pure.

The client names their tasks in a label of the node. The reboot ends those tasks, so the reservation ends with it, even
if the client has died meanwhile.
"""

from api.errors import Conflict
from api.types.objects import Node, Service, Task
from manager.labels.definitions import is_replicated
from manager.replication import members
from manager.store.view import View


def check_reservation(view: View, node: Node, updated: Node, now: int) -> None:
    """Raises Conflict if the update of a node reserves the stop of a member that the majority needs."""
    nodes = view.by_id(Node)
    for task_id in sorted(members.list_reserved_tasks(updated) - members.list_reserved_tasks(node)):
        task = view.get(Task, task_id)
        service = view.get(Service, task.service_id) if task is not None else None
        if service is None or not is_replicated(service.spec.labels):
            continue
        serving = members.find_serving(view.tasks_of_service(service.id), nodes).values()
        if task not in serving:
            continue
        remaining = sum(members.keeps_serving(other, nodes, now) for other in serving if other.node_id != node.id)
        minimum = members.min_serving(service.spec)
        if remaining < minimum:
            raise Conflict(f"members of {service.spec.name} ({remaining} of {minimum} keep serving on other nodes)")
