"""Finds the node of each service's data, because a Compose file assumes a single host. Pure.

Unless the plan has a refusal, or the user has named the data:

1. A service that has run keeps its node. The label `shoal.volumes` ensures that, so it needs no location.
2. A service that gets existing data has a location on the node with that data, or constraints that allow no other.
3. Services that share a volume or the project's directory have the same node.
4. No constraint excludes the node with a service's data, unless its volumes move, or its directories were copied.
5. An unchanged file gets the same labels, constraints and locations again, so that no task restarts.

The steps run in the order of `assign_nodes`. The first location that a service gets stays, with two exceptions:
constraints that exclude its node, and a directory that the service reads, which only some nodes have.
"""

from msgspec.structs import replace

from api.rules.specs.specparts import constraints_of, image_and_build
from api.types.dataplan import DataPlacement
from api.types.labels import CANARY, SCHEDULE
from api.types.volumelocations import (
    LOCATION_LABEL,
    NODE_IS,
    DataLocation,
    location_id,
    location_name,
)
from manager.data.plan import replicas
from manager.data.plan.copies import host_directories_of, nodes_with_files
from manager.data.plan.placement import constraints, globalmode, groups, services
from manager.data.plan.placement.choices import Choices
from manager.data.plan.state import Plan, Planned


def assign_nodes(plan: Plan, this_node: str) -> dict[str, set[str]]:
    """Adds the placements and locations to the result. Returns the nodes on which each service may run.

    Args:
        this_node: the manager that has the project's directory.
    """
    choices = Choices(plan, this_node)
    if plan.request.is_rollback:
        for service in plan.services:
            constraints.keep_node(choices, service)
    for group in groups.find_groups(choices):
        groups.assign_group(choices, group)
        for service in group:
            constraints.check(choices, service)
    for service in plan.services:
        # The path that the fewest nodes have leaves the least choice.
        paths = host_directories_of(service, read_only=True)
        for path in sorted(paths, key=lambda path: len(nodes_with_files(plan, path))):
            services.assign_reader(choices, service, path)
        globalmode.check(plan, service)
        services.locate_replicas(choices, service)
        services.locate_bind_mounts(choices, service)
        replicas.check(plan, service, choices.locations.get(service.name))
        plan.result.placements[service.name] = _build_placement(choices, service)
    return {
        service.name: choices.home_nodes_of(service) or choices.eligible_nodes([service]) for service in plan.services
    }


def _build_placement(choices: Choices, service: Planned) -> DataPlacement:
    plan, spec, location = choices.plan, service.spec, choices.locations.get(service.name)
    placement = DataPlacement(constraints=list(constraints_of(spec)))
    if location is None:
        return placement
    if _keeps_constraint(service, location.node_id):
        placement.constraints.append(NODE_IS + location.node_id)
        return placement
    others = {other.name: other for other in plan.result.locations}
    if location.name in others and others[location.name].node_id != location.node_id:
        # Services on different nodes have their own copies of one path.
        location = replace(location, name=location_name(location.name, spec.name), service=spec.name)
    placement.labels[LOCATION_LABEL] = location.name
    if location.name in others:
        others[location.name].shared |= location.shared
    elif location.node_id:  # otherwise the managers store it when the first task has started
        stored = plan.view.get(DataLocation, location_id(plan.stack, location.name))
        plan.result.locations.append(replace(location, replaces=stored.node_id if stored is not None else ""))
    return placement


def _keeps_constraint(service: Planned, node: str) -> bool:
    """Removing the constraint of an earlier release restarts no running task. But it would repeat a task that has
    ended, and begin a canary, so those services keep it until their image changes."""
    if service.before is None or NODE_IS + node not in constraints_of(service.before.spec):
        return False
    spec, policy = service.spec, service.spec.task_template.restart_policy
    if image_and_build(spec) != image_and_build(service.before.spec) or NODE_IS + node in constraints_of(spec):
        return False
    may_end = spec.mode.is_job or (policy is not None and policy.condition != "any")
    return (may_end and SCHEDULE not in spec.labels) or CANARY in spec.labels
