"""`--metrics-addr`: metrics in Prometheus' format, by dockerd's names if they exist.

Times are kept during answers, and events at their publication; everything else is read on demand.
`--metrics-containers` adds each running container's own use, by cAdvisor's names. The server is an unprivileged process
(`server.py`), which gets the text and nothing else.
"""

import asyncio
import socket
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import closing
from typing import Any

from prometheus_client import CollectorRegistry, Histogram, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.process_collector import ProcessCollector
from prometheus_client.registry import Collector

from api.errors import ShoalError
from api.types.system import SystemInfo
from base import taskhealth
from base.histogram import DurationHistogram
from base.ipc.channel import Channel
from base.ipc.socketpairs import PairServer
from base.supervise import OnFailure, TaskOwner
from daemon.engine import Engine
from daemon.metrics.families import make_histogram, make_histograms
from daemon.metrics.swarm import swarm_metrics
from daemon.swarm.swarm import Swarm
from daemon.system import System

AT_ONCE = 16
"""Containers read at the same time."""
ACTIONS = {
    ("POST", "/containers/create"): "create",
    ("DELETE", "/containers/{name:.+}"): "delete",
    ("GET", "/containers/{name}/changes"): "changes",
    ("POST", "/commit"): "commit",
}
"""Timed actions of containers, in dockerd's words; starts are counted at their source."""
READERS_MAX = 64
"""Answers that are made at the same time."""


class Metrics:
    """The metrics of a daemon."""

    def __init__(self, engine: Engine, system: System, swarm: Swarm, *, containers: bool) -> None:
        """`containers`: also report each container's usage."""
        self._engine, self._system, self._swarm = engine, system, swarm
        self._containers = containers
        self._owner = TaskOwner("metrics")
        self.answering = PairServer("metrics-readers", self._serve_scrape, READERS_MAX)
        self._events: Counter[tuple[str, str]] = Counter()
        self._now = _Now()
        self._registry = CollectorRegistry()
        self._registry.register(self._now)
        ProcessCollector(registry=self._registry)
        self._actions = {action: DurationHistogram() for action in ACTIONS.values()}
        self._actions["start"] = engine.containers.starts  # includes starts of tasks and by restart policies
        self._requests = Histogram(
            "shoal_http_request_duration_seconds",
            "API request latency in seconds",
            ("method", "route"),
            registry=self._registry,
        )

    def start(self) -> None:
        """Begin to count events."""
        self._owner.supervise(self._count_events, name="events", on_failure=OnFailure.RESTART)

    async def close(self) -> None:
        await self.answering.close()
        await self._owner.close()

    def observe(self, method: str, route: str, seconds: float) -> None:
        """The API has answered a request."""
        self._requests.labels(method, route).observe(seconds)
        if action := ACTIONS.get((method, route)):
            self._actions[action].observe(seconds)

    async def _count_events(self) -> None:
        with closing(self._engine.events.subscribe()) as events:
            async for event in events:
                self._events[event.type, event.action.partition(":")[0]] += 1

    async def _serve_scrape(self, connection: socket.socket) -> None:
        line = await Channel.over(connection)
        try:
            await line.send(await self._render_text())
        except ConnectionError:
            pass  # the reader is gone
        finally:
            line.close()

    async def _render_text(self) -> bytes:
        info = await self._system.info()
        metrics = [
            *engine_metrics(info),
            *event_metrics(self._events),
            *self._duration_metrics(),
            *_background_tasks(),
            *swarm_metrics(self._swarm, self._engine.networks.lag),
        ]
        if self._containers:
            metrics += container_metrics(await self._read_usages())
        self._now.metrics = metrics
        return generate_latest(self._registry)

    def _duration_metrics(self) -> Iterator[Metric]:
        """How long things take."""
        pulls, builds = self._engine.registries.pulls, self._engine.builder.builds
        yield make_histograms(
            "engine_daemon_container_actions_seconds",
            "The number of seconds it takes to process each container action",
            "action",
            self._actions,
        )
        yield make_histograms(
            "engine_daemon_image_actions_seconds",
            "The number of seconds it takes to process each image action",
            "action",
            {"pull": pulls},
        )
        networks = self._engine.networks
        yield make_histograms(
            "engine_daemon_network_actions_seconds",
            "The number of seconds it takes to process each network action",
            "action",
            {"allocate": networks.attached, "release": networks.detached},
        )
        checks = self._engine.containers.health_checks
        yield CounterMetricFamily(
            "engine_daemon_health_checks", "The total number of health checks", value=sum(checks.counts)
        )
        yield CounterMetricFamily(
            "engine_daemon_health_checks_failed", "The total number of failed health checks", value=checks.failed
        )
        yield make_histogram("shoal_build_duration_seconds", "Build duration in seconds", builds)
        for what, durations in (("pulls", pulls), ("builds", builds), ("starts", self._engine.containers.starts)):
            yield CounterMetricFamily(f"shoal_{what}_failed", f"The number of {what} that failed", durations.failed)

    async def _read_usages(self) -> list[dict[str, Any]]:
        """A reading of each running container."""
        limit = asyncio.Semaphore(AT_ONCE)

        async def one(ref: str) -> dict[str, Any] | None:
            async with limit:
                try:
                    async for reading in await self._engine.containers.stats(ref, stream=False, one_shot=True):
                        return reading
                except ShoalError:
                    pass  # the container has just ended
            return None

        running = await self._engine.containers.list()
        async with asyncio.TaskGroup() as group:
            reads = [group.create_task(one(container.id)) for container in running]
        images = {container.id: container.image for container in running}
        return [reading | {"image": images[reading["id"]]} for read in reads if (reading := read.result()) is not None]


