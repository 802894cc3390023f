"""Asks the swarm for the facts that `placement` needs."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from api.client.remote import Remote
from api.types.objects import EngineDescription, Node, NodeDescription, NodeStatus
from api.types.servicestatus import ServiceReport
from api.types.swarm import NodeSpec
from api.types.volumeviews import SwarmVolumes
from cli.swarm.deploy.model import Stack
from cli.swarm.deploy.placement import Cluster, volume_names
from cli.swarm.deploy.swarm import Deployed, Json, tasks_of


def survey(remote: Remote, stack: Stack, current: Mapping[str, Deployed], this_node: str) -> Cluster:
    volumes = SwarmVolumes(volumes=[])
    if any(volume_names(each.spec, 1) for each in stack.services):
        volumes = msgspec.json.decode(remote.raw("GET", "/swarm/volumes"), type=SwarmVolumes)
    return Cluster(
        this_node=this_node,
        nodes={view["ID"]: _node(view) for view in remote.get("/nodes")},
        volumes=volumes.volumes,
        unanswered=volumes.warnings,
        homes={
            name: _homes(remote, each)
            for name, each in current.items()
            if each.spec.task_template.container_spec.mounts
        },
    )


def _homes(remote: Remote, service: Deployed) -> set[str]:
    """A service that has only bind mounts may have no recorded home nodes yet."""
    (report,) = msgspec.json.decode(remote.raw("GET", "/swarm/status", service=service.id), type=list[ServiceReport])
    homes = {home.node_id for home in report.volumes.homes if home.node_state != "removed"} if report.volumes else set()
    running = (task for task in tasks_of(remote, service.id) if task["Status"]["State"] == "running")
    return homes or {task["NodeID"] for task in running}


def _node(view: Json) -> Node:
    """With the fields that constraints refer to."""
    spec, description = view["Spec"], view.get("Description", {})
    platform = description.get("Platform", {})
    return Node(
        id=view["ID"],
        role=spec["Role"],
        spec=NodeSpec(labels=spec.get("Labels") or {}, availability=spec["Availability"]),
        status=NodeStatus(addr=view["Status"].get("Addr", "")),
        description=NodeDescription(
            hostname=description.get("Hostname", ""),
            os=platform.get("OS", ""),
            architecture=platform.get("Architecture", ""),
            engine=EngineDescription(labels=description.get("Engine", {}).get("Labels") or {}),
        ),
    )
