"""Root CA rotation: starts it, and completes it once every node has a new certificate. Runs on the leader.

All progress is in the store (ca/rotation.py), so a new leader goes on from there.
"""

import logging

from api import errors
from api.types.objects import Node
from ca import rotation
from manager import operations as ops
from manager.store.store import Batch, Store
from manager.store.transitions import Component

log = logging.getLogger(__name__)


class RootKeeper:
    """The operation, and the leader's loop."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def handlers(self) -> ops.Handlers:
        return {ops.RotateRoot: self.begin_rotation}

    async def begin_rotation(self, operation: ops.RotateRoot) -> None:
        """Raises as `ca.rotation.begin_rotation`."""

        def change(batch: Batch) -> None:
            cluster = batch.view.cluster()
            if cluster is None:
                raise errors.Unavailable("this manager has not received the swarm's state yet")
            batch.put(rotation.begin_rotation(cluster, batch.now))

        await self._store.update(Component.MANAGER, change)
        log.info("root CA rotation started")

    async def run(self) -> None:
        """Until cancelled."""
        async with self._store.watch(("nodes", "clusters")) as watch:
            while True:
                if await self._store.update(Component.MANAGER, _finish_rotation):
                    log.info("root CA rotation completed: all nodes have new certificates")
                await watch.next()


def _finish_rotation(batch: Batch) -> bool:
    cluster = batch.view.cluster()
    if cluster is None or cluster.root_rotation is None:
        return False
    done = rotation.finish_rotation(cluster, batch.view.all(Node))
    if done is not None:
        batch.put(done)
    return done is not None
