"""Measures what this node and its services use."""

import asyncio
import os
from collections.abc import Callable, Mapping
from typing import Final

from api.types.labels import SERVICE_ID_LABEL
from api.types.usage import CounterSample, RequestCounts
from base.clock import NS, Clock
from daemon.engine import Engine
from daemon.features.history.store import HistoryStore
from daemon.features.history.usage import SAMPLE_S, Reading, usage_between
from worker.agent import hoststats

TICK_NS: Final = NS // os.sysconf("SC_CLK_TCK")


async def sample_periodically(engine: Engine, store: HistoryStore, clock: Clock, connected: Callable[[], bool]) -> None:
    """Until cancelled. All nodes read their counters at the same times, the ends of the steps."""
    before: Reading | None = None
    was_connected = False
    while True:
        proxy = engine.networks.http_proxy_usage()
        requests = proxy.services if proxy is not None else {}
        # A proxy outlives the daemon, and its counters appear only after the node has its assignments.
        known = bool(requests) or (before is not None and before.requests is not None) or (was_connected and not proxy)
        running = {
            f"{record.id}/{record.started_ns}": (service_id, record.pid)
            for record in engine.containers.records()
            if record.pid and record.is_task and (service_id := (record.config.labels or {}).get(SERVICE_ID_LABEL))
        }
        now = await asyncio.to_thread(_take_reading, engine, clock, running, requests if known else None)
        if before is not None:
            middle_s = clock.now_ns() / NS - min(now.monotonic_s - before.monotonic_s, SAMPLE_S) / 2
            store.add_sample(int(middle_s), usage_between(before, now))
        before, was_connected = now, connected()
        wait_s = SAMPLE_S - clock.now_ns() / NS % SAMPLE_S
        await asyncio.sleep(wait_s if wait_s > 1 else wait_s + SAMPLE_S)


def _take_reading(
    engine: Engine, clock: Clock, running: Mapping[str, tuple[str, int]], requests: Mapping[str, RequestCounts] | None
) -> Reading:
    busy, _ = hoststats.parse_cpu_ticks(hoststats.STAT.read_text())
    host = CounterSample(busy * TICK_NS, hoststats.memory_used(hoststats.MEMINFO.read_text()))
    containers = {
        key: (service_id, counters)
        for key, (service_id, pid) in running.items()
        if (counters := engine.containers.counters(pid)) is not None
    }
    return Reading(clock.monotonic(), host, containers, requests)
