"""Keeps services on one node where a Compose file relies on a single host: shared volumes and project directories."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.swarm import Placement, ServiceSpec
from daemon.commands.deploy.model import Stack, StackService
from daemon.commands.deploy.swarm import Deployed, tasks_of
from daemon.commands.remote import Remote

NODE_IS = "node.id=="


def pin(remote: Remote, stack: Stack, current: Mapping[str, Deployed], this_node: str) -> Iterator[str]:
    """Add a constraint to the services that need one, and have none of their own. Yields notes for the user."""
    sharing = [each for each in stack.services if each.shared_volume]
    nodes = {node for each in sharing if each.spec.name in current for node in _nodes(remote, current[each.spec.name])}
    for service in stack.services:
        if not (service.needs_project or service.shared_volume):
            continue
        name = service.spec.name
        what = "a directory of the project" if service.needs_project else f"the volume {service.shared_volume}"
        if service.spec.mode.on_each_node or _placement(service.spec).constraints:
            yield f"{name}: each node has its own copy of {what}; check that its placement fits"
            continue
        wanted = (nodes if service.shared_volume else set()) | ({this_node} if service.needs_project else set())
        if len(wanted) > 1:
            raise InvalidArgument(
                f"cannot place {name}: it shares the volume {service.shared_volume}, but its data is on several nodes "
                f"({', '.join(sorted(wanted))}). Choose one with deploy.placement.constraints"
            )
        node = next(iter(wanted), this_node)
        _constrain(service, NODE_IS + node)
        shared = "" if service.needs_project else ", which another service mounts too"
        yield f"{name}: runs only on node {remote.get(f'/nodes/{node}')['Description']['Hostname']}, for {what}{shared}"


def _nodes(remote: Remote, service: Deployed) -> set[str]:
    """Where the service has its data."""
    pinned = {each.removeprefix(NODE_IS) for each in _placement(service.spec).constraints if each.startswith(NODE_IS)}
    newest = {task.get("Slot"): task["NodeID"] for task in tasks_of(remote, service.id) if task.get("NodeID")}
    return pinned or set(newest.values())


def _placement(spec: ServiceSpec) -> Placement:
    return spec.task_template.placement or Placement()


def _constrain(service: StackService, constraint: str) -> None:
    placement = replace(_placement(service.spec), constraints=[constraint])
    service.spec = replace(service.spec, task_template=replace(service.spec.task_template, placement=placement))
