"""Runs the engine's garbage collection periodically."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from typing import Final

from api.errors import ShoalError
from base.clock import NS
from base.supervise import OnFailure, TaskOwner
from daemon.config.settings import Config
from daemon.engine import Engine
from worker.engine.gc.buildcache import CacheCollector
from worker.engine.gc.images import ImageCollector

log = logging.getLogger(__name__)

PERIOD_S: Final = 60.0
CACHE_PERIOD_S: Final = 600.0
"""Longer, because a round measures the directories of cache mounts."""


class GarbageCollection:
    def __init__(self, config: Config, engine: Engine, needed: Callable[[], Awaitable[Collection[str]]]) -> None:
        self._config = config
        self._images = ImageCollector(engine.store, config.image_policy, needed)
        self._cache = CacheCollector(engine.store, engine.builder, config.builder_gc)
        self._owner = TaskOwner("gc")

    def start(self) -> None:
        policy = self._config.image_policy
        if policy.enabled:
            period_s = min(max(policy.max_age_ns / NS, 1.0), PERIOD_S)
            self._owner.supervise(
                partial(_repeat, self._images.collect, period_s), name="images", on_failure=OnFailure.RESTART
            )
        if self._config.builder_gc:
            self._owner.supervise(
                partial(_repeat, self._cache.collect, CACHE_PERIOD_S), name="build-cache", on_failure=OnFailure.RESTART
            )

    async def close(self) -> None:
        await self._owner.close()


async def _repeat(collect: Callable[[], Awaitable[None]], period_s: float) -> None:
    while True:
        try:
            await collect()
        except (ShoalError, OSError) as error:  # usually no leader answers, which the agent reports
            log.debug("skipped a round of garbage collection reason=%s", error)
        await asyncio.sleep(period_s)
