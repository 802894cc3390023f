"""Asks the swarm for the facts that `placement` needs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from api.client.client import Client
from api.errors import NotSupported
from api.types.mountsharing import is_anonymous
from api.types.objects import EngineDescription, Node, NodeDescription, NodeStatus
from api.types.servicestatus import ServiceReport
from api.types.stacks import Result, RevisionView
from api.types.swarm import NodeSpec, ServiceSpec
from api.types.swarm_views import NodeView
from api.types.volumelocations import Location, Locations
from api.types.volumeviews import PathsBody, SwarmVolumes
from cli.swarm.deploy.lock import history_of
from cli.swarm.deploy.model import Stack
from cli.swarm.deploy.sources import Cluster, changed_sources, is_path, mounts_of, project_paths, volume_names
from cli.swarm.deploy.swarm import Deployed
from cli.swarm.services import tasks_of


def survey(client: Client, stack: Stack, current: Mapping[str, Deployed], this_node: str) -> Cluster:
    volumes = SwarmVolumes(volumes=[])
    revisions = _revisions(client, stack.name)
    removed = _removed(revisions, current)
    deployments = [revision for revision in revisions if revision.result in (Result.SUCCEEDED, Result.SUBMITTED)]
    last_deployed = {spec.name: spec for spec in deployments[-1].services} if deployments else {}
    earlier = removed | {name: service.spec for name, service in current.items()}
    specs = [service.spec for service in stack.services]
    specs += [earlier[spec.name] for spec in specs if spec.name in earlier]
    anonymous = [mount for spec in last_deployed.values() for mount in mounts_of(spec) if is_anonymous(mount)]
    if anonymous or any(volume_names(spec, 1) for spec in specs):
        volumes = client.get("/swarm/volumes", SwarmVolumes)
    paths = {path for each in stack.services for path in (*each.directories, *each.read_directories)}
    for service in stack.services:
        paths.update(project_paths(service))
        for pair in changed_sources(service.spec, earlier.get(service.spec.name)):
            paths.update(filter(is_path, pair))
    directories = _directories(client, sorted(paths))
    return Cluster(
        this_node=this_node,
        nodes={view.id: _node(view) for view in client.get("/nodes", list[NodeView])},
        volumes=volumes.volumes,
        unanswered=volumes.warnings,
        directories=directories.volumes,
        unsearched=directories.warnings,
        homes={
            name: _homes(client, each)
            for name, each in current.items()
            if each.spec.task_template.container_spec.mounts
        },
        removed=removed,
        last_deployed=last_deployed,
        locations=_locations(client, stack.name) if any(map(mounts_of, specs)) else {},
    )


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


def _homes(client: Client, service: Deployed) -> set[str]:
    """A service that has only bind mounts may have no recorded home nodes yet."""
    (report,) = client.get("/swarm/status", list[ServiceReport], service=service.id)
    homes = {home.node_id for home in report.volumes.homes if home.node_state != "removed"} if report.volumes else set()
    running = (task for task in tasks_of(client, service.id) if task.status.state == "running")
    return homes or {task.node_id for task in running if task.node_id}


def _node(view: NodeView) -> Node:
    """With the fields that constraints refer to."""
    spec, description = view.spec, view.description
    return Node(
        id=view.id,
        role=spec["Role"],
        spec=NodeSpec(labels=spec.get("Labels") or {}, availability=spec["Availability"]),
        status=NodeStatus(addr=view.status.addr or ""),
        description=NodeDescription(
            hostname=description.hostname,
            os=description.platform.os,
            architecture=description.platform.architecture,
            engine=EngineDescription(labels=description.engine.labels),
        ),
    )
