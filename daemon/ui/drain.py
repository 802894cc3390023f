"""The plan of a drain: what happens to each service that has a task on the node."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from api.client.aio import AsyncClient
from api.rules.wording.drain import describe_outage, has_data
from api.types.servicestatus import ServiceReport
from api.types.swarm_views import NodeView, ServiceView, SpecBody, TaskView
from api.types.volumelocations import LOCATION_LABEL
from manager.labels.definitions import is_replicated, stays_with_data
from manager.labels.volumelabels import has_move_policy

_ENDED: Final = ("complete", "shutdown", "failed", "rejected", "remove", "orphaned")


class Effect(NamedTuple):
    text: str
    is_harmful: bool = True
    """An outage, or a start without data."""


async def plan_drain(api: AsyncClient, node_id: str) -> list[str]:
    """The harmful effects come first. Raises the daemon's error."""
    nodes = await api.call("GET", "nodes", list[NodeView])
    specs = {service.id: service.spec for service in await api.call("GET", "services", list[ServiceView])}
    tasks = [task for task in await api.call("GET", "tasks", list[TaskView]) if is_affected(task, node_id)]
    is_last = not any(
        node.id != node_id and node.status.state == "ready" and node.spec["Availability"] == "active" for node in nodes
    )
    effects: list[Effect] = []
    for service in sorted(await api.call("GET", "swarm/status", list[ServiceReport]), key=lambda report: report.name):
        own = [task for task in tasks if task.service_id == service.id]
        if service.id in specs:
            effects += describe_effect(service, specs[service.id], own, node_id, is_last=is_last)
    return [effect.text for effect in sorted(effects, key=lambda effect: not effect.is_harmful)]


def is_affected(task: TaskView, node_id: str) -> bool:
    """Whether the drain takes the task away, or the task serves in its place. A task that is still starting needs its
    node too. One that the managers have given up, as on a node that is down, has a successor already. Pure."""
    if task.desired_state in ("shutdown", "remove") or task.status.state in _ENDED:
        return False
    return task.node_id == node_id or task.status.state == "running"


def describe_effect(
    service: ServiceReport, spec: SpecBody, tasks: Sequence[TaskView], node_id: str, *, is_last: bool
) -> Iterator[Effect]:
    """`tasks`: the service's, by `is_affected`. `is_last`: no other node takes tasks. Pure."""
    here = sum(task.node_id == node_id for task in tasks)
    if not here:
        return
    name, labels = service.name, spec.get("Labels") or {}
    stops = f"{name} will be down" if here == len(tasks) else f"{name} will lack {here} of its {len(tasks)} tasks"
    until = f"{stops} until this node is active again"
    if service.mode != "replicated" or service.schedule is not None:
        yield Effect(f"{name} stops on this node", is_harmful=False)
    elif has_move_policy(labels):
        yield Effect(
            f"{name} moves with its volumes if another node suits it, and its tasks stop for the end of the copy"
        )
    elif is_replicated(labels):
        yield Effect(
            f"{name} stops its member on this node once the others have a majority without it", is_harmful=False
        )
    elif stays_with_data(labels) or LOCATION_LABEL in labels:
        yield Effect(f"{until}, because its data is here")
    elif is_last:
        yield Effect(f"{until}, because no other node takes tasks")
    elif service.volumes is not None:
        yield Effect(f"{stops} unless another node suits it. There it starts without the data that it has here")
    elif any(map(has_data, tasks)):
        yield Effect(f"{name} moves if another node suits it, and starts without the data that is on this node's disks")
    else:
        start_first = [service.id] if (spec.get("UpdateConfig") or {}).get("Order") == "start-first" else []
        outages = list(describe_outage(service, tasks, start_first)) if here == len(tasks) else []
        moves = Effect(f"{name} moves {here} of its {len(tasks)} tasks to other nodes", is_harmful=False)
        yield from [Effect(outage) for outage in outages] or [moves]