class _Now(Collector):
    """The readings for the present answer."""

    def __init__(self) -> None:
        self.metrics: list[Metric] = []

    def collect(self) -> Iterable[Metric]:
        return self.metrics


def _background_tasks() -> Iterator[Metric]:
    problems = GaugeMetricFamily(
        "shoal_background_task_problems", "Background tasks that are failing or stalled", labels=["task", "state"]
    )
    for labels, count in Counter(
        (taskhealth.kind_of(problem.task), problem.state.value) for problem in taskhealth.list_problems()
    ).items():
        problems.add_metric(labels, count)
    failures = CounterMetricFamily("shoal_background_task_failures", "Failures of background tasks", labels=["task"])
    for kind, count in sorted(taskhealth.failure_counts.items()):
        failures.add_metric([kind], count)
    yield from (problems, failures)


def engine_metrics(info: SystemInfo) -> Iterator[Metric]:
    """Metrics of the host and its containers. Pure."""
    about = {
        "version": info.server_version,
        "architecture": info.architecture,
        "kernel": info.kernel_version,
        "os": info.operating_system,
        "os_type": "linux",
        "graphdriver": info.driver,
        "daemon_id": info.id,
    }
    engine = GaugeMetricFamily(
        "engine_daemon_engine_info",
        "The information related to the engine and the OS it is running on",
        labels=list(about),
    )
    engine.add_metric(list(about.values()), 1)
    yield engine
    states = GaugeMetricFamily(
        "engine_daemon_container_states_containers", "The count of containers in various states", labels=["state"]
    )
    for state, count in (
        ("running", info.containers_running),
        ("paused", info.containers_paused),
        ("stopped", info.containers_stopped),
    ):
        states.add_metric([state], count)
    yield states
    for name, help_, value in (
        ("engine_daemon_engine_cpus_cpus", "The number of cpus that the host system of the engine has", info.ncpu),
        (
            "engine_daemon_engine_memory_bytes",
            "The number of bytes of memory that the host system of the engine has",
            info.mem_total,
        ),
        (
            "engine_daemon_events_subscribers_total",
            "The number of current subscribers to events",
            info.n_events_listener,
        ),
        ("shoal_images", "The number of images", info.images),
    ):
        yield GaugeMetricFamily(name, help_, value=value)


def event_metrics(events: Counter[tuple[str, str]]) -> Iterator[Metric]:
    """Pure."""
    yield CounterMetricFamily("engine_daemon_events", "The number of events logged", value=events.total())
    family = CounterMetricFamily("shoal_events", "The number of events by type and action", labels=["type", "action"])
    for (kind, action), count in sorted(events.items()):
        family.add_metric([kind, action], count)
    yield family


def container_metrics(readings: Iterable[dict[str, Any]]) -> Iterator[Metric]:
    """Metrics of containers' use. Pure."""
    labels = ["id", "name", "image"]
    cpu = CounterMetricFamily("container_cpu_usage_seconds", "Cumulative cpu time consumed in seconds", labels=labels)
    memory = GaugeMetricFamily("container_memory_usage_bytes", "Current memory usage in bytes", labels=labels)
    limit = GaugeMetricFamily("container_spec_memory_limit_bytes", "Memory limit for the container", labels=labels)
    processes = GaugeMetricFamily("container_processes", "Number of processes in the container", labels=labels)
    received = CounterMetricFamily(
        "container_network_receive_bytes", "Cumulative count of bytes received", labels=[*labels, "interface"]
    )
    sent = CounterMetricFamily(
        "container_network_transmit_bytes", "Cumulative count of bytes transmitted", labels=[*labels, "interface"]
    )
    for reading in readings:
        who = [f"/docker/{reading['id']}", str(reading["name"]).lstrip("/"), str(reading["image"])]
        cpu.add_metric(who, reading["cpu_stats"]["cpu_usage"]["total_usage"] / 1e9)
        memory.add_metric(who, reading["memory_stats"].get("usage", 0))
        limit.add_metric(who, reading["memory_stats"].get("limit", 0))
        processes.add_metric(who, reading.get("pids_stats", {}).get("current", 0))
        for interface, counts in (reading.get("networks") or {}).items():
            received.add_metric([*who, interface], counts["rx_bytes"])
            sent.add_metric([*who, interface], counts["tx_bytes"])
    yield from (cpu, memory, limit, processes, received, sent)
