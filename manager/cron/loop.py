"""Begins the runs of services with a cron schedule. The decision and the new run are a single transaction, so no run
begins twice, whoever leads."""

from __future__ import annotations

import asyncio
import logging
from typing import Final

import msgspec

from api.types.objects import Service
from base.clock import NS
from manager.cron import schedule as cron
from manager.cron.jobiteration import next_iteration
from manager.store.store import Batch, Store
from manager.store.transitions import Component

log = logging.getLogger(__name__)
LOOK_EVERY_S: Final = 0.5
"""Not more often: tasks of a busy swarm change all the time."""


class CronLoop:
    """Leader only."""

    def __init__(self, store: Store) -> None:
        self._store = store

    async def run(self) -> None:
        """Runs until cancelled."""
        async with self._store.watch(("services", "tasks")) as watch:
            while True:
                wake_at = await self._store.update(Component.ORCHESTRATOR, step)
                sleep_s = None if wake_at is None else max(wake_at - self._store.clock.now_ns(), 0) / NS
                await watch.next(sleep_s)
                await asyncio.sleep(LOOK_EVERY_S)


def step(batch: Batch) -> int | None:
    """Begin all runs that are due. Returns the time of the next run, ns; None: there is none."""
    wake_at: int | None = None
    for service in batch.view.all(Service):
        table = cron.of_labels(service.spec.labels)
        if table is None:
            continue
        if cron.is_due(table, service, batch.view.tasks_of_service(service.id), batch.now):
            log.info("a run begins by the clock service=%s", service.spec.name)
            spec = cron.run(table, service.spec)
            job = next_iteration(batch.view, spec, service, batch.now)
            batch.put(msgspec.structs.replace(service, spec=spec, update_status=None, job=job))
        following = table.wake_at(batch.now)
        wake_at = following if wake_at is None else min(wake_at, following)
    return wake_at
