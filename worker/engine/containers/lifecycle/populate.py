"""Populates new volumes with the image's files at their mount points.

dockerd does so when it creates a container. Here it is done when it first becomes visible: the container's own start,
another container with the same volume, `docker cp`, or the container's removal.
"""

import contextlib
import logging
from functools import partial

from api.errors import ShoalError
from base.ids import hex_id
from worker.engine.containers.deps import Deps
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.rootfs.inroot import copy_up
from worker.engine.containers.rootfs.rootfs import Rootfs
from worker.engine.containers.store import Container
from worker.engine.files import pathcalls
from worker.engine.interfaces import FILLING

log = logging.getLogger(__name__)


class VolumePopulator:
    def __init__(self, deps: Deps, rootfs: Rootfs) -> None:
        self._deps = deps
        self._rootfs = rootfs

    async def fill(self, container: Container) -> None:
        """Fill the container's volumes, once. The caller holds its lock. Raises ShoalError, OSError."""
        record = container.record
        waiting = [mount for mount in record.mounts if mount.copy_up]
        if not waiting:
            return
        deps, holder = self._deps, f"{record.id}{FILLING}{hex_id()[:12]}"
        image = await deps.images.resolve(record.image_id)
        async with contextlib.AsyncExitStack() as stack:
            root = await stack.enter_async_context(
                self._rootfs.hold_mounted(record.id, image.layers, deps.remap_of(record))
            )
            for mount in waiting:
                whole = await deps.volumes.mount(mount.name, holder, mount.event_attributes())
                stack.push_async_callback(deps.volumes.unmount, mount.name, holder)
                part = await stack.enter_async_context(deps.subpaths.mount_subpath(whole, mount.subpath))
                await pathcalls.run_long([whole], partial(copy_up, root, mount.destination, part))
        await deps.store.save(container, mounts=[mount.as_filled() for mount in record.mounts])

    async def fill_earlier(self, record: ContainerRecord) -> None:
        """Before a start: fill the volumes of the container that an earlier one has as well, and has not filled yet."""
        names = {mount.name for mount in record.mounts if mount.type == "volume"}
        if not names:
            return
        earlier = [
            other
            for other in self._deps.store.all()
            if other.record.created_ns < record.created_ns
            and any(mount.copy_up and mount.name in names for mount in other.record.mounts)
        ]
        for other in sorted(earlier, key=lambda other: other.record.created_ns):
            async with other.lock:  # always that of an earlier container: two can't wait for each other
                await self.try_to_fill(other)

    async def try_to_fill(self, container: Container) -> None:
        """As `fill`; a failure is logged, for somebody else's command goes on."""
        try:
            await self.fill(container)
        except (ShoalError, OSError) as error:
            log.warning("a new volume stays empty container=%s error=%s", container.id[:12], error)
