"""What the leader tells a node about restarts without a manager (`api.rules.specs.localrestarts`). Pure."""

from api.rules.specs.localrestarts import is_eligible
from api.types.labels import STANDBY
from api.types.objects import Service, Task
from api.types.volumesets import VolumeSet
from manager.data.membership import services_of
from manager.store.view import View


def find_excepted_services(view: View, node_id: str) -> list[str]:
    """Returns `HeartbeatResponse.restarts_except`."""
    tasks = view.tasks_on_node(node_id)
    excepted = {task.service_id for task in tasks if _is_excepted(view, task)}
    names = {task.service_name for task in tasks}
    for volume_set in view.all(VolumeSet):
        # The set's node learns of it before it gets a task.
        is_here = volume_set.node_id == node_id or any(member.service in names for member in volume_set.members)
        if is_here and _may_change_node(view, volume_set):
            excepted.update(service.id for service, _ in services_of(view, volume_set))
    return sorted(excepted)


def _may_change_node(view: View, volume_set: VolumeSet) -> bool:
    """All members move with the set, also those whose own labels ask for no standby copy."""
    is_wanted = any(STANDBY in service.spec.labels for service, _ in services_of(view, volume_set))
    return is_wanted or volume_set.standby is not None or volume_set.transfer is not None


def _is_excepted(view: View, task: Task) -> bool:
    """A task keeps the labels with which it was made. So its node would not learn of a later standby copy."""
    service = view.get(Service, task.service_id) if not task.status.state.terminal else None
    if service is None or service.spec.labels == task.labels:
        return False
    return is_eligible(task, task.labels) and not is_eligible(task, service.spec.labels)
