"""A node's side of tunnels: the node calls the named manager, and joins the manager's stream with the engine's API."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable
from contextlib import AsyncExitStack, closing, suppress

import grpc

from api.errors import ShoalError
from api.rpc.client import Exchange
from api.rpc.swarm_methods import TUNNEL_RECEIVE, TUNNEL_SEND
from api.types.tunnel import BYTES_MAX, TunnelReceive, TunnelReceived, TunnelRequest, TunnelSend, TunnelSent
from base.supervise import TaskOwner

log = logging.getLogger(__name__)

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Reach = Callable[[str], Awaitable[Streams]]
"""A new connection to the API of a single container of this node, by its id."""
AcceptPeer = Callable[[], Awaitable[Streams]]
"""A new connection to this node's peer channel."""
SHARE_S = 2.0
"""Tunnels that begin within this time share a connection. A deployment opens one for each service, and a TLS handshake
costs more than such a tunnel's request. Short, so that a new certificate or address counts soon."""


class TunnelClient:
    """All tunnels to this node."""

    def __init__(self, connect: Callable[[str], grpc.aio.Channel], reach: Reach, peers: AcceptPeer | None) -> None:
        self._peers = peers
        self._connect = connect
        self._reach = reach
        self._owner = TaskOwner("visits")
        self._known: set[str] = set()
        self._waiting: dict[str, asyncio.Queue[TunnelRequest]] = {}
        """By a manager's address: the orders for the connection that still takes new tunnels."""

    def apply_orders(self, orders: Iterable[TunnelRequest]) -> None:
        """`orders` are all requests still known to the leader: new ones begin."""
        wanted = {order.id: order for order in orders}
        for order_id in wanted.keys() - self._known:
            order = wanted[order_id]
            if order.addr not in self._waiting:
                self._waiting[order.addr] = asyncio.Queue()
                self._owner.spawn(self._serve_manager(order.addr), name="connection")
            self._waiting[order.addr].put_nowait(order)
        self._known = set(wanted)

    async def close(self) -> None:
        await self._owner.close()

    async def _serve_manager(self, addr: str) -> None:
        """Lasts until the last tunnel on its connection has ended."""
        async with AsyncExitStack() as stack:
            try:
                channel = self._connect(addr)
                stack.push_async_callback(channel.close)
                tunnels, orders = TaskOwner("visits"), self._waiting[addr]
                stack.push_async_callback(tunnels.close)
                with suppress(TimeoutError):
                    async with asyncio.timeout(SHARE_S):
                        while True:
                            tunnels.spawn(self._serve_tunnel_order(await orders.get(), channel), name="visit")
                while not orders.empty():
                    tunnels.spawn(self._serve_tunnel_order(orders.get_nowait(), channel), name="visit")
            finally:
                del self._waiting[addr]
            await tunnels.drain()

    async def _serve_tunnel_order(self, order: TunnelRequest, channel: grpc.aio.Channel) -> None:
        to_peers = self._peers if not order.container_id else None
        reader, writer = await (to_peers() if to_peers is not None else self._reach(order.container_id))
        await forward(order.id, channel, reader, writer)


async def forward(
    tunnel_id: str, channel: grpc.aio.Channel, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Copy between a connection and a manager's tunnel until the tunnel closes. Closes the connection."""
    try:
        with closing(Exchange(channel, TUNNEL_SEND)) as giving, closing(Exchange(channel, TUNNEL_RECEIVE)) as taking:
            async with asyncio.TaskGroup() as group:
                up = group.create_task(_give_all(tunnel_id, reader, giving))
                await _take_all(tunnel_id, writer, taking)
                up.cancel()
    except* (ShoalError, OSError) as errors:
        log.debug("tunnel closed reason=%s", errors.exceptions[0])
    finally:
        writer.close()


async def _give_all(tunnel_id: str, reader: asyncio.StreamReader, giving: Exchange[TunnelSend, TunnelSent]) -> None:
    data = b"-"
    while data:
        data = await reader.read(BYTES_MAX)
        await giving.call(TunnelSend(id=tunnel_id, data=data), timeout=None)


async def _take_all(
    tunnel_id: str, writer: asyncio.StreamWriter, taking: Exchange[TunnelReceive, TunnelReceived]
) -> None:
    """Until the client is gone."""
    while not (taken := await taking.call(TunnelReceive(id=tunnel_id), timeout=None)).closed:
        if writer.is_closing():
            return
        if taken.data:
            writer.write(taken.data)
            await writer.drain()
        else:
            writer.write_eof()
