"""The leader's side of logs of services and tasks: it asks the nodes with the wanted logs, and hands on their lines.

The messages of a node's session name the wanted logs. For each reader the node has a single call under way, answered
once the reader has taken the lines. So the leader never has more of a log in memory than a single call of each node.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable
from typing import Any

import msgspec
from msgspec.structs import replace

from api import errors
from api.rpc.methods import Method
from api.rpc.server import Handler, Peer
from api.rpc.swarm_methods import LOGS_PUBLISH, LOGS_SUBSCRIBE, MANAGERS, NODES
from api.types.logs import INCOMPLETE, LogPiece, LogsMessage, LogsOrder, LogsPublish, LogsTaken, LogsWanted, advance
from api.types.objects import Node, NodeState, Task, TaskState
from base.ids import swarm_id
from manager.dispatcher.sessions import Session, Sessions
from manager.store.store import Store
from manager.store.view import View
from manager.store.watch import Changes

RESPONSE_S = 5.0
"""A silent node, unless known to be down, gets this time before its logs are given up. A node on its way to a new
leader is back by then."""


class _Order(msgspec.Struct):
    session_id: str
    order: LogsOrder


class Subscription:
    """A reader's subscription. `nodes` are the asked nodes, each with its deadline for a first response; None after
    this answer."""

    def __init__(self, wanted: LogsWanted) -> None:
        self.id = swarm_id()
        self.wanted = wanted
        self.seen = dict(wanted.seen)
        self.nodes: dict[str, float | None] = {}
        self._requests: dict[str, _Order] = {}
        self._reasons: dict[str, None] = {}
        """Why something is missing, in order."""
        self._unreadable = False
        """A wanted task keeps no readable log."""
        self._pending: deque[tuple[list[LogPiece], asyncio.Future[None]]] = deque()
        self._news = asyncio.Event()
        self._ended: errors.ShoalError | None = None

    def select_nodes(self, view: View) -> None:
        """Find the nodes with the wanted logs. Without `follow`, tasks that never started are left out. The logs of one
        that is still starting say why it is not healthy."""
        wanted = self.wanted
        one = view.get(Task, wanted.task_id) if wanted.task_id else None
        tasks = view.tasks_of_service(wanted.service_id) if not wanted.task_id else [one] if one is not None else []
        for task in tasks:
            if not (wanted.follow or wanted.task_id or task.status.state >= TaskState.STARTING):
                continue
            if task.node_id:
                self.add(view, task.node_id)
            elif wanted.task_id or not wanted.follow:
                self._reasons[f"task {task.id} has not been scheduled"] = None

    def add(self, view: View, node_id: str) -> None:
        """Ask a node with wanted tasks."""
        node = view.get(Node, node_id)
        if node is None or node_id in self.nodes:
            return
        if self.wanted.follow or node.status.state is not NodeState.DOWN:
            self.nodes[node_id] = _response_deadline()
        else:
            self._mark_node_unavailable(node_id)

    def follows_task(self, task: Task) -> bool:
        """Whether the reader follows this changed task."""
        wanted = self.wanted
        return task.id == wanted.task_id if wanted.task_id else task.service_id == wanted.service_id

    def make_order(self, session: Session, view: View) -> LogsOrder | None:
        """The order for a node in this session. In its next session the node goes on from its last cursor."""
        if session.node_id not in self.nodes:
            return None
        known = self._requests.get(session.node_id)
        if known is None or known.session_id != session.id:
            here = {task.id for task in view.tasks_on_node(session.node_id)}
            seen = {task_id: cursor for task_id, cursor in self.seen.items() if task_id in here}
            known = _Order(session.id, LogsOrder(id=self.id, wanted=replace(self.wanted, seen=seen)))
            self._requests[session.node_id] = known
        return known.order

    def on_session_end(self, session: Session) -> None:
        """The node's session ended; the node may come back."""
        known = self._requests.get(session.node_id)
        if known is not None and known.session_id == session.id and session.node_id in self.nodes:
            self.nodes[session.node_id] = _response_deadline()
            self._news.set()

    async def deliver_to_reader(self, node_id: str, message: LogsPublish) -> None:
        """Returns when the reader has the pieces."""
        self.nodes[node_id] = None
        pieces = [replace(piece, node_id=node_id) for piece in message.pieces]
        for piece in pieces:
            if piece.error:
                self._reasons[piece.error] = None
                self._unreadable = True
        if pieces:
            advance(self.seen, pieces)
            taken: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._pending.append((pieces, taken))
            self._news.set()
            await taken
        if message.done:
            self.nodes.pop(node_id, None)
            self._news.set()

    async def messages(self) -> AsyncGenerator[LogsMessage]:
        """The nodes' lines to their end. Raises the error that ended the subscription."""
        try:
            while True:
                self._news.clear()
                while self._pending:
                    pieces, taken = self._pending.popleft()
                    try:
                        yield LogsMessage(pieces=[piece for piece in pieces if not piece.error])
                    finally:
                        _resolve_if_pending(taken)
                if self._ended is not None:
                    raise self._ended
                if self._is_over():
                    break
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout_at(self._next_look()):
                        await self._news.wait()
            if self._reasons:
                yield LogsMessage(incomplete=INCOMPLETE + ", ".join(self._reasons))
        finally:
            for _, taken in self._pending:
                _resolve_if_pending(taken)

    def end(self, error: errors.ShoalError) -> None:
        self._ended = error
        self._news.set()

    def _is_over(self) -> bool:
        """Following ends by itself only for unreadable logs: nodes may come back, such a log never does."""
        if self.wanted.follow:
            return self._unreadable
        now = asyncio.get_running_loop().time()
        for node_id, until in list(self.nodes.items()):
            if until is not None and until <= now:
                del self.nodes[node_id]
                self._mark_node_unavailable(node_id)
        return not self.nodes

    def _next_look(self) -> float | None:
        return None if self.wanted.follow else min((at for at in self.nodes.values() if at is not None), default=None)

    def _mark_node_unavailable(self, node_id: str) -> None:
        self._reasons[f"node {node_id} is not available"] = None


