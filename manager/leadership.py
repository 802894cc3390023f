"""The loops of the leading manager.

Each loop is supervised, and restarts alone. Losing leadership cancels all loops, and waits for their end before
anything of the next term begins.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from functools import partial

from api.errors import OutOfSequence, Unavailable
from base.supervise import OnFailure, TaskOwner, Work, cancel_and_wait, supervised
from raft.node import LeadershipChange, RaftNode

log = logging.getLogger(__name__)

Loops = Mapping[str, Work[None]]


class Leadership:
    """Starts and ends the leader's loops."""

    def __init__(self, raft: RaftNode, prepare: Work[None], loops: Loops) -> None:
        """
        Args:
            prepare: a new leader's work before its loops.
            loops: each is called at the start of a term, and again after a failure.
        """
        self._raft = raft
        self._prepare = prepare
        self._loops = loops

    async def run(self) -> None:
        """Follow the leadership until cancelled."""
        owner = TaskOwner("leader")
        term: asyncio.Task[None] | None = None
        try:
            async for change in self._raft.watch_leadership():
                if term is not None:
                    await cancel_and_wait(term)
                    term = None
                if change.is_leader:
                    term = owner.supervise(partial(self._lead, change), name="term", on_failure=OnFailure.RESTART)
        finally:
            await owner.close()

    async def _lead(self, change: LeadershipChange) -> None:
        log.info("this manager is the leader term=%d", change.term)
        await _supervised("prepare", self._prepare)
        async with asyncio.TaskGroup() as group:
            for name, run in self._loops.items():
                group.create_task(_supervised(name, run))


async def _supervised(name: str, run: Work[None]) -> None:
    # Raft refuses proposals during a handover and under back-pressure, and fails them at the end of a term.
    await supervised(run, name=f"leader/{name}", on_failure=OnFailure.RESTART, expected=(Unavailable, OutOfSequence))
