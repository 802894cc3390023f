"""Keeps a manager's loops from running while the swarm is a rehearsal, unless they are known to stay within it."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

from base.supervise import Work, alongside
from manager.leadership import Loops
from manager.store.store import Store
from manager.store.tables import SITE_RESTORE
from manager.store.watch import Watch

RUN_IN_A_REHEARSAL: Final = frozenset(
    {
        "address",
        "allocator",
        "autoscaler",
        "certificates",  # `renewal.source_of` gives it no ACME directory
        "clock",
        "cluster",
        "config-rollout",
        "dispatcher",
        "leadership",
        "membership",
        "node-health",
        "orchestrator",
        "overview",
        "problems",
        "ready",
        "reaper",
        "rebalancer",
        "root",
        "scheduler",
        "volumes",  # `backups.stored_repository` gives it only read-only repositories
        "wireguard",
    }
)
"""A new loop is suspended until it is listed here."""


def guarded(store: Store, loops: Loops) -> Loops:
    return {
        name: run if name in RUN_IN_A_REHEARSAL else partial(_outside_rehearsals, store, run)
        for name, run in loops.items()
    }


async def _outside_rehearsals(store: Store, run: Work[None]) -> None:
    """A restore stores its record before any service or receiver, so the loop ends before it could see them."""
    async with store.watch((SITE_RESTORE.name,)) as watch:
        while True:
            await _until(store, watch, rehearsal=False)
            async with alongside(run()) as running, alongside(_until(store, watch, rehearsal=True)) as suspended:
                await asyncio.wait((running, suspended), return_when=asyncio.FIRST_COMPLETED)
                if running.done():
                    return running.result()


async def _until(store: Store, watch: Watch, *, rehearsal: bool) -> None:
    while store.view().is_rehearsal != rehearsal:
        await watch.next()