class LogBroker:
    """All subscriptions of this manager's term as leader."""

    def __init__(
        self,
        store: Store,
        sessions: Sessions,
        wake: Callable[[Iterable[str]], None],
        require_leader: Callable[[], None],
    ) -> None:
        """
        Args:
            wake: have these nodes' session messages looked at again.
            require_leader: raises Unavailable unless this manager leads.
        """
        self._store = store
        self._sessions = sessions
        self._wake = wake
        self._require_leader = require_leader
        self._subscriptions: dict[str, Subscription] = {}

    def handlers(self) -> dict[Method[Any, Any], tuple[frozenset[str], Handler]]:
        """For `api.rpc.server.make_service_handler`."""
        return {
            LOGS_SUBSCRIBE: (MANAGERS, lambda wanted, _peer: self.subscribe(wanted)),
            LOGS_PUBLISH: (NODES, self.publish),
        }

    async def subscribe(self, wanted: LogsWanted) -> AsyncGenerator[LogsMessage]:
        """Closing the generator ends the reading on all nodes. Raises Unavailable unless this manager leads."""
        self._require_leader()
        subscription = Subscription(wanted)
        subscription.select_nodes(self._store.view())
        requested = set(subscription.nodes)
        self._subscriptions[subscription.id] = subscription
        try:
            self._wake(requested)
            yield LogsMessage()
            async with contextlib.aclosing(subscription.messages()) as messages:
                async for message in messages:
                    yield message
        finally:
            del self._subscriptions[subscription.id]
            self._wake(requested | set(subscription.nodes))

    async def publish(self, message: LogsPublish, peer: Peer) -> LogsTaken:
        """Raises NotFound if nobody reads any more. A node is believed only about its own tasks."""
        self._require_leader()
        self._sessions.require(peer.node_id, message.session_id)
        view = self._store.view()
        subscription = self._subscriptions.get(message.order_id)
        if subscription is None or peer.node_id not in subscription.nodes:
            raise errors.NotFound("the client of these logs has disconnected")
        own = [piece for piece in message.pieces if _is_of(view, piece.task_id, peer.node_id, subscription)]
        await subscription.deliver_to_reader(peer.node_id, replace(message, pieces=own))
        return LogsTaken()

    def pending_requests(self, session: Session) -> list[LogsOrder]:
        """The node's current log requests."""
        orders = (subscription.make_order(session, self._store.view()) for subscription in self._subscriptions.values())
        return [order for order in orders if order is not None]

    def on_session_end(self, session: Session) -> None:
        for subscription in self._subscriptions.values():
            subscription.on_session_end(session)

    def follow_new_tasks(self, changes: Changes) -> None:
        """Tasks have changed: nodes with their first task of a followed service are asked, too."""
        followed = [subscription for subscription in self._subscriptions.values() if subscription.wanted.follow]
        if not followed:
            return
        view = self._store.view()
        tasks = (
            view.all(Task) if changes.rescan else [change.new for change in changes.changes if change.table == "tasks"]
        )
        for task in tasks:
            if task is None or not task.node_id:
                continue
            for subscription in followed:
                if task.node_id not in subscription.nodes and subscription.follows_task(task):
                    subscription.add(view, task.node_id)
                    if task.node_id in subscription.nodes:
                        self._wake([task.node_id])

    def end_all(self, error: errors.ShoalError) -> None:
        """This manager leads no more."""
        for subscription in self._subscriptions.values():
            subscription.end(error)


def _is_of(view: View, task_id: str, node_id: str, subscription: Subscription) -> bool:
    task = view.get(Task, task_id)
    if task is None:  # removed meanwhile
        return task_id in subscription.seen
    return task.node_id == node_id and subscription.follows_task(task)


def _response_deadline() -> float:
    return asyncio.get_running_loop().time() + RESPONSE_S


def _resolve_if_pending(taken: asyncio.Future[None]) -> None:
    if not taken.done():
        taken.set_result(None)
