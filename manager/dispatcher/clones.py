"""Two hosts with one node's identity, as after a data root or a virtual machine was copied. Pure bookkeeping.

The host that has the session keeps it, and the other is refused. A refusal alone proves nothing, because the node may
have moved and left a dead connection behind. The proof is a sign of life from the first host after the second has come.
"""

from typing import Final

from api.rpc.codes import IdentityInUse
from api.types.objects import Node, NodeState
from manager.dispatcher.sessions import Session

FORGET_S: Final = 60.0
"""A clone that has not asked for a session for this long is gone."""


class Clones:
    """For one term as leader. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._refused_at: dict[str, float] = {}

    def admit(self, node: Node, current: Session | None, addr: str, previous: str, now: float) -> str:
        """Judge a request for a session. Returns the address of a clone that the request reveals, or "".

        Args:
            current: the node's session, if its stream is open.
            previous: the id of the caller's last session.

        Raises Conflict if another host has the node's identity.
        """
        if current is not None and not (previous and previous in (current.id, current.previous)):
            if addr != current.addr or node.clone_addr == addr or current.clone_addr:
                current.clone_addr = addr
                raise self._clone_error(node.id, current.addr, now)
            if previous and previous == current.displaced:
                self._refused_at[node.id] = now
                return addr  # both call from one address, and the host whose session was taken is still alive
        elif current is None and node.clone_addr == addr != node.status.addr and node.status.state is NodeState.READY:
            raise self._clone_error(
                node.id, node.status.addr, now
            )  # the first host is restarting, or seeks a new leader
        return ""

    def is_gone(self, node_id: str, now: float) -> bool:
        """Whether the node's recorded clone has stopped calling. A new leader gives it the full time."""
        if now - self._refused_at.setdefault(node_id, now) < FORGET_S:
            return False
        del self._refused_at[node_id]
        return True

    def _clone_error(self, node_id: str, holder: str, now: float) -> IdentityInUse:
        self._refused_at[node_id] = now
        return IdentityInUse(node_id, holder)
