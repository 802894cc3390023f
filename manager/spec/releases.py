"""The rule that a swarm mixes only consecutive releases. `manager.releasegate` enforces it. Pure."""

from collections.abc import Iterable
from typing import Final

from api.errors import NotSupported
from api.types.lease import is_exclusive
from api.types.levels import OLDEST_LEVEL, OLDEST_RELEASE
from api.types.objects import Node, NodeState, Task, TaskState

REMEDY: Final = f"install Shoal {OLDEST_RELEASE} there first"


def find_blocking_nodes(nodes: Iterable[Node]) -> list[Node]:
    """The outdated nodes that keep the swarm from changing. One that is down does not: it may never return."""
    return [node for node in nodes if node.status.state is NodeState.READY and node.is_outdated]


def describe_refusal(nodes: Iterable[Node]) -> str:
    names = ", ".join(sorted(node.shown_name for node in nodes))
    return f"the release on {names} is too old, because a swarm mixes only consecutive releases: {REMEDY}"


def refuse_outdated_node(node: Node, level: int) -> None:
    """Raises NotSupported for a node that joins or returns with an outdated release, so it never becomes a blocker.

    A node that is one already keeps its session. Without heartbeats its tasks would be replaced, or lose their lease.
    """
    if level < OLDEST_LEVEL and not find_blocking_nodes([node]):
        raise NotSupported(describe_refusal([node]))


def may_renew_unasked(tasks: Iterable[Task]) -> bool:
    """Whether a node with these tasks may have a lease without assignments. The lease covers all its exclusive tasks,
    and would start one that has waited for it and was replaced meanwhile."""
    live = [task for task in tasks if is_exclusive(task.labels) and not task.status.state.terminal]
    # The store forgets orphans. All tasks of a node are orphaned together, so a node that has accepted a live task
    # has had assignments since then.
    has_no_orphans = any(task.status.state > TaskState.ASSIGNED for task in live)
    return has_no_orphans and all(task.wanted for task in live)
