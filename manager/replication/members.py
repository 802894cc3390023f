"""Which members of a replicated service serve, and how many have to. Pure."""

from collections.abc import Iterable, Mapping

from api.types.nodelabels import STOPPING_MEMBERS_LABEL
from api.types.objects import REPORT_NS, Node, NodeState, Service, Task, TaskState
from api.types.swarm import ServiceSpec
from manager.labels import availability


def count_members(spec: ServiceSpec) -> int:
    replicated = spec.mode.replicated
    return replicated.replicas if replicated is not None and replicated.replicas is not None else 1


def majority_size(spec: ServiceSpec) -> int:
    """Returns how many members keep the program working. Two members could never be updated if both were needed, nor
    could a single one."""
    count = count_members(spec)
    return max(count - 1, 0) if count <= 2 else count // 2 + 1


def min_serving(spec: ServiceSpec) -> int:
    """Returns how many members a planned stop has to leave. The label is for programs with another rule, and for a
    cluster that is broken already."""
    if availability.MIN_AVAILABLE in spec.labels:
        return availability.min_available(spec.labels)
    return majority_size(spec)


def find_serving(tasks: Iterable[Task], nodes: Mapping[str, Node]) -> dict[int, Task]:
    """Returns the serving task of each slot that has one. A task that was told to stop no longer counts."""
    serving = {}
    for task in tasks:
        node = nodes.get(task.node_id)
        is_reachable = node is not None and node.status.state is not NodeState.DOWN
        if is_reachable and task.wanted and task.status.state is TaskState.RUNNING:
            serving[task.slot] = task
    return serving


def is_confirmed(task: Task, now: int) -> bool:
    """Whether a serving task can be relied on. Directly after its node's return, its status is still the one from
    before the outage, although the host may have lost its power."""
    return not task.reconnected_at <= now < task.reconnected_at + REPORT_NS


def list_reserved_tasks(node: Node) -> set[str]:
    """Returns the IDs of the members that a reboot of the node is about to stop."""
    return set(node.spec.labels.get(STOPPING_MEMBERS_LABEL, "").split(",")) - {""}


def keeps_serving(task: Task, nodes: Mapping[str, Node], now: int) -> bool:
    """Whether the stop of another member may rely on this serving task. A node whose daemon has announced its stop
    may be shutting down, and would not report the task's end."""
    node = nodes[task.node_id]
    is_away = now < node.away_until and not node.has_returned
    return is_confirmed(task, now) and not is_away and task.id not in list_reserved_tasks(node)


def has_majority(service: Service, tasks: Iterable[Task], nodes: Mapping[str, Node], now: int) -> bool:
    """Whether the members that serve have all acknowledged data, so that an empty one can copy it from them."""
    serving = find_serving(tasks, nodes).values()
    return sum(is_confirmed(task, now) for task in serving) >= max(majority_size(service.spec), 1)
