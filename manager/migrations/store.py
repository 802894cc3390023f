"""Runs the migrations when a leader has loaded the store, before its loops start.

They are transactions, so all managers get the same result, and they change nothing the second time. An operation cannot
come before them: `manager.releasegate` holds it until the nodes have reported to the dispatcher, which starts later.
"""

from __future__ import annotations

from msgspec.structs import replace

from api.types.objects import Node, Service
from manager.cron import runs
from manager.data import homes
from manager.migrations import canaries
from manager.migrations.datarecords import Migration
from manager.spec.releases import find_blocking_nodes
from manager.store.store import Batch, Store
from manager.store.transitions import Component


async def migrate(store: Store) -> None:
    left = [service.id for service in store.view().all(Service)]

    def change(batch: Batch) -> None:
        nodes = batch.view.all(Node)
        # The nodes' records still name the release that ran last.
        is_from_earlier_release = bool(find_blocking_nodes(nodes))
        data = Migration(batch.view)
        while left and not batch.full:
            if (stored := batch.view.get(Service, left.pop())) is None:
                continue
            with batch.isolate_errors(stored.id):
                tasks = batch.view.tasks_of_service(stored.id)
                service = canaries.migrate_service(stored, tasks)
                # Release 0.1.0 stored no runs, and counted the service's last change as its last run.
                service = runs.with_state(service, tasks, handled_until=stored.meta.updated_at)
                # It stored no slots either, and releases up to 0.3.1 stored them for fewer services.
                if is_from_earlier_release:
                    service = homes.record_homes(service, tasks, batch.now, nodes, is_migration=True)
                service = replace(service, data=data.record(service))
                if service != stored:
                    batch.put_state(service)

    while left:
        await store.update(Component.MANAGER, change)
