"""Services that mount a directory of a host or of the project. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from api.types.labels import VOLUMES
from cli.swarm.deploy import relocation
from cli.swarm.deploy.locations import Tie, present_node, stored_location
from cli.swarm.deploy.model import StackService
from cli.swarm.deploy.placement.specs import keeps_node, stays, written_project_paths, written_sources
from cli.swarm.deploy.placement.state import REACH, State
from cli.swarm.deploy.sources import bound_paths, project_paths


def locate_directory(state: State, service: StackService) -> None:
    """For a service that its constraints or the scheduler place. Without a location, it would start on an empty
    directory once its node has left the swarm. This one binds only the first replica, so others can spread."""
    cluster, name = state.cluster, service.spec.name
    if name in state.ties or cluster.locations is None or not may_locate_directory(state, service):
        return
    homes = set(relocation.present_homes(cluster, name)) or state.homes(service)
    allowed, location = state.allowed([service]), directory_name(state, service)
    if state.has_directory_location(service) and homes.intersection(state.pinned(service)):
        (node,) = state.pinned(service)
    elif len(homes) > 1 or not allowed or (state.replicas(service) > 1 and len(allowed) > 1):
        return
    elif homes:
        (node,) = homes
    elif len(allowed) == 1 or location in cluster.locations:
        # A location that an earlier deployment has left would otherwise decide.
        node = relocation.best_node(cluster, allowed.intersection(state.pinned(service)) or allowed)
    else:
        node = ""
    state.ties[name] = Tie(node, location, shared=False)


def may_locate_directory(state: State, service: StackService) -> bool:
    """Not for a job, which a new label would run again."""
    spec = service.spec
    return bool(service.directories) and spec.labels.get(VOLUMES) == "stay" and spec.mode.replicated is not None


def directory_name(state: State, service: StackService) -> str:
    """For a location of this service alone."""
    path = service.directories[0]
    users = [other for other in state.stack.services if path in bound_paths(other.spec)]
    return f"{path} of {service.spec.name}" if len(users) > 1 else path


def place_reader(state: State, service: StackService, path: str) -> None:
    """A node without the path would mount an empty directory."""
    allowed = state.homes(service) or state.eligible([service])
    writers = [other for other in state.stack.services if path in other.directories and stays(other.spec)]
    nodes = state.directory(path, [service]).union(*(state.homes(writer) for writer in writers))
    nodes = nodes or {node for writer in writers for node in state.eligible([writer])}
    if state.cluster.unsearched:
        nodes = set(state.pinned(service)) or allowed
    if not nodes or allowed <= nodes:
        return
    where, current = f"the directory {path} is on {state.names(nodes)}", state.current.get(service.spec.name)
    if len(nodes & allowed) == 1 and not service.spec.mode.on_each_node:
        (node,) = nodes & allowed
        state.ties[service.spec.name] = Tie(node, path, shared=True)
        state.note(service, f"runs only on node {state.names(nodes & allowed)}, for the directory {path}")
    elif nodes & allowed or (current is not None and path in bound_paths(current.spec)):
        state.note(service, f"{where}, and is empty on other nodes")
    else:
        state.risk([service], f"{where}, where the service cannot run", REACH)


def project_nodes(state: State, group: list[StackService]) -> set[str]:
    """The project's files are on this node. But if services write to them, the deployment may come from another
    manager than the one that has the data."""
    this, eligible = state.cluster.this_node, state.eligible(group)
    paths = {path for service in group for path in written_project_paths(service)}
    used = state.users_of(paths)
    for service in group:
        current = state.current.get(service.spec.name)
        if current is not None and written_sources(current.spec) & written_sources(service.spec) and paths:
            used.update(state.pinned(service))
    used |= {location.node_id for name, location in (state.cluster.locations or {}).items() if name in paths}
    filled = {row.node_id for row in state.cluster.directories if row.name in paths} & state.cluster.nodes.keys()
    for nodes in (used & eligible, filled & eligible):
        if nodes:
            return {this} if this in nodes else nodes
    return filled or {this}


def check_other_project(state: State, service: StackService, node: str) -> None:
    there = {row.name for row in state.cluster.directories if row.node_id == node}
    here = {row.name for row in state.cluster.directories if row.node_id == state.cluster.this_node}
    current, name = state.current.get(service.spec.name), state.names([node])
    new = set(project_paths(service)) - (bound_paths(current.spec) if current is not None else set())
    if missing := sorted((new & here) - there):
        state.risk([service], f"its data is on {name}, which has no files in {missing[0]}. Deploy from {name}")
    else:
        state.note(service, f"mounts the project's paths of {name}, which has its data, and not those of this node")


def check_lost_directories(state: State, service: StackService, paths: Sequence[str]) -> None:
    filled = {row.name for row in state.cluster.directories}
    for path in paths:
        recorded = _recorded_nodes(state, service, path)
        if path not in filled and recorded and recorded.isdisjoint(state.cluster.nodes):
            state.risk(
                [service],
                f"the directory {path} was on a node that has left the swarm",
                "Copy the directory to the same path on another node",
            )
            return


def check_silent_directories(state: State, service: StackService, node: str) -> None:
    """Its volumes may have been restored on `node`, while the node with its directory is down."""
    filled = {row.name for row in state.cluster.directories}
    for path in new_directories(state, service):
        recorded = _recorded_nodes(state, service, path) & state.cluster.nodes.keys()
        if state.cluster.unsearched and path not in filled and recorded and node not in recorded:
            text = f"the directory {path} was on {state.names(recorded)}, and no node that responded has it"
            state.risk([service], text, f"Start that node, or copy the directory to {state.names([node])}")


def _recorded_nodes(state: State, service: StackService, path: str) -> set[str]:
    """Where deployments have put the directory, also for a service that has been renamed or removed since."""
    cluster = state.cluster
    node = present_node(cluster, service, state.current.get(service.spec.name))
    if node and node not in cluster.nodes:
        return {node}
    earlier = [*(present.spec for present in state.current.values()), *cluster.last_deployed.values()]
    locations = [stored_location(cluster, spec) for spec in earlier if path in written_sources(spec)]
    locations.append((cluster.locations or {}).get(path))
    return {location.node_id for location in locations if location is not None}


def new_directories(state: State, service: StackService) -> list[str]:
    """Those that it has not run with. With `prefer`, the user says that they are shared storage."""
    current, has_run = state.current.get(service.spec.name), state.cluster.homes.get(service.spec.name)
    used = bound_paths(current.spec) if current is not None and has_run else set()
    return [path for path in service.directories if keeps_node(service.spec) and path not in used]
