"""What becomes of a service that stays with its data when its constraints exclude the node with that data. Pure."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from api.types.objects import NodeState
from cli.swarm.deploy.model import StackService
from cli.swarm.deploy.sources import Cluster, project_paths, volume_names

_COPY: Final = "To change the node, copy the directory to the same path on the new node, and deploy again"
_MOVE: Final = "To take the volumes to the new node, set the label shoal.volumes: move"
COPY_TOO: Final = "Copy its directories to the same paths there first"
_FROM_FILE: Final = "To stay on that node, deploy the earlier version from a file whose constraints allow it"
_REMOVE: Final = "To change the nodes, copy the data, remove the service with docker service rm, and deploy again"


def present_homes(cluster: Cluster, name: str) -> list[str]:
    """The node of each replica that has one, without the replicas that stay scaled away."""
    return cluster.replica_homes.get(name, sorted(cluster.homes.get(name, ())))


def excluded_homes(homes: Sequence[str], allowed: Collection[str], replicas: int) -> set[str]:
    """Those on which a replica would wait. A service that is also scaled down may not need all of them, but one at
    scale 0 needs one when it runs again."""
    usable = [node for node in homes if node in allowed]
    if len(usable) >= max(replicas, 1):
        return set()
    return set(homes) - set(usable)


def nodes_with_copies(cluster: Cluster, service: StackService, home: str, allowed: Collection[str]) -> set[str]:
    """The allowed nodes that have all the data that the service has on `home`."""
    if volume_names(service.spec, 1):
        return set()  # a volume with the same name on another node is not known to be a copy
    return nodes_with_directories(cluster, service, home, allowed)


def nodes_with_directories(cluster: Cluster, service: StackService, home: str, allowed: Collection[str]) -> set[str]:
    """The allowed nodes that have files in each directory in which the service has files on `home`."""
    nodes = set(allowed)
    for path in [*service.directories, *project_paths(service)]:
        filled = {row.node_id for row in cluster.directories if row.name == path}
        # Nodes do not expand a template, and one that is down has not been asked.
        was_searched = "{{" not in path and not cluster.unsearched and _is_up(cluster, home)
        if home in filled or not was_searched:
            nodes &= filled
    return nodes


def best_node(cluster: Cluster, nodes: Collection[str]) -> str:
    """One that takes tasks, if there is any."""

    def rank(node: str) -> tuple[bool, bool, str]:
        takes_tasks = _is_up(cluster, node) and cluster.nodes[node].spec.availability == "active"
        return not takes_tasks, node != cluster.this_node, node

    return min(nodes, key=rank)


def remedies(service: StackService, *, is_rollback: bool, can_relocate: bool) -> list[str]:
    if is_rollback:
        return [_FROM_FILE]
    if volume_names(service.spec, 1):
        return [_MOVE, COPY_TOO] if service.directories else [_MOVE]
    return [_COPY if can_relocate else _REMOVE]


def _is_up(cluster: Cluster, node: str) -> bool:
    return cluster.nodes[node].status.state is not NodeState.DOWN
