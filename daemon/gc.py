"""Runs the engine's garbage collection periodically."""

import asyncio
import logging
import shutil
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from typing import Final

from api.errors import ShoalError
from base import libc
from base.clock import NS
from base.supervise import OnFailure, TaskOwner
from daemon.config.settings import Config
from daemon.engine import Engine
from worker.engine.gc.buildcache import CacheCollector
from worker.engine.gc.images import ImageCollector
from worker.engine.gc.policy import CacheRule, default_rule

log = logging.getLogger(__name__)

PERIOD_S: Final = 60.0
PRESSURE_PERIOD_S: Final = 5.0
MEMORY_PERIOD_S: Final = 20.0
CACHE_PERIOD_S: Final = 600.0
"""Longer, because a round measures the directories of cache mounts."""


class GarbageCollection:
    def __init__(self, config: Config, engine: Engine, needed: Callable[[], Awaitable[Collection[str]]]) -> None:
        self._config = config
        self._images = ImageCollector(engine.store, config.image_policy, needed)
        self._cache_rules = _cache_rules(config)
        self._cache = CacheCollector(engine.store, engine.builder, self._cache_rules)
        self._pressure = engine.disk_pressure
        self._owner = TaskOwner("gc")

    def start(self) -> None:
        self._owner.supervise(
            partial(_collect_periodically, self._pressure.collect, PRESSURE_PERIOD_S),
            name="disk",
            on_failure=OnFailure.RESTART,
        )
        self._owner.supervise(_release_memory, name="memory", on_failure=OnFailure.RESTART)
        policy = self._config.image_policy
        if policy.enabled:
            period_s = min(max(policy.max_age_ns / NS, 1.0), PERIOD_S)
            self._owner.supervise(
                partial(_collect_periodically, self._images.collect, period_s),
                name="images",
                on_failure=OnFailure.RESTART,
            )
        if self._cache_rules:
            self._owner.supervise(
                partial(_collect_periodically, self._cache.collect, CACHE_PERIOD_S),
                name="build-cache",
                on_failure=OnFailure.RESTART,
            )

    async def close(self) -> None:
        await self._owner.close()


def _cache_rules(config: Config) -> tuple[CacheRule, ...]:
    if config.builder_gc is not None:
        return config.builder_gc
    return (default_rule(shutil.disk_usage(config.data_root).total),)


async def _release_memory() -> None:
    """Pulls, builds and copies leave megabytes of freed buffers behind."""
    while True:
        await asyncio.sleep(MEMORY_PERIOD_S)
        libc.trim_heaps()


async def _collect_periodically(collect: Callable[[], Awaitable[None]], period_s: float) -> None:
    while True:
        try:
            await collect()
        except (ShoalError, OSError) as error:  # usually no leader answers, which the agent reports
            log.debug("skipped a round of garbage collection reason=%s", error)
        await asyncio.sleep(period_s)
