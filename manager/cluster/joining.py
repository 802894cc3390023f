"""How a manager joins and leaves Raft, and reports a new address: its own requests, and the handlers for others'."""

import asyncio
from collections.abc import Callable, Sequence

import grpc

from api import errors
from api.rpc.client import call
from api.rpc.server import Peer, host_of
from api.rpc.swarm_methods import RAFT_JOIN
from api.types.dispatch import RaftJoinRequest, RaftJoinResponse, RaftLeaveRequest, RaftLeaveResponse
from api.types.levels import LEVEL
from api.types.objects import Node
from base.hostport import join_host_port, split
from manager import operations as ops
from manager.forward import LeaderLink
from manager.store.store import Store
from raft.node import RaftNode
from raft.transport.grpc import GrpcTransport

JOIN_TIMEOUT_S, JOIN_PAUSE_S = 30.0, 0.5
ADDRESS_RETRY_S, ADDRESS_POLL_S = 1.0, 10.0


async def ask_to_join(own_addr: str, join_addrs: Sequence[str], channel: Callable[[str], grpc.aio.Channel]) -> int:
    """Ask the known managers for membership; the response is this member's Raft id.

    Unreachable managers, and managers without a leader, are asked again for a while. After a lost answer, the next
    question takes the lost Raft id back.
    """
    deadline = asyncio.get_running_loop().time() + JOIN_TIMEOUT_S
    last: errors.ShoalError = errors.Unavailable("cannot join: no manager address is known")
    while join_addrs:
        for addr in join_addrs:
            connection = channel(addr)
            try:
                request = RaftJoinRequest(addr=own_addr, level=LEVEL)
                return (await call(connection, RAFT_JOIN, request, timeout=JOIN_TIMEOUT_S)).raft_id
            except errors.ShoalError as error:
                last = error
            finally:
                await connection.close()
        if not isinstance(last, errors.Unavailable) or asyncio.get_running_loop().time() >= deadline:
            break
        await asyncio.sleep(JOIN_PAUSE_S)
    raise last


async def serve_join(link: LeaderLink, request: RaftJoinRequest, peer: Peer) -> RaftJoinResponse:
    host, port = split(request.addr)
    if not port.isdecimal():
        raise errors.InvalidArgument(f"{request.addr!r} is not host:port")
    addr = request.addr if host not in ("", "0.0.0.0", "::") else join_host_port(host_of(peer.address), port)
    joiner = ops.JoinMember(node_id=peer.node_id, addr=addr, level=request.level)
    response: RaftJoinResponse = await link.execute(joiner)
    return response


async def serve_leave(link: LeaderLink, request: RaftLeaveRequest, peer: Peer) -> RaftLeaveResponse:
    if request.node_id != peer.node_id:
        raise errors.Forbidden("a manager can only remove itself")
    await link.execute(ops.LeaveMember(node_id=peer.node_id))
    return RaftLeaveResponse()


async def report_address(
    store: Store, raft: RaftNode, link: LeaderLink, node_id: str, addr: str, join_addrs: Sequence[str]
) -> None:
    """Whenever the log has another address for this member: report our address to the leader.

    Nobody reaches a moved member: it may know neither the leader nor the commit index. So it asks all members known
    to Raft, and compares with Raft's membership as well as with the store.
    """
    operation = ops.MoveMember(node_id=node_id, addr=addr)
    async with store.watch(("nodes",)) as watch:
        while True:
            members = raft.status().members
            own = members.pop(raft.raft_id, None)
            node = store.view().get(Node, node_id)
            status = node.manager_status if node is not None else None
            stale = status is not None and status.raft_id == raft.raft_id and status.addr != addr
            if stale or (own is not None and own.addr != addr):
                others = [member.addr for member in members.values()]
                await link.execute_anywhere(operation, [*others, *join_addrs])
                await watch.next(ADDRESS_RETRY_S)
            else:
                await watch.next(ADDRESS_POLL_S)  # Raft's membership has no watch


def learn_address(store: Store, transport: GrpcTransport, operation: ops.MoveMember) -> None:
    """A moved member may be the reason for a missing leader: nobody reaches it, and it may not know yet that its
    vote is needed. Answer it at its new address from now on."""
    node = store.view().get(Node, operation.node_id)
    if node is not None and node.manager_status is not None and node.manager_status.raft_id:
        transport.learn_address(node.manager_status.raft_id, operation.addr)
