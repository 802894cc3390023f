"""The way to the leader: the leader runs operations itself, and other managers send them on.

A call without a known leader waits for one, up to `LEADER_WAIT_S`: elections are short. While a leader is known, it
waits longer, because a slow response is better than none. An operation is sent again only if it certainly had no
effect.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Protocol

import grpc
import msgspec

from api import errors
from api.rpc.client import Exchanges
from api.rpc.codes import HandingOver, NotLeader
from api.rpc.server import Peer
from api.rpc.swarm_methods import CONTROL_CALL
from api.types.dispatch import ForwardRequest, ForwardResponse
from base import decoding
from base.supervise import TaskOwner, run_alongside
from manager import operations as ops

NO_LEADER = (
    "rpc error: code = Unknown desc = The swarm does not have a leader. It's possible that too few managers are "
    "online. Make sure more than half of the managers are online."
)
LEADER_WAIT_S = 10.0
FORWARD_TIMEOUT_S = 60.0
"""Longer than the leader's own limit: a joining Raft member has to catch up."""
ANYWHERE_TIMEOUT_S = 10.0
"""Connecting has a limit of its own within this time."""
POLL_S = 0.1
READ_POLL_S = 1.0
_UNSCOPED = (ops.GetMembers, ops.GetUsage, ops.GetProblemTimes, ops.RequestTunnel, ops.CreateVersionKey)
"""Reads need them, and they store nothing that a client has sent."""
Scoper = Callable[[ops.Operation], Awaitable[ops.Scoped]]
_scoper: ContextVar[Scoper | None] = ContextVar("scoper", default=None)


@contextmanager
def use_scoper(scoper: Scoper) -> Iterator[None]:
    """The operations of this block, and of tasks that it starts, are those of a stack's certificate. No handler has to
    pass that on, so none can forget it."""
    token = _scoper.set(scoper)
    try:
        yield
    finally:
        _scoper.reset(token)


async def execute_in_scope(execute: ops.Execute, operation: ops.Operation) -> Any:
    scoper = _scoper.get()
    if scoper is None or isinstance(operation, _UNSCOPED):
        return await execute(operation)
    return decoding.from_msgpack(await execute(await scoper(operation)), ops.OPERATIONS[type(operation)])


class LeaderView(Protocol):
    """The leader, in the words of `raft.node.Status`."""

    @property
    def is_leader(self) -> bool: ...

    @property
    def leader_id(self) -> int: ...

    @property
    def leader_addr(self) -> str: ...

    @property
    def raft_id(self) -> int: ...


class Raft(Protocol):
    def status(self) -> LeaderView: ...

    async def read_barrier(self, timeout: float | None = 10.0) -> int: ...

    def needs_read_barrier(self) -> bool: ...

    def disk_stall_s(self) -> float: ...


class LeaderWait:
    """The time limits of one wait for the leader, from now."""

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self._began = self._leader_known_at = asyncio.get_running_loop().time()

    def check(self) -> None:
        """Raises Unavailable with the cause, once waiting is of no use."""
        now, status = asyncio.get_running_loop().time(), self._raft.status()
        # A starved follower gives its leader up for moments, so one look does not show that there is none.
        if status.leader_id:
            self._leader_known_at = now
        if now - self._began >= LEADER_WAIT_S and (stall_s := self._raft.disk_stall_s()):
            raise errors.Unavailable(
                f"this manager cannot serve the swarm's state: a write of its Raft log has been waiting for the disk "
                f"for {stall_s:.0f} s. Check the disk that holds its data root, or ask another manager"
            )
        if now - self._leader_known_at >= LEADER_WAIT_S:
            raise errors.Unavailable(NO_LEADER)
        if now - self._began >= FORWARD_TIMEOUT_S and status.leader_id:
            raise errors.Unavailable(
                f"the swarm has a leader, but it has not served this request within {FORWARD_TIMEOUT_S:.0f} s. "
                "Check the managers' CPU, disks and network"
            )


