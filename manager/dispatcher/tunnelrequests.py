"""Requests to nodes to open a tunnel to a manager, for a client that wants to reach a container there. Requests go with
the next message of the node's session, and are forgotten soon after."""

from collections.abc import Callable, Iterable

from api.errors import Unavailable
from api.types.tunnel import TunnelRequest
from manager.dispatcher.sessions import Sessions
from manager.operations import RequestTunnel

KEPT_S = 15.0


class TunnelRequests:
    """The tunnel requests of this manager's term as leader."""

    def __init__(self, sessions: Sessions, wake: Callable[[Iterable[str]], None], now: Callable[[], float]) -> None:
        """`wake`: have these nodes' session messages looked at again."""
        self._sessions = sessions
        self._wake = wake
        self._now = now
        self._requests: list[tuple[float, RequestTunnel]] = []

    async def request_tunnel(self, operation: RequestTunnel) -> None:
        """Raises Unavailable when the node has no session."""
        if not self._sessions.has(operation.node_id):
            raise Unavailable(f"node {operation.node_id} is not connected")
        since = self._now() - KEPT_S
        self._requests = [entry for entry in self._requests if entry[0] > since]
        self._requests.append((self._now(), operation))
        self._wake([operation.node_id])

    def pending_requests(self, node_id: str) -> list[TunnelRequest]:
        since = self._now() - KEPT_S
        return [order.order for at, order in self._requests if at > since and order.node_id == node_id]
