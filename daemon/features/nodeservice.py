"""Services that each node offers to the managers over the peer channel, and how a manager asks the nodes for them."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from api.errors import Forbidden, ShoalError, Unavailable
from api.rpc.swarm_methods import MANAGER
from api.types.objects import Node, NodeState
from api.types.peers import MissingNode
from manager.spec.peers import address_of

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember
    from manager.store.view import View
    from worker.distribution.link import Peers
    from worker.peers.stream import PeerStream

Handler = Callable[["PeerStream"], Awaitable[None]]

WAIT_S: Final = 5.0
"""Leaves time for the way through a manager when the direct connection times out."""


class NodeService:
    """One per feature and daemon."""

    def __init__(self, permission: str) -> None:
        """`permission`: what only managers may do, such as "read logs"."""
        self._permission = permission
        self._member: SwarmMember | None = None

    async def serve(self, member: SwarmMember, handlers: Mapping[str, Handler]) -> None:
        """Until cancelled, which happens when the node leaves the swarm. `handlers`: by the service's name."""
        for name, handler in handlers.items():
            member.peers.serve(name, partial(self._handle_stream, member, handler))
        self._member = member
        try:
            await asyncio.Event().wait()
        finally:
            self._member = None

    async def _handle_stream(self, member: SwarmMember, handler: Handler, stream: PeerStream) -> None:
        # A demoted manager's certificate stays valid, so the present list of managers counts too.
        peer = stream.peer
        if peer.role != MANAGER or peer.node_id not in dict(member.remote_managers()):
            raise Forbidden(f"node {peer.node_id} is not a manager, so it may not {self._permission}")
        await handler(stream)

    def manager_ids(self) -> set[str]:
        """As this node knows them."""
        return set(dict(self._member.remote_managers())) if self._member is not None else set()

    def nodes(self) -> Nodes | None:
        """None unless this node is a manager."""
        member = self._member
        if member is None or member.manager is None:
            return None
        return Nodes(member.manager.store.view(), member.identity.node_id, member.peers)

    def require_nodes(self) -> Nodes:
        """Raises Unavailable unless this node is a manager."""
        nodes = self.nodes()
        if nodes is None:
            raise Unavailable("this node is no longer a manager")
        return nodes


class Nodes:
    """The nodes as a manager sees them, for one request. It reads the manager's own store, so it needs no leader."""

    def __init__(self, view: View, own_id: str, peers: Peers) -> None:
        self.view = view
        self.own_id = own_id
        self._peers = peers

    @property
    def own_name(self) -> str:
        return self.view.node_name(self.own_id)

    def others(self) -> list[Node]:
        return [node for node in self.view.all(Node) if node.id != self.own_id]

    @asynccontextmanager
    async def connect(self, node: Node, service: str) -> AsyncIterator[PeerStream]:
        """Raises Unavailable."""
        if node.status.state is NodeState.DOWN or node.description is None:
            raise Unavailable("it is down")
        if node.is_outdated:  # reads pass the release gate, and such a node would treat a reader as an administrator
            raise Unavailable("it runs an older release")
        async with AsyncExitStack() as stack:
            yield await run_with_timeout(
                WAIT_S, stack.enter_async_context(self._peers.connect(address_of(node), service))
            )


@dataclass(frozen=True)
class Responses[T]:
    """Both lists are sorted by the nodes' names."""

    results: list[tuple[Node, T]]
    failures: list[tuple[Node, str]]

    def missing_nodes(self) -> list[MissingNode]:
        return [MissingNode(node=node.shown_name, reason=reason) for node, reason in self.failures]


async def ask_all[T](
    asked: Iterable[Node], ask: Callable[[Node], Awaitable[T]], limit_s: float = WAIT_S
) -> Responses[T]:
    """Asks the nodes at the same time. One that fails or is late does not keep the others' results from the caller."""
    responses: Responses[T] = Responses([], [])

    async def ask_one(node: Node) -> None:
        try:
            responses.results.append((node, await run_with_timeout(limit_s, ask(node))))
        except ShoalError as error:
            responses.failures.append((node, error.message))

    async with asyncio.TaskGroup() as group:
        for node in asked:
            group.create_task(ask_one(node), name="ask-node")
    responses.results.sort(key=lambda result: result[0].shown_name)
    responses.failures.sort(key=lambda failure: failure[0].shown_name)
    return responses


async def run_with_timeout[T](limit_s: float, work: Awaitable[T]) -> T:
    try:
        async with asyncio.timeout(limit_s):
            return await work
    except TimeoutError:
        raise Unavailable(f"it did not respond within {limit_s:g} s") from None