class LeaderLink:
    """Satisfies `manager.controlapi.control.Leader`; its `serve` answers other managers."""

    def __init__(
        self,
        raft: Raft,
        channels: Callable[[str], grpc.aio.Channel],
        heard: Callable[[ops.MoveMember], None] = lambda operation: None,
        admit: Callable[[ops.Operation], Awaitable[None]] = lambda operation: asyncio.sleep(0),
    ) -> None:
        """
        Args:
            heard: gets moves reported by the moved member itself, while nobody here can write them down.
            admit: raises for an operation that must be neither run nor forwarded.
        """
        self._admit = admit
        self._raft = raft
        self._channels = channels
        self._heard = heard
        self._handlers: ops.Handlers = {}
        self._way: tuple[str, Exchanges[ForwardRequest, ForwardResponse]] | None = None
        self._closing = TaskOwner("leader-link")

    def set_handlers(self, handlers: ops.Handlers) -> None:
        """Set the handlers for operations here."""
        missing = set(ops.OPERATIONS) - set(handlers)
        assert not missing, f"no handler for {missing}"
        self._handlers = handlers

    async def read_barrier(self) -> None:
        """Raises Unavailable when no leader with a majority answers, or this manager's disk hangs."""
        if not self._raft.needs_read_barrier():
            return
        wait = LeaderWait(self._raft)
        async with run_alongside(self._raft.read_barrier(None)) as read:
            while not (await asyncio.wait([read], timeout=READ_POLL_S))[0]:
                wait.check()
            read.result()

    async def execute(self, operation: ops.Operation) -> Any:
        """Run on the leader.

        Raises:
            Unavailable: no leader was found in time, or the leader was lost on the way and the outcome is unknown.
            ShoalError: the operation's own error, of the same kind on every manager.
        """
        return await execute_in_scope(self._execute_on_leader, operation)

    async def _execute_on_leader(self, operation: ops.Operation) -> Any:
        wait = LeaderWait(self._raft)
        while True:
            try:
                status = self._raft.status()
                if status.is_leader:
                    await self._admit(operation)
                    return await self._handlers[type(operation)](operation)
                if status.leader_addr and status.leader_id != status.raft_id:
                    await self._admit(operation)
                    return await self._forward(status.leader_addr, operation)
            except NotLeader, HandingOver:
                pass  # nothing was done, so the operation is safe to repeat
            wait.check()
            await asyncio.sleep(POLL_S)

    async def execute_anywhere(self, operation: ops.Operation, addrs: Sequence[str]) -> bool:
        """Run on the leader, here or at any of `addrs`; returns whether a leader was found."""
        if self._raft.status().is_leader:
            try:
                await self._handlers[type(operation)](operation)
                return True
            except errors.ShoalError:
                return False
        request = _encode_request(operation)
        for addr in addrs:
            way = Exchanges(self._channels(addr), CONTROL_CALL)
            try:
                await way.call(request, timeout=ANYWHERE_TIMEOUT_S)
                return True
            except errors.ShoalError:
                continue
            finally:
                await way.close()
        return False

    async def serve(self, request: ForwardRequest, peer: Peer) -> ForwardResponse:
        """The handler of CONTROL_CALL: only for operations possible on this manager; a call is forwarded once at
        most."""
        kind = ops.BY_NAME.get(request.method)
        if kind is None:
            raise errors.NotSupported(f"this manager does not know the operation {request.method}")
        operation = decoding.from_msgpack(request.arguments, kind)
        status = self._raft.status()
        if not status.is_leader:
            if isinstance(operation, ops.MoveMember) and operation.node_id == peer.node_id:
                self._heard(operation)
            raise NotLeader(status.leader_addr)
        await self._admit(operation)
        return ForwardResponse(result=msgspec.msgpack.encode(await self._handlers[kind](operation)))

    def on_certificate_renewed(self) -> None:
        """This node has another certificate. Connections with the old certificate get no new calls, for it will expire.
        Their present calls come to their end."""
        self._retire_connection()

    async def close(self) -> None:
        way, self._way = self._way, None
        if way is not None:
            await way[1].close()
        await self._closing.close()

    async def _forward(self, addr: str, operation: ops.Operation) -> Any:
        request = _encode_request(operation)
        response = await self._exchanges_with(addr).call(request, timeout=FORWARD_TIMEOUT_S)
        return decoding.from_msgpack(response.result, ops.OPERATIONS[type(operation)])

    def _exchanges_with(self, addr: str) -> Exchanges[ForwardRequest, ForwardResponse]:
        if self._way is None or self._way[0] != addr:
            self._retire_connection()
            self._way = addr, Exchanges(self._channels(addr), CONTROL_CALL)
        return self._way[1]

    def _retire_connection(self) -> None:
        old, self._way = self._way, None
        if old is not None:
            self._closing.spawn(old[1].close(FORWARD_TIMEOUT_S), name="close")


def _encode_request(operation: ops.Operation) -> ForwardRequest:
    return ForwardRequest(method=ops.WIRE_NAMES[type(operation)], arguments=msgspec.msgpack.encode(operation))
