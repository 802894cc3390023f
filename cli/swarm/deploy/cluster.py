"""Asks the swarm for the facts that `placement` needs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from api.client.client import Client
from api.errors import NotSupported
from api.types.mountsharing import is_anonymous
from api.types.objects import EngineDescription, Node, NodeDescription, NodeState, NodeStatus
from api.types.servicestatus import ServiceReport
from api.types.stacks import Result, RevisionView
from api.types.swarm import NodeSpec, ServiceSpec
from api.types.swarm_views import NodeView, ServiceView
from api.types.volumelocations import Location, Locations
from api.types.volumeviews import PathsBody, SwarmVolume, SwarmVolumes
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.lock import history_of
from cli.swarm.deploy.model import ONE_OFF, Stack
from cli.swarm.deploy.sources import (
    Cluster,
    Writer,
    gained,
    in_use,
    is_path,
    mounts_of,
    names_of,
    project_paths,
    volume_names,
    written_data,
)
from cli.swarm.deploy.swarm import Deployed, deployed, replicas_of

PATHS_MAX: Final = 1000
"""In one request."""


def survey(client: Client, stack: Stack, current: Mapping[str, Deployed], this_node: str) -> Cluster:
    volumes = SwarmVolumes(volumes=[])
    revisions = _revisions(client, stack.name)
    removed = _removed(revisions, current)
    deployments = [revision for revision in revisions if revision.result in (Result.SUCCEEDED, Result.SUBMITTED)]
    last_deployed = {spec.name: spec for spec in deployments[-1].services} if deployments else {}
    earlier = removed | {name: service.spec for name, service in current.items()}
    specs = [service.spec for service in stack.services]
    specs += earlier.values()
    anonymous = [mount for spec in last_deployed.values() for mount in mounts_of(spec) if is_anonymous(mount)]
    if anonymous or any(volume_names(spec, 1) for spec in specs):
        volumes = client.get("/swarm/volumes", SwarmVolumes)
    paths = {path for service in stack.services for path in (*service.directories, *service.read_directories)}
    for service in stack.services:
        paths.update(project_paths(service))
    directories = _directories(client, sorted(paths))
    wanted = {
        service.spec.name: replicas_of(service.spec, current.get(service.spec.name)) for service in stack.services
    }
    homes = {
        name: _homes(client, service, wanted.get(name, 0))
        for name, service in current.items()
        if mounts_of(service.spec)
    }
    cluster = Cluster(
        this_node=this_node,
        nodes={view.id: _node(view) for view in client.get("/nodes", list[NodeView])},
        volumes=volumes.volumes,
        unanswered=volumes.warnings,
        directories=directories.volumes,
        unsearched=directories.warnings,
        homes={name: all_nodes for name, (all_nodes, _) in homes.items()},
        replica_homes={name: of_replicas for name, (_, of_replicas) in homes.items()},
        removed=removed,
        last_deployed=last_deployed,
        locations=_locations(client, stack.name) if any(map(mounts_of, specs)) else {},
        links=_links([*volumes.volumes, *directories.volumes]),
    )
    if not any(_changes_data(service.spec, current.get(service.spec.name), cluster) for service in stack.services):
        return cluster
    return _with_other_data(client, stack, current, cluster, specs, paths)


def _changes_data(spec: ServiceSpec, before: Deployed | None, cluster: Cluster) -> bool:
    old = in_use(before.spec, cluster) if before is not None else []
    return names_of(written_data(spec, replicas_of(spec, before), cluster)) != names_of(old)


def _with_other_data(
    client: Client,
    stack: Stack,
    current: Mapping[str, Deployed],
    cluster: Cluster,
    specs: Sequence[ServiceSpec],
    searched: set[str],
) -> Cluster:
    """Adds the directories that the stack has used, and the other writers of its data, which may know it by other
    names. A node that does not respond here refuses nothing, because the placement does not depend on these paths."""
    services = [deployed(view) for view in client.get("/services", list[ServiceView])]
    services = [service for service in services if ONE_OFF not in service.spec.labels]
    all_specs = [*specs, *(service.spec for service in services)]
    written = [data for spec in all_specs for data in written_data(spec, replicas_of(spec, None), cluster)]
    for service in stack.services:  # the file may leave the number of replicas to the swarm
        written += written_data(service.spec, replicas_of(service.spec, current.get(service.spec.name)), cluster)
    names = (name for data in written for name in sorted(data.names))
    paths = [path for path in dict.fromkeys(filter(is_path, names)) if path not in searched]
    directories = [*cluster.directories, *_directories(client, paths[:PATHS_MAX]).volumes]
    cluster = replace(cluster, directories=directories, links=_links([*cluster.volumes, *directories]))
    new = names_of(data for service in stack.services for data in gained(service, current, cluster))
    others = [
        Writer(service.spec, _nodes_with_tasks(client, service))
        for service in services
        if not new.isdisjoint(names_of(in_use(service.spec, cluster)))
    ]
    return replace(cluster, others=others)


def _links(rows: Iterable[SwarmVolume]) -> dict[str, set[str]]:
    """See `Cluster.links`."""
    links: dict[str, set[str]] = {}
    for row in rows:
        if row.path not in ("", row.name):
            links.setdefault(row.name, set()).add(row.path)
    # A volume's device may be a symbolic link.
    return {name: paths.union(*(links.get(path, ()) for path in paths)) for name, paths in links.items()}


def _nodes_with_tasks(client: Client, service: Deployed) -> set[str]:
    tasks = tasks_of(client, service.id)
    return {task.node_id for task in tasks if task.node_id and task.desired_state in ("ready", "running")}


def _revisions(client: Client, stack: str) -> list[RevisionView]:
    try:
        return history_of(client, stack).revisions
    except NotSupported:
        return []


def _removed(revisions: Sequence[RevisionView], current: Mapping[str, Deployed]) -> dict[str, ServiceSpec]:
    """See `Cluster.removed`. Only the history knows the volumes of such a service."""
    return {spec.name: spec for revision in revisions for spec in revision.services if spec.name not in current}


def _locations(client: Client, stack: str) -> dict[str, Location] | None:
    try:
        found = client.get("/swarm/volumes/locations", Locations, stack=stack)
    except NotSupported:  # this daemon, or another manager, runs an earlier release
        return None
    return {location.name: location for location in found.locations}


def _directories(client: Client, paths: list[str]) -> SwarmVolumes:
    if not paths:
        return SwarmVolumes(volumes=[])
    try:
        return client.post("/swarm/volumes/directories", SwarmVolumes, PathsBody(paths=paths))
    except NotSupported as error:
        return SwarmVolumes(volumes=[], warnings=[error.message])


def _homes(client: Client, service: Deployed, replicas: int) -> tuple[set[str], list[str]]:
    """For `Cluster.homes` and `Cluster.replica_homes`. A service that has only bind mounts may have no recorded home
    nodes yet."""
    (report,) = client.get("/swarm/status", list[ServiceReport], service=service.id)
    homes = [home for home in report.volumes.homes if home.node_state != "removed"] if report.volumes else []
    if homes:
        present = [home.node_id for home in homes if not home.scaled_away]
        # A replica that was scaled away returns to its node: with this deployment, or when the service leaves scale 0.
        absent = [home.node_id for home in homes if home.scaled_away]
        returning = absent[: max(max(replicas, 1) - len(present), 0)]
        return {home.node_id for home in homes}, present + returning
    tasks = tasks_of(client, service.id)
    running = [task.node_id for task in tasks if task.status.state == "running" and task.node_id]
    return set(running), running


def _node(view: NodeView) -> Node:
    """With its state, and the fields that constraints refer to."""
    spec, description = view.spec, view.description
    state = NodeState.DOWN if view.status.state == "down" else NodeState.READY
    return Node(
        id=view.id,
        role=spec["Role"],
        spec=NodeSpec(labels=spec.get("Labels") or {}, availability=spec["Availability"]),
        status=NodeStatus(addr=view.status.addr or "", state=state),
        description=NodeDescription(
            hostname=description.hostname,
            os=description.platform.os,
            architecture=description.platform.architecture,
            engine=EngineDescription(labels=description.engine.labels),
        ),
    )
