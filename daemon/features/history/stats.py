"""The present usage of services and nodes, from each node's last sample. Pure."""

from collections import defaultdict
from collections.abc import Mapping, Sequence

from api.types.history import NodeStats, ServiceStats, Stats, Usage
from api.types.objects import Node, NodeDescription, Service
from api.types.peers import MissingNode
from daemon.features.history.usage import NODE
from manager.controlapi.counts import count_tasks
from manager.store.view import View


def compute_stats(view: View, samples: Mapping[str, Mapping[str, Usage]], missing: Sequence[MissingNode]) -> Stats:
    """`samples`: of the nodes that have responded, by their IDs."""
    by_service: dict[str, list[Usage]] = defaultdict(list)
    for sample in samples.values():
        for subject, usage in sample.items():
            by_service[subject].append(usage)
    nodes = sorted(view.all(Node), key=lambda node: node.shown_name)
    unmeasured = [
        MissingNode(node=node.shown_name, reason="it has just started, or runs an earlier release")
        for node in nodes
        if node.id in samples and NODE not in samples[node.id]
    ]
    services = sorted(view.all(Service), key=lambda service: service.spec.name)
    return Stats(
        services=[_describe_service(view, service, by_service[service.id]) for service in services],
        nodes=[_describe_node(node, samples.get(node.id, {}).get(NODE)) for node in nodes],
        missing=[*missing, *unmeasured],
    )


def _describe_service(view: View, service: Service, usages: Sequence[Usage]) -> ServiceStats:
    running = count_tasks(service, view.tasks_of_service(service.id)).running_tasks
    cpus, memory_bytes = _sum_rates(usages if running else [])  # the sample may be from before the last task's end
    return ServiceStats(
        id=service.id,
        name=service.spec.name,
        stopped=bool(service.stopped_at),
        running_tasks=running,
        cpus=cpus,
        memory_bytes=memory_bytes,
    )


def _describe_node(node: Node, usage: Usage | None) -> NodeStats:
    description = node.description or NodeDescription()
    cpus, memory_bytes = _sum_rates([] if usage is None else [usage])
    return NodeStats(
        id=node.id,
        name=node.shown_name,
        cpus=cpus,
        memory_bytes=memory_bytes,
        total_cpus=description.nano_cpus / 1e9,
        total_memory_bytes=description.memory_bytes,
    )


def _sum_rates(usages: Sequence[Usage]) -> tuple[float | None, int | None]:
    """The cores and the bytes. A sample with nothing but requests is from a node that has no task of the service."""
    measured = [usage for usage in usages if usage.seconds > 0 and usage.memory_byte_s]
    if not measured:
        return None, None
    cpus = sum(usage.cpu_s / usage.seconds for usage in measured)
    return round(cpus, 4), round(sum(usage.memory_byte_s / usage.seconds for usage in measured))
