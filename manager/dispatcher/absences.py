"""Records whether the absences of a node are planned. Pure."""

from typing import Final

from msgspec.structs import replace

from api.types.objects import Node
from base.clock import NS

AWAY_MAX_S: Final = 3600
RETURN_NS: Final = 15 * NS
"""A planned absence ends this long after the node's return, when its manager and its tasks are back too."""
LOSSES_KEPT: Final = 10


def record_announced_absence(node: Node, away_s: int, now: int, *, is_restarting: bool = False) -> Node:
    """The node after a heartbeat; the same object if there is nothing to write."""
    if away_s > 0:
        until = now + min(away_s, AWAY_MAX_S) * NS
        is_news = node.has_returned or until - node.away_until > RETURN_NS or is_restarting != node.is_restarting
        return replace(node, away_until=until, has_returned=False, is_restarting=is_restarting) if is_news else node
    if node.away_until > now + RETURN_NS or (node.away_until and not node.has_returned):
        return replace(node, away_until=min(node.away_until, now + RETURN_NS), has_returned=True, is_restarting=False)
    return node


def awaits_restart(node: Node | None, now: int) -> bool:
    """Whether the node's silence is explained. On a busy host a restart takes longer than three heartbeats, and its
    running tasks would be replaced."""
    return node is not None and node.is_restarting and now < node.away_until


def record_loss(node: Node, now: int) -> Node:
    if now < node.away_until or node.spec.availability == "drain":
        return node
    return replace(node, losses=[*node.losses, now][-LOSSES_KEPT:])
