"""Autolock on a node: while the swarm has autolock, the manager's files are sealed with the swarm's present key."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from api.errors import Unavailable
from ca.autolock import KeySealer
from daemon.swarm.disk import Disk
from manager.cluster import logarchive

if TYPE_CHECKING:
    from manager.manager import Manager

RETRY_S = 0.5


async def _wait_until_current(manager: Manager) -> None:
    """After a restart the store shows an earlier state for a while, and with it an unlock key that may be gone."""
    while True:
        try:
            await manager.raft.read_barrier()
            return
        except Unavailable:
            await asyncio.sleep(RETRY_S)


class Autolock:
    """Of one membership."""

    def __init__(self, sealer: KeySealer, save_identity: Callable[[], None], directory: Path, disk: Disk) -> None:
        """`save_identity` writes the node's key sealed or plain, as the sealer requires; `directory` is the
        membership's."""
        self._directory = directory
        self._disk = disk
        self._sealer = sealer
        self._save_identity = save_identity
        self._applied = False
        """Since the daemon's start. A crash may have left files in the state before a change."""

    async def follow_swarm_setting(self, manager: Manager, ready: asyncio.Event) -> None:
        """Lock and unlock with the swarm, from the manager's start until cancelled."""
        await ready.wait()
        await _wait_until_current(manager)
        async with manager.store.watch(("clusters",)) as watch:
            while True:
                await self.apply(manager)
                await watch.next()

    async def apply(self, manager: Manager) -> None:
        """Returns once the files have the lock that this manager's store has now."""
        cluster = manager.store.view().cluster()
        if cluster is not None:
            await self._disk.run(self._apply_unlock_key, cluster.unlock_key, manager.reseal)

    async def release(self) -> None:
        """Unlock the files of a worker: autolock is for managers alone."""
        await self._disk.run(self._apply_unlock_key, "", lambda: None)

    def _apply_unlock_key(self, unlock_key: str, reseal: Callable[[], None]) -> None:
        """After a crash in between, the unlock key opens the files, or no key is needed. Blocks."""
        if unlock_key:
            if self._sealer.lock(unlock_key) or not self._applied:
                self._save_identity()
                reseal()
                logarchive.reseal(self._directory, self._sealer)
        elif self._sealer.there:
            self._sealer.release()
            reseal()
            self._save_identity()
            self._sealer.remove()
        self._applied = True
