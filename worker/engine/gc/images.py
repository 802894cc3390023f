"""Removes images that tasks have pulled or deployments have built, once nothing needs them. What a user has pulled,
built, loaded or tagged is never removed (`ImageRecord.is_managed`). A spare copy is needed only while the disk
has room."""

import logging
import os
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress

from api.errors import Conflict, NotFound
from worker.engine.gc.policy import MARGIN_PERCENT, NEW_BUILD_NS, ImagePolicy, removable_steps
from worker.engine.images.model import ImageRecord
from worker.engine.images.store import ImageStore

log = logging.getLogger(__name__)


class ImageCollector:
    def __init__(
        self, store: ImageStore, policy: ImagePolicy, needed: Callable[[], Awaitable[Collection[str]]]
    ) -> None:
        """`needed` returns the images that services need, or raises a ShoalError if that is unknown."""
        self._store = store
        self._policy = policy
        self._needed = needed

    async def collect(self) -> None:
        """One round. An image is removed at the earliest in the round after the one that found it unneeded: a task
        that was assigned during the question has claimed it by then."""
        store, index = self._store, self._store.index
        known = [record.id for record in index.visible_images() if record.is_managed]
        if not known:
            return
        needed, now = await self._needed(), store.now_ns()
        is_short = await self._used_percent() >= self._policy.threshold_percent
        if is_short:
            needed = {image for image in needed if image in index.images and not index.images[image].is_spare}
        unused: list[tuple[int, str]] = []
        for image in known:
            if image in needed or not index.is_collectable(image) or _is_new_build(index.images[image], now):
                await store.update_record(image, unused_since_ns=0)
            elif since := index.images[image].unused_since_ns:
                unused.append((since, image))
            else:
                await store.update_record(image, unused_since_ns=now)
        limit = self._policy.threshold_percent - (MARGIN_PERCENT if is_short else 0)
        for since, image in sorted(unused):
            expired = now - since >= self._policy.max_age_ns
            if not expired and await self._used_percent() < limit:
                break
            record = index.images.get(image)
            if record is not None and await store.remove_task_image(image):
                await self._remove_steps_from(record.parent)
                log.info("removed an unused image id=%s reason=%s", image, "age" if expired else "disk pressure")
                await store.unpacker.wait_for_deletions()

    async def _remove_steps_from(self, step: str) -> None:
        """The steps below a build hold its layers. Those that another build shares stay."""
        index, pins = self._store.index, self._store.pins
        with suppress(Conflict, NotFound):  # a build has begun to use the step
            while step and not index.children_of(step) and step in removable_steps(index, pins):
                parent = index.images[step].parent
                await self._store.remove(step, prune=False)
                step = parent

    async def _used_percent(self) -> float:
        return await measure_used_percent(self._store)


async def measure_used_percent(store: ImageStore) -> float:
    """Of the images' disk, as `df` counts: blocks that are reserved for root are not free."""
    disk = await store.disk.run(os.statvfs, store.layers.root)
    used = disk.f_blocks - disk.f_bfree
    return 100 * used / (used + disk.f_bavail) if used else 0.0


async def measure_capacity_bytes(store: ImageStore) -> int:
    """What `measure_used_percent` counts as 100 %."""
    disk = await store.disk.run(os.statvfs, store.layers.root)
    return (disk.f_blocks - disk.f_bfree + disk.f_bavail) * disk.f_frsize


def _is_new_build(record: ImageRecord, now_ns: int) -> bool:
    return record.for_deployment and now_ns - record.tagged_ns < NEW_BUILD_NS
