"""Logs of services and tasks on any manager: from the leader, and after its loss from the next leader.

The last sent cursor of each task is known, so the next leader goes on from there.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing

import grpc
from msgspec.structs import replace

from api import errors
from api.rpc.client import call_stream
from api.rpc.swarm_methods import LOGS_SUBSCRIBE
from api.types.logs import LogsMessage, LogsWanted, advance
from manager.forward import NO_LEADER, POLL_S, LeaderWait, Raft
from manager.store.store import Store

Messages = AsyncGenerator[LogsMessage]


class ServiceLogs:
    """Satisfies `manager.controlapi.control.Logs`."""

    def __init__(
        self,
        store: Store,
        raft: Raft,
        channels: Callable[[str], grpc.aio.Channel],
        here: Callable[[LogsWanted], Messages],
    ) -> None:
        """`here`: this manager's own responses as leader."""
        self._store = store
        self._raft = raft
        self._channels = channels
        self._here = here

    async def read(self, wanted: LogsWanted) -> Messages:
        """The first message is empty: the leader has asked the nodes. Ends after all lines; closing the generator ends
        the reading everywhere.

        Raises: Unavailable without a leader.
        """
        wanted = replace(wanted, begun_ns=self._store.clock.now_ns())
        seen, begun = dict(wanted.seen), False
        wait: LeaderWait | None = None
        while True:
            try:
                async with aclosing(self._from_leader(replace(wanted, seen=seen))) as messages:
                    async for message in messages:
                        advance(seen, message.pieces)
                        if message.pieces or message.incomplete or not begun:
                            yield message
                        begun, wait = True, None
                return
            except errors.Unavailable, errors.Cancelled:
                wait = wait or LeaderWait(self._raft)
                wait.check()
            await asyncio.sleep(POLL_S)

    async def _from_leader(self, wanted: LogsWanted) -> Messages:
        status = self._raft.status()
        if status.is_leader:
            async with aclosing(self._here(wanted)) as messages:
                async for message in messages:
                    yield message
            return
        if not status.leader_addr or status.leader_id == status.raft_id:
            raise errors.Unavailable(NO_LEADER)
        channel = self._channels(status.leader_addr)
        try:
            async with aclosing(call_stream(channel, LOGS_SUBSCRIBE, wanted)) as messages:
                async for message in messages:
                    yield message
        finally:
            await channel.close()
