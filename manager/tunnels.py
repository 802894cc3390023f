"""The manager's side of tunnels to other nodes: it asks the node to connect, and forwards bytes. A tunnel leads to a
container, or to the peer channel of a node that another node cannot reach directly.

The leader only carries the order (`dispatcher/tunnelrequests.py`): the bytes travel between the node and the client's
manager, so a busy terminal costs the leader nothing.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any

from api import errors
from api.rpc.methods import Method
from api.rpc.server import Handler, Peer
from api.rpc.swarm_methods import NODES, TUNNEL_RECEIVE, TUNNEL_RELAY, TUNNEL_SEND
from api.types.objects import Node, NodeState, Task
from api.types.peers import RelayRequest, RelayResponse
from api.types.tunnel import BYTES_MAX, TunnelReceive, TunnelReceived, TunnelRequest, TunnelSend, TunnelSent
from base.supervise import run_alongside
from manager import operations as ops
from manager.store.view import View

CALLED_S = 10.0
"""So long a node has to call."""


class Tunnel:
    """The connection at the client's manager."""

    def __init__(self, node_id: str) -> None:
        self.node_id = node_id
        self.called = asyncio.Event()
        self._pending: asyncio.Queue[bytes | None] = asyncio.Queue(1)
        self._wanted: asyncio.Queue[TunnelReceived] = asyncio.Queue(1)
        self._closed = asyncio.Event()

    async def read(self) -> bytes:
        """The next bytes of the container's engine; `b""` at the end. Raises Unavailable if the node is gone."""
        data = await self._pending.get()
        if data is None:
            raise errors.Unavailable("the node of the task is gone")
        return data

    async def write(self, data: bytes) -> None:
        """Empty: no more follows."""
        for at in range(0, len(data) or 1, BYTES_MAX):
            await self._wanted.put(TunnelReceived(data=data[at : at + BYTES_MAX]))

    def close(self) -> None:
        self._closed.set()

    async def feed_from_node(self, data: bytes) -> None:
        """Bytes from the node. Returns once the buffer can take more."""
        if not self._closed.is_set():
            await self._run_until_closed(self._pending.put(data))

    async def next_for_node(self) -> TunnelReceived:
        """For the node, which always waits here: so its end is noticed."""
        self.called.set()
        try:
            taken = await self._run_until_closed(self._wanted.get())
        except asyncio.CancelledError:
            while not self._pending.empty():
                self._pending.get_nowait()
            self._pending.put_nowait(None)
            raise
        return taken or TunnelReceived(closed=True)

    async def _run_until_closed(self, work: Awaitable[Any]) -> Any:
        """None when the client has left."""
        async with asyncio.TaskGroup() as group:
            doing, closing = group.create_task(_await_work(work)), group.create_task(self._closed.wait())
            await asyncio.wait((doing, closing), return_when=asyncio.FIRST_COMPLETED)
            for task in (doing, closing):
                task.cancel()
        return None if doing.cancelled() else doing.result()


async def _await_work(work: Awaitable[Any]) -> Any:
    return await work


async def _copy_stream(source: Tunnel, target: Tunnel) -> None:
    while data := await source.read():
        await target.write(data)
    await target.write(b"")  # returns once the node has taken the last data


class Tunnels:
    """All tunnels of a manager."""

    def __init__(self, addr: str, execute: Callable[[ops.Operation], Awaitable[Any]], view: Callable[[], View]) -> None:
        """`addr`: this manager's address for nodes; `execute`: runs an operation on the leader."""
        self._addr = addr
        self._execute = execute
        self._view = view
        self._tunnels: dict[str, Tunnel] = {}

    def handlers(self) -> dict[Method[Any, Any], tuple[frozenset[str], Handler]]:
        """For `api.rpc.server.make_service_handler`."""
        return {
            TUNNEL_SEND: (NODES, self._handle_send),
            TUNNEL_RECEIVE: (NODES, self._handle_receive),
            TUNNEL_RELAY: (NODES, self._relay),
        }

    @asynccontextmanager
    async def open(self, view: View, task: Task) -> AsyncIterator[Tunnel]:
        """A connection to the engine of the task's container. Raises Conflict without a container, Unavailable if its
        node does not call."""
        node = view.get(Node, task.node_id) if task.node_id else None
        if node is None or not task.status.container_id:
            raise errors.Conflict(f"task {task.id} has no container")
        async with self._to_node(node, task.status.container_id) as tunnel:
            yield tunnel

    @asynccontextmanager
    async def _to_node(self, node: Node, container_id: str) -> AsyncIterator[Tunnel]:
        name = node.shown_name
        if node.status.state is not NodeState.READY:
            raise errors.Unavailable(f"node {name} is {node.status.state.value}")
        with self._register_tunnel(node.id) as (tunnel_id, tunnel):
            order = TunnelRequest(id=tunnel_id, addr=self._addr, container_id=container_id)
            await self._execute(ops.RequestTunnel(node_id=node.id, order=order))
            try:
                async with asyncio.timeout(CALLED_S):
                    await tunnel.called.wait()
            except TimeoutError:
                raise errors.Unavailable(f"node {name} did not connect back: it cannot reach {self._addr}") from None
            yield tunnel

    @contextmanager
    def _register_tunnel(self, node_id: str) -> Iterator[tuple[str, Tunnel]]:
        tunnel_id, tunnel = secrets.token_hex(16), Tunnel(node_id)
        self._tunnels[tunnel_id] = tunnel
        try:
            yield tunnel_id, tunnel
        finally:
            del self._tunnels[tunnel_id]
            tunnel.close()

    async def _relay(self, request: RelayRequest, peer: Peer) -> AsyncIterator[RelayResponse]:
        """Join two tunnels. The nodes run TLS inside, so this manager cannot read what they exchange."""
        node = self._view().get(Node, request.node_id)
        if node is None:
            raise errors.NotFound(f"node {request.node_id} is not in the swarm")
        async with self._to_node(node, "") as far:
            with self._register_tunnel(peer.node_id) as (tunnel_id, near):
                yield RelayResponse(tunnel_id=tunnel_id)
                async with run_alongside(_copy_stream(near, far)) as up, run_alongside(_copy_stream(far, near)) as down:
                    await asyncio.wait((up, down), return_when=asyncio.FIRST_COMPLETED)

    async def _handle_send(self, message: TunnelSend, peer: Peer) -> TunnelSent:
        await self._get_tunnel(message.id, peer).feed_from_node(message.data)
        return TunnelSent()

    async def _handle_receive(self, message: TunnelReceive, peer: Peer) -> TunnelReceived:
        return await self._get_tunnel(message.id, peer).next_for_node()

    def _get_tunnel(self, tunnel_id: str, peer: Peer) -> Tunnel:
        tunnel = self._tunnels.get(tunnel_id)
        if tunnel is None or tunnel.node_id != peer.node_id:
            raise errors.NotFound("the tunnel is closed")
        return tunnel
