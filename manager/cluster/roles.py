"""The role allowed in a node's certificate now. Pure.

A demoted manager stays a manager until Raft has let it go: after an earlier stop, the others could lack a majority for
its removal.
"""

from api.types.objects import Node


def role_now(node: Node) -> str:
    """`manager` or `worker`: the requested role, but never worker while the node is a Raft member."""
    if node.manager_status is not None and node.manager_status.raft_id:
        return "manager"
    return node.spec.role or node.role
