"""The nodes on which a planned service may run. Pure."""

from collections.abc import Sequence

from api.errors import InvalidArgument
from api.rules.specs import constraints
from api.types.objects import EngineDescription, Node, NodeDescription, NodeStatus
from api.types.swarm import NodeSpec
from api.types.swarm_views import NodeView
from cli.swarm.deploy.model import StackService
from cli.swarm.deploy.swarm import replicas_of


def possible_nodes(service: StackService, nodes: Sequence[NodeView]) -> list[NodeView]:
    """By the location of its data and by its constraints. A node that is down or drained counts: it may return."""
    location = service.location
    # A location that is not shared binds only the first replica.
    if location is not None and (location.shared or replicas_of(service.spec, None) <= 1):
        return [node for node in nodes if node.id == location.node_id]
    try:
        return [
            node for node in nodes if constraints.meets_placement(_to_stored_node(node), service.spec.task_template)
        ]
    except InvalidArgument:  # the manager refuses such a constraint
        return []


def _to_stored_node(node: NodeView) -> Node:
    """With the fields that constraints can name."""
    shown = node.description
    description = NodeDescription(
        hostname=shown.hostname,
        os=shown.platform.os,
        architecture=shown.platform.architecture,
        engine=EngineDescription(labels=shown.engine.labels),
    )
    return Node(
        id=node.id,
        role=node.spec.get("Role", ""),
        spec=NodeSpec(labels=node.spec.get("Labels") or {}),
        description=description,
        status=NodeStatus(addr=node.status.addr or ""),
    )
