"""Whether something is under way that will end a service's outage without the user's help. Pure."""

from api.rules.specs.constraints import meets_placement
from api.types.nodelabels import RESTORE_AVAILABILITY_LABEL
from api.types.objects import Node, NodeState, Service, TaskState
from api.types.volumesets import VolumeSet
from manager.labels.volumelabels import has_move_policy
from manager.store.view import View


def ends_by_itself(view: View, service: Service, now: int) -> bool:
    return _is_volume_moving(view, service) or _is_task_starting(view, service) or awaits_reboot(view, service, now)


def _is_volume_moving(view: View, service: Service) -> bool:
    moving = [volume_set for volume_set in view.all(VolumeSet) if volume_set.transfer is not None]
    return any(member.service == service.spec.name for volume_set in moving for member in volume_set.members)


def awaits_move_from(view: View, node: Node) -> bool:
    """Whether a service needs this node to move its volumes away, so a drain of the node has not finished."""
    for service in view.all(Service):
        homes = {slot.home for slot in service.slots.values() if not slot.removed_at}
        if node.id in homes and has_move_policy(service.spec.labels):
            return True
    return False


def _is_task_starting(view: View, service: Service) -> bool:
    for task in view.tasks_of_service(service.id):
        if task.wanted and TaskState.ASSIGNED <= task.status.state < TaskState.RUNNING:
            node = view.get(Node, task.node_id)
            if node is not None and node.status.state is NodeState.READY:
                return True
    return False


def awaits_reboot(view: View, service: Service, now: int) -> bool:
    """Whether a node that can run one of the service's tasks is in a planned reboot."""
    # An empty name stands for a task that may run on any node. A global service has no task while its node is away.
    bound_to = {task.node_id or task.home for task in view.tasks_of_service(service.id) if task.wanted} or {""}
    for node in view.all(Node):
        if not _takes_tasks_after_reboot(node, now):
            continue
        if node.id in bound_to or ("" in bound_to and meets_placement(node, service.spec.task_template)):
            return True
    return False


def _takes_tasks_after_reboot(node: Node, now: int) -> bool:
    """`shoal node reboot` ends its own drain. A node that the user has drained stays drained."""
    if node.spec.labels.get(RESTORE_AVAILABILITY_LABEL) == "active":
        return True
    return now < node.away_until and node.spec.availability == "active"
