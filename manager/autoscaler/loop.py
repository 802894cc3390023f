"""The autoscaler: changes the replica count of services with `shoal.scale`, from the usage that nodes report with their
heartbeats.

What was seen is in memory alone: a new leader looks for as long as any leader does before it changes a number.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Final, Protocol

from api.types.labels import SCALE
from api.types.objects import Service
from api.types.swarm import ServiceSpec
from api.types.usage import TaskUsage
from base.taskhealth import isolate_errors, mark_busy
from manager.autoscaler import decide as autoscaling
from manager.store.store import Batch, Store
from manager.store.transitions import Component

log = logging.getLogger(__name__)
LOOK_EVERY_S: Final = 5.0
"""As often as nodes report their usage."""


class UsageSource(Protocol):
    """The dispatcher, which hears the nodes."""

    def measure(self, service_ids: Collection[str]) -> None:
        """From now on, have nodes report the usage of these services' tasks, and of no others."""
        ...

    def task_usage(self) -> Mapping[str, TaskUsage]:
        """By task."""
        ...


@dataclass
class _Watched:
    spec: ServiceSpec
    """Any change of the service begins a new series of looks, also a change of the number by hand."""
    looks: deque[autoscaling.Sample] = field(
        default_factory=lambda: deque(maxlen=int(autoscaling.SHRINK_S / LOOK_EVERY_S) + 2)
    )


class Scaler:
    """Leader only."""

    def __init__(self, store: Store, meter: UsageSource) -> None:
        self._store = store
        self._meter = meter
        self._watched: dict[str, _Watched] = {}

    async def run(self) -> None:
        """Runs until cancelled."""
        while True:
            with mark_busy():
                await self.step()
            await asyncio.sleep(LOOK_EVERY_S)

    async def step(self) -> None:
        """Look at all services with the label, and scale those whose use says so."""
        view, now, at = self._store.view(), self._store.clock.now_ns(), self._store.clock.monotonic()
        policies = {}
        for candidate in view.all(Service):
            if SCALE in candidate.spec.labels:
                with isolate_errors(candidate.id):
                    if (policy := autoscaling.policy_or_none(candidate.spec.labels)) is not None:
                        policies[candidate.id] = policy
        self._meter.measure(policies.keys())
        self._watched = {service_id: seen for service_id, seen in self._watched.items() if service_id in policies}
        usages = self._meter.task_usage() if policies else {}
        for service_id, policy in policies.items():
            service = view.get(Service, service_id)
            if service is None or not autoscaling.may_scale(service):
                self._watched.pop(service_id, None)
                continue
            seen = self._watched.get(service_id)
            if seen is None or seen.spec != service.spec:
                seen = self._watched[service_id] = _Watched(service.spec)
            scaling_step = None
            with isolate_errors(service_id):
                seen.looks.append(
                    autoscaling.take_sample(service, policy, view.tasks_of_service(service_id), usages, now, at)
                )
                scaling_step = autoscaling.next_step(policy, autoscaling.count_of(service), seen.looks)
            if scaling_step is not None:
                await self._scale_service(service, *scaling_step)

    async def _scale_service(self, service: Service, count: int, why: str) -> None:
        def change(batch: Batch) -> None:
            now = batch.view.get(Service, service.id)
            if now is not None and now.spec == service.spec and autoscaling.may_scale(now):
                with batch.isolate_errors(service.id):
                    batch.put(autoscaling.with_replica_count(now, count, why, batch.now))
                    log.info("autoscaled service=%s to %d tasks: %s", service.spec.name, count, why)

        await self._store.update(Component.ORCHESTRATOR, change)
