"""Refuses `shoal.assets` while a node runs a release without it. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from api.errors import NotSupported
from api.types.labels import ASSETS
from api.types.levels import ASSETS_LEVEL
from api.types.objects import Node, NodeState
from api.types.swarm import ServiceSpec


def check_nodes_know_label(nodes: Iterable[Node], spec: ServiceSpec, before: ServiceSpec | None) -> None:
    """Raises NotSupported. Such a node would start tasks without the files, and nothing would show that."""
    # A node that returns later must not block a fix of a service that has the label already.
    if ASSETS not in spec.labels or (before is not None and ASSETS in before.labels):
        return
    for node in nodes:
        if node.status.state is NodeState.READY and node.description is not None and not node.has_level(ASSETS_LEVEL):
            raise NotSupported(
                f"label {ASSETS}: node {node.shown_name} runs a release without it: upgrade all nodes first"
            )
