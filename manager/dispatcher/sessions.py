"""Sessions: each node has at most one, with a new id each time. Pure bookkeeping; streams ask `ended`."""

from api import errors
from api.types.usage import NodeUsage, TaskUsage
from base.ids import swarm_id
from manager.dispatcher.wakeups import Wakeup


class Session:
    """A node's session with this dispatcher. Its streams end with the session."""

    def __init__(self, node_id: str, addr: str = "", previous: str = "", displaced: str = "") -> None:
        self.node_id = node_id
        self.id = swarm_id()
        self.addr = addr
        self.previous = previous
        """The id of the caller's session before this one."""
        self.displaced = displaced
        """The id of the session that was still connected when this one began."""
        self.connected = True
        """False once the session's stream has ended."""
        self.is_confirmed = False
        """The node has reported the tasks that had ended before this session."""
        self.clone_addr = ""
        """Another host that has asked for this node's session since the last heartbeat."""
        self.ended: errors.ShoalError | None = None
        self.clock_ahead_s: float | None = None
        """The lead of the node's clock over ours, less its last heartbeat's time on the way. None: unknown."""
        self.use: NodeUsage | None = None
        """The resource usage of the node's host, from its last heartbeat with metrics."""
        self.tasks: dict[str, TaskUsage] = {}
        """The resource usage of the node's tasks that are measured."""
        self._signals: set[Wakeup] = set()

    def end(self, reason: errors.ShoalError) -> None:
        """No more messages; waiting streams wake up and fail with the reason."""
        self.ended = self.ended or reason
        for signal in self._signals:
            signal.wake()

    def attach(self, signal: Wakeup) -> None:
        """The signal of a stream, raised at the session's end."""
        self._signals.add(signal)

    def detach(self, signal: Wakeup) -> None:
        self._signals.discard(signal)

    def check(self) -> None:
        """Raises the reason once the session has ended."""
        if self.ended is not None:
            raise self.ended


class Sessions:
    """The sessions of this manager's term as leader."""

    def __init__(self) -> None:
        self._by_node: dict[str, Session] = {}

    def open(self, node_id: str, addr: str = "", previous: str = "") -> Session:
        """A new session; an older session of the same node ends."""
        displaced = self.find_connected(node_id)
        self.end(node_id, errors.NotFound("invalid session: the node has opened a newer one"))
        session = self._by_node[node_id] = Session(node_id, addr, previous, displaced.id if displaced else "")
        return session

    def find_connected(self, node_id: str) -> Session | None:
        """The node's session, if its stream is open."""
        session = self._by_node.get(node_id)
        return session if session is not None and session.connected else None

    def is_confirmed(self, node_id: str) -> bool:
        session = self._by_node.get(node_id)
        return session is not None and session.is_confirmed

    def require(self, node_id: str, session_id: str) -> Session:
        """The node's present session. Raises NotFound for any other id: the node must register again."""
        session = self._by_node.get(node_id)
        if session is None or session.id != session_id or session.ended is not None:
            raise errors.NotFound("invalid session")
        return session

    def all(self) -> list[Session]:
        return list(self._by_node.values())

    def has(self, node_id: str) -> bool:
        """Whether the node is connected."""
        return node_id in self._by_node

    def end(self, node_id: str, reason: errors.ShoalError) -> None:
        session = self._by_node.pop(node_id, None)
        if session is not None:
            session.end(reason)

    def end_all(self, reason: errors.ShoalError) -> None:
        for node_id in list(self._by_node):
            self.end(node_id, reason)
