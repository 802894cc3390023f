"""Suspends a manager's loops that act outside the swarm while it is a rehearsal, or another has replaced it."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from base.supervise import Work, run_alongside
from manager.leadership import Loops
from manager.store.store import Store
from manager.store.tables import SITE_BACKUP, SITE_RESTORE
from manager.store.view import View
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
        "reservations",
        "root",
        "scheduler",
        "volumes",  # `backups.stored_repository` gives it only read-only repositories
        "wireguard",
    }
)
"""A new loop is suspended until it is listed here."""
ONLY_IN_THE_SITE: Final = frozenset({"cron", "alert-heartbeats"})
"""A swarm that was replaced keeps its other loops: it may still have visitors, and has to send its alert."""
FIRST_READ_S: Final = 20.0
"""A repository that is down delays those loops no longer. It is less than the time after which a run is missed."""


def gate_loops(store: Store, loops: Loops, repository_read: asyncio.Event) -> Loops:
    """`repository_read`: set once this manager has tried to read from the repository which swarm is the site."""
    gated = dict(loops)
    for name, run in loops.items():
        if name in ONLY_IN_THE_SITE:
            gated[name] = partial(_run_unless_replaced, store, run, repository_read)
        elif name not in RUN_IN_A_REHEARSAL:
            gated[name] = partial(_run_only_while, store, lambda view: not view.is_rehearsal, run)
    return gated


async def _run_unless_replaced(store: Store, run: Work[None], repository_read: asyncio.Event) -> None:
    """Hosts that return from an outage would start the runs that are due before they know that they were replaced."""
    if store.view().site_backup() is not None:
        with suppress(TimeoutError):
            await asyncio.wait_for(repository_read.wait(), FIRST_READ_S)
    await _run_only_while(store, lambda view: view.is_site, run)


async def _run_only_while(store: Store, is_allowed: Callable[[View], bool], run: Work[None]) -> None:
    """A restore stores its record before any service or receiver, so the loop ends before it could see them."""

    async def until(watch: Watch, *, allowed: bool) -> None:
        while is_allowed(store.view()) != allowed:
            await watch.next()

    async with store.watch((SITE_RESTORE.name, SITE_BACKUP.name)) as watch:
        while True:
            await until(watch, allowed=True)
            async with run_alongside(run()) as running, run_alongside(until(watch, allowed=False)) as suspended:
                await asyncio.wait((running, suspended), return_when=asyncio.FIRST_COMPLETED)
                if running.done():
                    return running.result()
