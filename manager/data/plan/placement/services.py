"""The locations that one service needs by itself: for what it reads, for its replicas, and for bind mounts. Pure."""

from api.rules.specs.specparts import constraints_of
from api.types.labels import VOLUMES
from api.types.mountsharing import TIME_ZONE_FILES, volumes_of_all_replicas
from api.types.volumelocations import (
    DataLocation,
    Location,
    location_id,
    location_name,
)
from manager.data.places import describe_place
from manager.data.plan import copies
from manager.data.plan.copies import find_allowed_nodes, host_directories_of, local_volumes_of
from manager.data.plan.placement.choices import REACH, Choices, mounts_in
from manager.data.plan.state import Planned
from manager.labels.definitions import STAY, is_replicated, stays_with_data, volume_policy
from manager.labels.volumelabels import has_move_policy, is_protected


def assign_reader(choices: Choices, service: Planned, path: str) -> None:
    """A node without the path would mount an empty directory."""
    plan, eligible = choices.plan, choices.home_nodes_of(service) or choices.eligible_nodes([service])
    writers = [
        other for other in plan.services if path in host_directories_of(other) and stays_with_data(other.spec.labels)
    ]
    writers = [other for other in writers if not has_move_policy(other.spec.labels)]
    nodes = copies.nodes_with_files(plan, path).union(*map(choices.home_nodes_of, writers))
    nodes = nodes or {node for writer in writers for node in choices.eligible_nodes([writer])}
    is_own_data = path in service.read_only_data and not volume_policy(service.spec.labels)
    # A silent node may have the files too, but not those that this service has written.
    if plan.survey.silent and not is_own_data:
        present = choices.present_location(service)
        nodes = {present.node_id} if present is not None else eligible
    if not nodes or eligible <= nodes:
        return
    where = f"the directory {path} is on {plan.node_names(nodes)}"
    has_read_it = service.before is not None and any(mount.source == path for mount in mounts_in(service.before.spec))
    holders, present = nodes & eligible, choices.present_location(service)
    if present is not None and present.name == path and present.node_id in holders:
        holders = {present.node_id}
    is_new_mount = not has_read_it and not plan.request.is_rollback
    # A single replica with a bind mount gets a node in any case (`locate_bind_mounts`).
    has_one_node = len(holders) == 1 or (is_new_mount and service.replicas == 1)
    lacking = set(filter(choices.is_active, eligible - nodes))
    if holders and has_one_node and not service.spec.mode.on_each_node:
        node = choices.best_node(holders)
        if present is None:
            plan.result.lines.append(f"run {service.name} on {plan.node_names([node])}, for {describe_place(path)}")
        choices.locations[service.name] = Location(name=path, node_id=node, shared=True)
    elif holders and lacking and is_new_mount and not service.spec.mode.on_each_node:
        text = f"{where}, but its replicas can also run on {plan.node_names(lacking)}"
        remedy = "Copy the directory there, or exclude those nodes in deploy.placement.constraints"
        plan.refuse_unless_allowed([service], text, remedy, places=[path])
    elif holders or (has_read_it and not is_own_data):
        plan.warn(service, f"{where}, and is empty on other nodes", is_standing=True)
    else:
        plan.refuse_unless_allowed([service], f"{where}, where the service cannot run", REACH, places=[path])


def locate_replicas(choices: Choices, service: Planned) -> None:
    """A location lets the replicas of a protected service follow their volume together."""
    spec = service.spec
    has_common_volume = bool(volumes_of_all_replicas(mounts_in(spec))) and not is_replicated(spec.labels)
    if not has_common_volume or spec.mode.on_each_node or service.replicas < 2 or not is_protected(spec.labels):
        return
    if len(nodes := find_allowed_nodes(choices.plan, [service])) == 1:
        choices.locate(service, *nodes)


def locate_bind_mounts(choices: Choices, service: Planned) -> None:
    """For a service that has no location yet. This one binds only the first replica, so others can spread. A job
    gets none, because a new label would run it again."""
    plan, spec, present = choices.plan, service.spec, choices.present_location(service)
    if service.name in choices.locations or spec.mode.replicated is None or spec.labels.get(VOLUMES, STAY) != STAY:
        return
    nodes, homes = find_allowed_nodes(plan, [service]), choices.home_nodes_of(service)
    if paths := host_directories_of(service):
        # Without a location, it would start on an empty directory once its node has left the swarm.
        if VOLUMES not in spec.labels or len(homes) > 1 or not nodes or (service.replicas > 1 and len(nodes) > 1):
            return
        users = [other for other in plan.services if any(place.name == paths[0] for place in other.places)]
        owner = spec.name if len(users) > 1 else ""
        name = location_name(paths[0], owner)
        # A location that an earlier deployment has left would otherwise decide.
        is_decided = len(nodes) == 1 or plan.view.get(DataLocation, location_id(plan.stack, name)) is not None
        node = choices.best_node(homes or (nodes if is_decided else ()))
        choices.locations[spec.name] = Location(name=name, service=owner, node_id=node)
        return
    # The file means one host's sockets, logs and kernel. Every host has a time zone.
    binds = [mount.source for mount in mounts_in(spec) if mount.type == "bind" and mount.source not in TIME_ZONE_FILES]
    if not binds or constraints_of(spec):
        return
    name = location_name(binds[0], spec.name)
    if present is not None and present.name == name:
        choices.locations[spec.name] = present
    elif service.before is None and service.replicas == 1 and not plan.request.is_rollback:
        node = choices.default_node()
        if len(nodes) > 1 and choices.is_active(node) and not any(map(plan.copies_of, local_volumes_of(service))):
            plan.result.lines.append(f"run {spec.name} on {plan.node_names([node])}, for its bind mount {binds[0]}")
            choices.locations[spec.name] = Location(name=name, service=spec.name, node_id=node)
