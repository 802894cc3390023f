"""The rule that a swarm mixes only consecutive releases. `manager.releasegate` enforces it. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from api.errors import NotSupported
from api.types.levels import OLDEST_LEVEL, OLDEST_RELEASE
from api.types.objects import Node, NodeState

REMEDY: Final = f"install Shoal {OLDEST_RELEASE} there first"


def blockers(nodes: Iterable[Node]) -> list[Node]:
    """The outdated nodes that keep the swarm from changing. One that is down does not: it may never return."""
    return [node for node in nodes if node.status.state is NodeState.READY and node.is_outdated]


def refusal(nodes: Iterable[Node]) -> str:
    names = ", ".join(sorted(node.shown_name for node in nodes))
    return f"the release on {names} is too old, because a swarm mixes only consecutive releases: {REMEDY}"


def check_arrival(node: Node, level: int) -> None:
    """Raises NotSupported for a node that joins or returns with an outdated release, so it never becomes a blocker.

    A node that is one already keeps its session. Without heartbeats its tasks would be replaced, or lose their lease.
    """
    if level < OLDEST_LEVEL and not blockers([node]):
        raise NotSupported(refusal([node]))
