"""Keeps the build cache within the limits of the setting `builder.gc`."""

import logging
import shutil
from collections.abc import Sequence

from msgspec.structs import replace

from api.errors import Conflict, NotFound
from api.types.build import CacheLimits
from api.types.disk import CacheRecord
from base.clock import parse_time
from worker.engine.builder.builder import Builder
from worker.engine.builder.cache import matches_filters, select_over_limit
from worker.engine.gc.policy import CacheRule, default_limits, removable_steps, with_descendants
from worker.engine.images.store import ImageStore

log = logging.getLogger(__name__)


class CacheCollector:
    def __init__(self, store: ImageStore, builder: Builder, rules: Sequence[CacheRule]) -> None:
        self._store = store
        self._builder = builder
        self._rules = rules

    async def collect(self) -> None:
        for rule in self._rules:
            await self._apply_gc_rule(rule)

    async def _apply_gc_rule(self, rule: CacheRule) -> None:
        store = self._store
        disk = await store.disk.run(shutil.disk_usage, store.layers.root)
        cache_records, before = await self._builder.records(), store.now_ns() - rule.unused_for_ns
        steps = removable_steps(store.index, store.pins)
        records = [
            replace(record, shared=False)
            for record in cache_records
            if (record.id in steps or not record.shared) and not record.in_use
        ]
        records = [
            record for record in records if matches_filters(record, rule.filters) and _last_use(record) <= before
        ]
        limits = default_limits(disk.total) if rule.limits is None else rule.limits
        going = records if limits == CacheLimits() else select_over_limit(records, limits, disk.free)
        for image in with_descendants(store.index, [record.id for record in going if record.id in steps]):
            await self._remove_step(image)
        if files := [record.id for record in going if record.id not in steps]:
            await self._builder.prune({"id": files}, every=False, limits=CacheLimits())
        if going:
            log.info("removed build cache records=%d bytes=%d", len(going), sum(record.size for record in going))
            await store.unpacker.wait_for_deletions()

    async def _remove_step(self, image: str) -> None:
        record = self._store.index.images.get(image)
        if record is not None and record.cache_only and not self._store.pins[image]:
            try:
                await self._store.remove(image, prune=False)
            except (Conflict, NotFound) as error:  # a build or a container has begun to use it
                log.debug("kept a build step id=%s reason=%s", image, error)


def _last_use(record: CacheRecord) -> int:
    return parse_time(record.last_used_at or record.created_at)
