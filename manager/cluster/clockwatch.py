"""Makes sure that the store learns of a corrected clock (`manager.store.futuretimes`), also in an idle swarm."""

import asyncio
import logging
from typing import Final

from api.types.objects import Node, Service, Task
from api.types.volumesets import VolumeSet
from base.clock import NS
from manager.store.futuretimes import TOLERANCE_NS
from manager.store.store import Batch, Store
from manager.store.tables import StoreObject
from manager.store.transitions import Component

log = logging.getLogger(__name__)

LOOK_S: Final = 5.0


async def run(store: Store) -> None:
    """On the leader, until cancelled. The stored times are read once for a new leader, whose predecessor may have had
    another time, and again whenever the clock has been set back."""
    while True:
        await store.update(Component.MANAGER, _write_if_times_are_ahead)
        before = store.clock.now_ns()
        await asyncio.sleep(LOOK_S)
        while (now := store.clock.now_ns()) >= before:
            before = now
            await asyncio.sleep(LOOK_S)


def _write_if_times_are_ahead(batch: Batch) -> None:
    """Any transaction carries the leader's time."""
    view = batch.view
    stored: list[StoreObject] = [*view.all(Node), *view.all(Service), *view.all(Task), *view.all(VolumeSet)]
    ahead_ns = max((item.meta.updated_at for item in stored), default=0) - batch.now
    cluster = view.cluster()
    if ahead_ns > TOLERANCE_NS and cluster is not None:
        log.warning("stored times are ahead of this manager's clock, and are corrected seconds=%d", ahead_ns // NS)
        batch.put(cluster)
