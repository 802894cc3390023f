"""The other nodes as a manager sees them: which one has a container, and connections with a bounded wait."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING, Final, TypeVar

from api.errors import ShoalError, Unavailable
from api.rpc.swarm_methods import MANAGER
from api.types.objects import Node, NodeState, Task
from api.types.remotecontainers import LOOKUP_SERVICE, ContainerLookup, ContainerMatch
from manager.spec.peers import address_of, has_peer_channel

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember
    from manager.store.view import View
    from worker.distribution.link import Peers
    from worker.peers.stream import PeerStream

log = logging.getLogger(__name__)
T = TypeVar("T")

WAIT_S: Final = 5.0
"""Leaves time for the way through a manager when the direct connection times out."""
_CONTAINER_ID = re.compile(r"[0-9a-f]{12,64}")


def is_manager(member: SwarmMember, stream: PeerStream) -> bool:
    """A demoted manager's certificate stays valid, so the present list of managers counts too."""
    return stream.peer.role == MANAGER and stream.peer.node_id in dict(member.remote_managers())


class Nodes:
    """For one request. It reads this manager's own store, so it needs no leader."""

    def __init__(self, view: View, own_id: str, peers: Peers, logged: set[str]) -> None:
        """`logged`: the nodes whose failure is in the log already."""
        self.view = view
        self.own_id = own_id
        self._peers = peers
        self._logged = logged
        self.failures: dict[str, str] = {}
        """By node ID, why the node is missing from the last `ask_all`."""

    @property
    def own_name(self) -> str:
        node = self.view.get(Node, self.own_id)
        return node.shown_name if node is not None else self.own_id

    def of_task(self, ref: str) -> Node | None:
        """The other node that has a task's container of this name or ID."""
        by_name = self.view.get(Task, ref.rpartition(".")[2])
        if by_name is not None and by_name.name == ref.removeprefix("/"):
            tasks = [by_name]
        else:
            tasks = self.view.all(Task) if _CONTAINER_ID.fullmatch(ref) else []
            tasks = [task for task in tasks if task.status.container_id.startswith(ref)]
        return self.view.get(Node, tasks[0].node_id) if len(tasks) == 1 and tasks[0].node_id != self.own_id else None

    @asynccontextmanager
    async def connect(self, node: Node, service: str) -> AsyncIterator[PeerStream]:
        """Raises Unavailable."""
        if node.status.state is NodeState.DOWN:
            raise Unavailable("it is down")
        if not has_peer_channel(node):
            raise Unavailable("it runs an older release")
        async with AsyncExitStack() as stack:
            yield await within(WAIT_S, stack.enter_async_context(self._peers.connect(address_of(node), service)))

    async def ask_all(self, ask: Callable[[Node], Awaitable[T]], limit_s: float = WAIT_S) -> list[tuple[Node, T]]:
        """The responses of all other nodes that answer in time."""
        found: list[tuple[Node, T]] = []

        async def one(node: Node) -> None:
            try:
                found.append((node, await within(limit_s, ask(node))))
            except ShoalError as error:
                text = self.failures[node.id] = f"containers of node {node.shown_name} are missing: {error.message}"
                if node.id not in self._logged:
                    log.warning("%s", text)
                self._logged.add(node.id)
            else:
                self._logged.discard(node.id)

        async with asyncio.TaskGroup() as group:
            for node in self.view.all(Node):
                if node.id != self.own_id:
                    group.create_task(one(node), name="ask-node")
        return sorted(found, key=lambda each: each[0].shown_name)

    async def look_up(self, lookup: ContainerLookup) -> list[tuple[Node, ContainerMatch]]:
        async def ask(node: Node) -> ContainerMatch:
            async with self.connect(node, LOOKUP_SERVICE) as stream:
                await stream.send(lookup)
                return await stream.receive(ContainerMatch)

        return [(node, found) for node, found in await self.ask_all(ask) if found.found]


async def within(limit_s: float, work: Awaitable[T]) -> T:
    try:
        async with asyncio.timeout(limit_s):
            return await work
    except TimeoutError:
        raise Unavailable(f"it did not respond within {limit_s:g} s") from None
