"""Begins the runs of services with a cron schedule. The decision and the new run are a single transaction, so no run
begins twice, whoever leads."""

import asyncio
import logging
from typing import Final

from api.types.labels import SCHEDULE
from api.types.objects import Service
from base.clock import NS
from manager.cron import runs
from manager.cron import schedule as cron
from manager.store.store import Batch, Store
from manager.store.transitions import Component

log = logging.getLogger(__name__)
LOOK_EVERY_S: Final = 0.5
"""Not more often: tasks of a busy swarm change all the time."""
SLEEP_MAX_S: Final = 30.0
"""The clock may jump forward during a sleep."""


class CronLoop:
    """Leader only."""

    def __init__(self, store: Store) -> None:
        self._store = store

    async def run(self) -> None:
        """Runs until cancelled."""
        async with self._store.watch(("services", "tasks")) as watch:
            while True:
                wake_at = await self._store.update(Component.ORCHESTRATOR, start_due_runs)
                sleep_s = None if wake_at is None else max(wake_at - self._store.clock.now_ns(), 0) / NS
                await watch.next(sleep_s and min(sleep_s, SLEEP_MAX_S))
                await asyncio.sleep(LOOK_EVERY_S)


def start_due_runs(batch: Batch) -> int | None:
    """Begin all runs that are due. Returns the time of the next run, ns; None: there is none."""
    wake_at: int | None = None
    services = [
        service
        for service in batch.view.all(Service)
        if service.spec.labels and cron.is_labelled(service.spec.labels) and not service.stopped_at
    ]
    program = cron.cronjob_service(batch.view.all(Service)) if services else None
    for service in services:
        if batch.full:
            return batch.now
        with batch.isolate_errors(service.id):
            if (table := cron.schedule_or_none(service.spec.labels)) is not None:
                _advance_schedule(
                    batch, service, table, delegated=program is not None and SCHEDULE not in service.spec.labels
                )
                following = table.wake_at(batch.now)
                wake_at = following if wake_at is None else min(wake_at, following)
    return wake_at


def _advance_schedule(batch: Batch, stored: Service, table: cron.CronSchedule, *, delegated: bool) -> None:
    service = stored
    if stored.schedule is None:  # the labels were invalid when they were stored: a time zone may have been missing
        service = runs.with_state(stored, batch.view.tasks_of_service(stored.id), handled_until=stored.meta.updated_at)
    service = runs.advance_schedule(batch.view, service, table, batch.now, delegated=delegated)
    if service.spec != stored.spec:
        log.info("starting a scheduled run service=%s", service.spec.name)
        batch.put(service)
    elif service != stored:
        batch.put_state(service)
