"""A node's side of tunnels: the node calls the named manager, and joins the manager's stream with the engine's API."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable
from contextlib import closing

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


class TunnelClient:
    """All tunnels to this node."""

    def __init__(self, connect: Callable[[str], grpc.aio.Channel], reach: Reach, peers: AcceptPeer | None) -> None:
        self._peers = peers
        self._connect = connect
        self._reach = reach
        self._owner = TaskOwner("visits")
        self._known: set[str] = set()

    def apply_orders(self, orders: Iterable[TunnelRequest]) -> None:
        """`orders` are all requests still known to the leader: new ones begin."""
        wanted = {order.id: order for order in orders}
        for order_id in wanted.keys() - self._known:
            self._owner.spawn(self._serve_tunnel_order(wanted[order_id]), name="visit")
        self._known = set(wanted)

    async def close(self) -> None:
        await self._owner.close()

    async def _serve_tunnel_order(self, order: TunnelRequest) -> None:
        to_peers = self._peers if not order.container_id else None
        reader, writer = await (to_peers() if to_peers is not None else self._reach(order.container_id))
        channel = self._connect(order.addr)
        try:
            await forward(order.id, channel, reader, writer)
        finally:
            await channel.close()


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
