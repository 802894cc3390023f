"""Records whether the absences of a node are planned. Pure."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from api.types.objects import Node
from base.clock import NS

AWAY_MAX_S: Final = 3600
RETURN_NS: Final = 15 * NS
"""A planned absence ends this long after the node's return, when its manager and its tasks are back too."""
LOSSES_KEPT: Final = 10


def announced(node: Node, away_s: int, now: int) -> Node:
    """The node after a heartbeat; the same object if there is nothing to write."""
    if away_s > 0:
        until = now + min(away_s, AWAY_MAX_S) * NS
        return replace(node, away_until=until) if until - node.away_until > RETURN_NS else node
    return replace(node, away_until=now + RETURN_NS) if node.away_until > now + RETURN_NS else node


def lost(node: Node, now: int) -> Node:
    if now < node.away_until or node.spec.availability == "drain":
        return node
    return replace(node, losses=[*node.losses, now][-LOSSES_KEPT:])
