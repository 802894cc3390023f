"""Runs the migrations: when a leader has loaded the store, and when a site is restored.

They change nothing the second time. A leader runs them as transactions, so all managers get the same result, and before
it starts a loop or serves an operation.
"""

from msgspec.structs import replace

from api.types.objects import Node, Service
from manager.cron import runs
from manager.data import homes
from manager.migrations import canaries
from manager.migrations.datarecords import Migration
from manager.spec.releases import find_blocking_nodes
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.store.view import View


class Migrator:
    """Every migration of a service. A new one goes here, so that it also runs for a backup."""

    def __init__(self, view: View, now: int) -> None:
        self._view, self._now = view, now
        self._nodes = view.all(Node)
        # The nodes' records still name the release that ran last.
        self._is_from_earlier_release = bool(find_blocking_nodes(self._nodes))
        self._data = Migration(view)

    def migrate_service(self, stored: Service) -> Service:
        tasks = self._view.tasks_of_service(stored.id)
        service = canaries.migrate_service(stored, tasks)
        # Release 0.1.0 stored no runs, and counted the service's last change as its last run.
        service = runs.with_state(service, tasks, handled_until=stored.meta.updated_at)
        # It stored no slots either, and releases up to 0.3.1 stored them for fewer services.
        if self._is_from_earlier_release:
            service = homes.record_homes(service, tasks, self._now, self._nodes, is_migration=True)
        return replace(service, data=self._data.record(service))


async def migrate(store: Store) -> None:
    left = [service.id for service in store.view().all(Service)]

    def change(batch: Batch) -> None:
        migrator = Migrator(batch.view, batch.now)
        while left and not batch.full:
            if (stored := batch.view.get(Service, left.pop())) is None:
                continue
            with batch.isolate_errors(stored.id):
                if (service := migrator.migrate_service(stored)) != stored:
                    batch.put_state(service)

    while left:
        await store.update(Component.MANAGER, change)
