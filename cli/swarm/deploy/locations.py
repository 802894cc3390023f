"""Ties the services of a stack to the nodes with their data, through the locations that the managers store. Pure."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from api.types.labels import CANARY, SCHEDULE
from api.types.swarm import Placement, ServiceSpec
from api.types.volumelocations import LOCATION_LABEL, NODE_IS, Location
from cli.swarm.deploy.model import IMAGE_ID, Stack, StackService
from cli.swarm.deploy.sources import Cluster
from cli.swarm.deploy.swarm import Deployed


class Tie(msgspec.Struct, frozen=True):
    node: str
    """Empty if the scheduler chooses it. The managers then store the location when the first task has started."""
    name: str
    """The volume or the path that is the reason."""
    shared: bool
    """As `DataLocation.shared`."""


def stored_location(cluster: Cluster, spec: ServiceSpec) -> Location | None:
    return (cluster.locations or {}).get(spec.labels.get(LOCATION_LABEL, ""))


def present_node(cluster: Cluster, service: StackService, current: Deployed | None) -> str:
    """The node to which an earlier deployment has tied the service; it may have left the swarm. Empty if none has."""
    if current is None:
        return ""
    if (location := stored_location(cluster, current.spec)) is not None:
        return location.node_id
    added = [text for text in constraints_of(current.spec) if text not in constraints_of(service.spec)]
    return next((text.removeprefix(NODE_IS) for text in added if text.startswith(NODE_IS)), "")


def refer(stack: Stack, ties: Mapping[str, Tie], current: Mapping[str, Deployed], cluster: Cluster) -> list[Location]:
    """Changes the specs of the stack's services. Returns the locations that must be stored before they are sent."""
    locations: dict[str, Location] = {}
    for service in stack.services:
        spec, tie = service.spec, ties.get(service.spec.name)
        labels = {name: value for name, value in spec.labels.items() if name != LOCATION_LABEL}
        service.spec = replace(spec, labels=labels)
        if tie is None:
            continue
        if not tie.node:
            service.spec = replace(service.spec, labels=labels | {LOCATION_LABEL: tie.name})
            continue
        if cluster.locations is None or _keeps_constraint(spec, current.get(spec.name), tie.node):
            service.spec = with_constraints(service.spec, [*constraints_of(spec), NODE_IS + tie.node])
            continue
        name = tie.name
        if name in locations and locations[name].node_id != tie.node:
            name = f"{name} of {spec.name}"  # services on different nodes have their own copies of one path
        stored = cluster.locations.get(name)
        locations[name] = Location(
            name=name,
            node_id=tie.node,
            shared=tie.shared or (name in locations and locations[name].shared),
            replaces=stored.node_id if stored is not None else "",
        )
        service.spec = replace(service.spec, labels=labels | {LOCATION_LABEL: name})
    return list(locations.values())


def _keeps_constraint(spec: ServiceSpec, current: Deployed | None, node: str) -> bool:
    """Removing the constraint of an earlier release restarts no running task. But it would repeat a task that has
    ended, and begin a canary, so those services keep it until their image changes."""
    if current is None or NODE_IS + node not in constraints_of(current.spec) or _image(spec) != _image(current.spec):
        return False
    policy = spec.task_template.restart_policy
    may_end = spec.mode.is_job or (policy is not None and policy.condition != "any")
    return (may_end and SCHEDULE not in spec.labels) or CANARY in spec.labels


def _image(spec: ServiceSpec) -> tuple[str, str]:
    container = spec.task_template.container_spec
    return container.image, container.labels.get(IMAGE_ID, "")


def constraints_of(spec: ServiceSpec) -> list[str]:
    return (spec.task_template.placement or Placement()).constraints


def with_constraints(spec: ServiceSpec, constraints: list[str]) -> ServiceSpec:
    placement = replace(spec.task_template.placement or Placement(), constraints=constraints)
    return replace(spec, task_template=replace(spec.task_template, placement=placement))
