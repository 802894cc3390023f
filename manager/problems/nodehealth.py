"""Node health that is not in the Raft log: unreachable managers, and the resource usage of hosts.

Each manager asks the leader, which may be itself.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

from api.errors import ShoalError
from api.types.objects import Node
from manager import operations as ops
from manager.store.store import Store
from manager.store.view import View

LOOK_S = 1.0

Silent = frozenset[str]
"""Ids of nodes whose managers are silent to the leader."""


class NodeHealth:
    """Lives as long as its manager."""

    def __init__(self, store: Store, execute: Callable[[ops.Operation], Awaitable[Any]]) -> None:
        """`execute`: runs an operation on the leader."""
        self._store = store
        self._execute = execute
        self.silent: Silent = frozenset()
        """Silent in two looks in a row: a new leader has heard nobody yet."""
        self._changed = asyncio.Event()

    async def run(self, all_active: Callable[[], bool]) -> None:
        """Look after the managers until cancelled. Without a leader, the last result stays.

        `all_active`: whether the leader is known to hear every manager, so that it need not be asked.
        """
        before: Silent = frozenset()
        while True:
            await asyncio.sleep(LOOK_S)
            if not before and all_active():
                continue
            try:
                members: ops.Members = await self._execute(ops.GetMembers())
            except ShoalError:
                continue
            now = find_silent_managers(self._store.view(), members)
            if now & before != self.silent:
                self.silent = now & before
                self._changed.set()
                self._changed = asyncio.Event()
            before = now

    async def watch(self) -> AsyncIterator[Silent]:
        """The present set, then each change."""
        while True:
            changed = self._changed
            yield self.silent
            await changed.wait()

    async def usages(self) -> ops.Usages:
        """The resource usage of all reporting nodes. Empty without a leader."""
        try:
            usages: ops.Usages = await self._execute(ops.GetUsage())
        except ShoalError:
            return {}
        return usages

    async def problem_times(self) -> dict[str, int]:
        """The leader's start times of problems. Empty like `usages`."""
        try:
            times: dict[str, int] = await self._execute(ops.GetProblemTimes())
        except ShoalError:
            return {}
        return times


def find_silent_managers(view: View, members: ops.Members) -> Silent:
    """Members without a vote are on their way, and don't count. Pure."""
    lost = {raft_id for raft_id, member in members.items() if member.votes and not member.reachable}
    return frozenset(
        node.id
        for node in view.all(Node)
        if node.manager_status is not None and str(node.manager_status.raft_id) in lost
    )
