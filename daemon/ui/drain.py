"""The plan of a drain: what happens to each service that has a task on the node."""

from collections.abc import Iterator, Sequence

from api.client.aio import AsyncClient
from api.rules.wording.drain import describe_outage, has_data
from api.types.servicestatus import ServiceReport
from api.types.swarm_views import NodeView, ServiceView, SpecBody, TaskView
from api.types.volumelocations import LOCATION_LABEL
from manager.labels.definitions import is_replicated, stays_with_data
from manager.labels.volumelabels import has_move_policy


async def plan_drain(api: AsyncClient, node_id: str) -> list[str]:
    """Raises the daemon's error."""
    nodes = await api.call("GET", "nodes", list[NodeView])
    specs = {service.id: service.spec for service in await api.call("GET", "services", list[ServiceView])}
    tasks = [task for task in await api.call("GET", "tasks", list[TaskView]) if task.status.state == "running"]
    is_last = not any(
        node.id != node_id and node.status.state == "ready" and node.spec["Availability"] == "active" for node in nodes
    )
    lines: list[str] = []
    for service in sorted(await api.call("GET", "swarm/status", list[ServiceReport]), key=lambda report: report.name):
        own = [task for task in tasks if task.service_id == service.id]
        if service.id in specs:
            lines += describe_effect(service, specs[service.id], own, node_id, is_last=is_last)
    return lines


def describe_effect(
    service: ServiceReport, spec: SpecBody, tasks: Sequence[TaskView], node_id: str, *, is_last: bool
) -> Iterator[str]:
    """`tasks`: those of the service that run. `is_last`: no other node takes tasks. Pure."""
    here = sum(task.node_id == node_id for task in tasks)
    if not here:
        return
    name, labels = service.name, spec.get("Labels") or {}
    stops = f"{name} will be down" if here == len(tasks) else f"{name} will lack {here} of its {len(tasks)} tasks"
    until = f"{stops} until this node is active again"
    if service.mode != "replicated" or service.schedule is not None:
        yield f"{name} stops on this node"
    elif has_move_policy(labels):
        yield f"{name} moves with its volumes if another node suits it, and its tasks stop for the end of the copy"
    elif is_replicated(labels):
        yield f"{name} stops its member on this node once the others have a majority without it"
    elif stays_with_data(labels) or LOCATION_LABEL in labels:
        yield f"{until}, because its data is here"
    elif is_last:
        yield f"{until}, because no other node takes tasks"
    elif service.volumes is not None:
        yield f"{stops} unless another node suits it. There it starts without the data that it has here"
    elif any(map(has_data, tasks)):
        yield f"{name} moves if another node suits it, and starts without the data that is on this node's disks"
    else:
        start_first = [service.id] if (spec.get("UpdateConfig") or {}).get("Order") == "start-first" else []
        outages = list(describe_outage(service, tasks, start_first)) if here == len(tasks) else []
        yield from outages or [f"{name} moves {here} of its {len(tasks)} tasks to other nodes"]
