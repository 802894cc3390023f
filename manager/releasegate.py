"""Keeps a manager from changing the swarm after an upgrade has skipped a release, until no outdated node is ready.

Services change only through operations and the leader's loops, and both pass here. So their code may assume that every
ready node has `OLDEST_LEVEL`. Tasks keep running meanwhile, and the store gets no table that an old manager lacks.
"""

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final

from api.errors import Unavailable
from api.types.objects import Node
from base.supervise import Work
from manager import operations as ops
from manager.leadership import Loops
from manager.spec.releases import describe_refusal, find_blocking_nodes
from manager.store.store import Store

REPORT_S = 10.0
"""A node that was upgraded while it was stopped looks outdated until it reports. An operation waits so long for it."""
UNGATED_LOOPS: Final = frozenset({"dispatcher", "membership", "alerts", "alert-heartbeats"})
"""They renew leases, record which nodes are upgraded or down, and tell the user."""
UNGATED_OPERATIONS: Final = (
    *(ops.GetMembers, ops.GetUsage, ops.GetProblemTimes, ops.RequestTunnel),
    *(ops.RegisterNode, ops.UpdateNode, ops.RemoveNode, ops.JoinMember, ops.LeaveMember, ops.MoveMember),
)
"""Reads, and those that renew a node's certificate, keep the quorum, or take an outdated node out."""


async def admit(store: Store, operation: ops.Operation) -> None:
    """Raises Unavailable. Clients would take NotSupported for a missing feature, and go on without it."""
    if isinstance(operation, UNGATED_OPERATIONS) or not find_blocking_nodes(store.view().all(Node)):
        return
    with suppress(TimeoutError):
        async with asyncio.timeout(REPORT_S):
            await _wait_until_open(store)
    if blockers := find_blocking_nodes(store.view().all(Node)):
        raise Unavailable(f"the swarm accepts no changes: {describe_refusal(blockers)}")


def gate_loops(store: Store, loops: Loops) -> Loops:
    return {name: run if name in UNGATED_LOOPS else partial(_run_when_open, store, run) for name, run in loops.items()}


async def _run_when_open(store: Store, run: Work[None]) -> None:
    """The gate does not close again under this leader, because of `check_arrival`."""
    await _wait_until_open(store)
    await run()


async def _wait_until_open(store: Store) -> None:
    async with store.watch(("nodes",)) as watch:
        while find_blocking_nodes(store.view().all(Node)):
            await watch.next()
