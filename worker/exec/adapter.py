"""Tasks on the single-host engine: finds, makes, starts, stops and removes the container of each task."""

import asyncio
import contextlib
import logging
import os
import re
import socket
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Iterable,
    Mapping,
    Sequence,
)
from functools import partial
from pathlib import Path
from typing import Protocol

from msgspec import UNSET
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument, NotFound, NotModified
from api.rules.labels import publishing
from api.rules.wording.taskerrors import OUT_OF_MEMORY
from api.types.container import (
    TASK_ID_LABEL,
    ContainerInspect,
    ContainerState,
    ContainerSummary,
    CreateBody,
    CreateOptions,
    CreateResponse,
)
from api.types.dataplane import OverlayChange
from api.types.endpoint import EndpointSettings
from api.types.lease import STOP_GRACE_S
from api.types.logs import LogPiece, LogsWanted
from api.types.mountsharing import is_local_volume
from api.types.objects import Task
from api.types.readiness import ClosedPort, Listener, PageRequest
from api.types.swarm import NetworkSpec, PortConfig
from api.types.usage import CounterSample, NetworkUsage, ProxyUsage
from base import cpus
from base.clock import NS, parse_time
from base.supervise import to_its_end
from worker.engine.containers.dockerpaths import is_dockerd_path
from worker.engine.containers.lifecycle.health import RETRIES
from worker.engine.containers.rootfs.secrets import SecretFile
from worker.engine.files import pathcalls
from worker.engine.interfaces import Volumes
from worker.engine.reserve import usage
from worker.exec import assets, filledpaths, leftjournals
from worker.exec.containerconfig import build_endpoints, create_body, named_volumes
from worker.exec.datachanges import DataChanges
from worker.exec.dependencies import DependencyStore, expand_templates, list_references, target_path
from worker.exec.filledpaths import FilledPaths
from worker.exec.images import ImageApi, TaskImages
from worker.exec.logs import ContainerLogs, read
from worker.exec.slowstart import FailedChecks
from worker.exec.step import HEALTHY, Observation, Phase

log = logging.getLogger(__name__)

STILL_RUNNING_S = 0.5
"""Pause after the engine reported a container's end and still shows the container running (a policy restarted it)."""

ATTACH_S = 60.0
"""For the client of a task with `wait_for_attach`, which may have to log in by SSH first."""

_PHASES = {
    "created": Phase.CREATED,
    "running": Phase.RUNNING,
    "paused": Phase.RUNNING,
    "restarting": Phase.RUNNING,
}


class ContainerApi(ContainerLogs, assets.StaticFilesApi, Protocol):
    """`worker.engine.containers.engine.Containers`, as seen by tasks."""

    async def create(
        self, name: str | None, body: CreateBody, options: CreateOptions | None = None
    ) -> CreateResponse: ...

    async def connect_network(self, ref: str, network: str, settings: EndpointSettings | None) -> None: ...

    def counters(self, pid: int) -> CounterSample | None: ...

    async def wait_for_attach(self, ref: str, timeout_s: float) -> None: ...

    async def start(self, ref: str) -> None: ...

    def set_fence(self, ref: str, lease: Path, grace_s: float) -> None: ...

    async def stop(self, ref: str, timeout_s: int | None) -> None: ...

    async def remove(self, ref: str, *, force: bool = False, volumes: bool = False) -> None: ...

    async def wait(self, ref: str) -> int: ...

    async def wait_for_health_change(self, ref: str, known: str) -> None: ...

    def get_early_health_ns(self, ref: str) -> int: ...

    def was_stopped(self, ref: str) -> bool: ...

    async def inspect(self, ref: str) -> ContainerInspect: ...

    async def list(self, *, all: bool = False, filters: Mapping[str, Sequence[str]]) -> Sequence[ContainerSummary]: ...


class NetworkApi(Protocol):
    """`worker.engine.networks.controller.NetworkController`, as seen by tasks."""

    async def apply(self, change: OverlayChange) -> bool: ...

    def http_proxy_usage(self) -> ProxyUsage | None: ...

    async def announce_departure(self) -> None: ...

    def unreachable_nodes(self) -> list[str]: ...

    def network_usage(self) -> NetworkUsage: ...

    async def set_node_addresses(self, addresses: Sequence[str]) -> None: ...

    async def closed_port(self, container_id: str, ports: Sequence[int]) -> ClosedPort | None: ...

    async def request_status(self, address: str, request: PageRequest) -> int: ...

    async def request_port(self, container_id: str, address: str, port: int, host: str) -> int: ...

    async def tcp_listeners(self, container_id: str) -> list[Listener]: ...

    async def require_encryption(self, network_ids: Iterable[str]) -> None: ...

    def expect_dns(self) -> None:
        """A container will need the embedded DNS soon: start its process in the background."""
        ...

    async def make_for_swarm(self, network_id: str, spec: NetworkSpec) -> None:
        """Make a network that is the node's own; idempotent."""
        ...

    async def made_for_swarm(self) -> Sequence[str]:
        """The ids of such networks."""
        ...

    async def unmake(self, network_id: str) -> None:
        """Remove such a network, unless a container is on it."""
        ...

    async def interfaces(self) -> Mapping[str, Sequence[str]]:
        """The addresses of the host's interfaces."""
        ...


Reach = Callable[[str], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]


class EngineAdapter:
    """Satisfies `worker.exec.controller.TaskEngine`."""

    def __init__(
        self,
        containers: ContainerApi,
        images: ImageApi,
        volumes: Volumes,
        networks: NetworkApi,
        reach: Reach,
        *,
        filled_paths: FilledPaths,
        options: bool = False,
    ) -> None:
        """
        Args:
            reach: a connection to the API of a single container.
            options: services may have options of `docker run` (api.rules.labels.runoptions).
        """
        self._options = options
        self.reach = reach
        self._containers = containers
        self._images = TaskImages(images)
        self._fetcher = assets.ImageFetcher(self._images)
        self._volumes = volumes
        self._networks = networks
        self.dependencies = DependencyStore()
        self._data_changes = DataChanges()
        self._filled_paths = filled_paths
        self._unfilled: set[str] = set()
        """The containers with a path that has no files yet."""
        self._making = asyncio.Lock()
        """Keeps a network that the node makes for itself while a container for it is made."""
        self._with_secrets: dict[str, Task] = {}
        """By container, the tasks with secrets or configs."""
        self._need_client: set[str] = set()
        """The containers of tasks with `wait_for_attach`."""
        self._health: dict[str, str] = {}
        """By container, as last observed. `wait_for_exit_or_health` must not miss a change that came after the
        observation."""
        self._ids: dict[str, str] = {}
        """Task -> container, learnt; the label on the container is the source of truth."""
        self._looked = False
        """`_ids` includes containers from before this daemon."""
        self._unsure: set[str] = set()
        """Tasks whose container may exist unknown to us: the engine failed. All other containers are known, so nobody
        has to search through all containers for each new task."""

    async def apply_networks(self, change: OverlayChange) -> bool:
        return await self._networks.apply(change)

    def refused_logins(self) -> Mapping[str, tuple[str, str]]:
        return self._images.refused_logins

    def http_proxy_usage(self) -> ProxyUsage | None:
        return self._networks.http_proxy_usage()

    async def announce_departure(self) -> None:
        await self._networks.announce_departure()

    def unreachable_nodes(self) -> list[str]:
        return self._networks.unreachable_nodes()

    def network_usage(self) -> NetworkUsage:
        return self._networks.network_usage()

    async def set_node_addresses(self, addresses: Sequence[str]) -> None:
        await self._networks.set_node_addresses(addresses)

    async def closed_port(self, container_id: str, ports: Sequence[int]) -> ClosedPort | None:
        return await self._networks.closed_port(container_id, ports)

    async def request_status(self, address: str, request: PageRequest) -> int:
        return await self._networks.request_status(address, request)

    async def request_port(self, container_id: str, address: str, port: int, host: str) -> int:
        return await self._networks.request_port(container_id, address, port, host)

    async def tcp_listeners(self, container_id: str) -> list[Listener]:
        return await self._networks.tcp_listeners(container_id)

    async def is_changing_data(self, task_id: str) -> bool:
        if task_id not in self._ids:
            return False
        try:
            container = await self._containers.inspect(self._ids[task_id])
        except NotFound:
            return False
        return await self._data_changes.is_changing(container)

    async def files_of(self, container_id: str) -> Sequence[SecretFile]:
        """For the engine, at each start of a container with secrets or configs."""
        return self.dependencies.files_for(self._task_with_secrets(container_id))

    async def variables_of(self, container_id: str) -> Sequence[str]:
        """Likewise, for variables from secrets."""
        return self.dependencies.variables(self._task_with_secrets(container_id))

    def _task_with_secrets(self, container_id: str) -> Task:
        task = self._with_secrets.get(container_id)
        if task is None:
            raise Conflict(f"container {container_id} can't start: its secrets and configs were removed with its task")
        return task

    async def observe(self, task: Task) -> Observation:
        """By the known id, else by label: also a container from before a crash is found."""
        seen = await self._observe_container(task)
        if seen.container_id:
            self._health[seen.container_id] = seen.health
        if seen.health == HEALTHY:
            with contextlib.suppress(NotFound):  # the next observation finds it absent
                seen = replace(seen, early_ns=self._containers.get_early_health_ns(seen.container_id))
        if seen.phase is Phase.EXITED:
            with contextlib.suppress(NotFound):
                seen = replace(seen, was_stopped=self._containers.was_stopped(seen.container_id))
        if seen.container_id and task.spec.container_spec.has_dependencies:
            self._with_secrets[seen.container_id] = task
        if seen.container_id and task.spec.container_spec.wait_for_attach:
            self._need_client.add(seen.container_id)
        if seen.phase is Phase.EXITED:
            await leftjournals.apply(self._containers, task, seen.container_id)
        self._unfilled.discard(seen.container_id)
        if seen.phase in (Phase.RUNNING, Phase.EXITED) and not await self._filled_paths.record(task):
            self._unfilled.add(seen.container_id)
        return seen

    async def _observe_container(self, task: Task) -> Observation:
        known = self._ids.get(task.id)
        if known is not None:
            with contextlib.suppress(NotFound):
                return _to_observation(await self._containers.inspect(known))
            self._ids.pop(task.id, None)
            self._with_secrets.pop(known, None)
            self._health.pop(known, None)
        if not self._looked or task.id in self._unsure:
            await self._index_containers()
            self._unsure.discard(task.id)
            if task.id in self._ids:
                with contextlib.suppress(NotFound):
                    return _to_observation(await self._containers.inspect(self._ids[task.id]))
        return Observation(Phase.ABSENT)

    async def _index_containers(self) -> None:
        """Learn the container of every task."""
        for summary in await self._containers.list(all=True, filters={"label": [TASK_ID_LABEL]}):
            self._ids[summary.labels[TASK_ID_LABEL]] = summary.id
        self._looked = True

    async def prepare(self, task: Task) -> None:
        """Make sure of the image and the volumes, create the container under the task's name."""
        await self.dependencies.ready(task)
        await self._filled_paths.require(task)
        task = expand_templates(task)
        interfaces = (
            await self._networks.interfaces() if task.host_ports and publishing.values_by_port(task.labels) else {}
        )
        body = create_body(
            task,
            len(cpus.cpus_for_containers()),
            memory_bytes=usage.host_memory().limit,
            options=self._options,
            of_interface=lambda name: interfaces.get(name, ()),
        )
        await _require_bind_sources(task)
        endpoints = build_endpoints(task)
        await self._networks.require_encryption(endpoints)
        if endpoints:  # a node's first such container waits for the DNS process, which can start during the pull
            self._networks.expect_dns()
        image_id, previous_image = await self._fetcher.fetch(task)
        # Whole or not at all, also when the task is told to end meanwhile.
        await to_its_end(self._create(task, body, image_id, previous_image))

    async def _create(self, task: Task, body: CreateBody, image_id: str, previous_image: str) -> None:
        if task.volumes:
            self._volumes.require_identities(task.volumes)
        if task.empty_start is not None:
            for mount in filter(is_local_volume, task.spec.container_spec.mounts):
                if not mount.read_only:  # the program could not fill it again
                    await self._volumes.set_aside_replaced(mount.source, task.service_name, task.empty_start)
        self._unsure.add(task.id)
        async with self._volumes_of(task), self._networks_of(task):
            secret_paths = [
                target_path(kind, target) for kind, _, _, target in list_references(task.spec.container_spec)
            ]
            options = CreateOptions(
                secret_paths=secret_paths, secret_env=bool(task.spec.container_spec.secret_env), image_id=image_id
            )
            response = await self._containers.create(task.name, body, options)
            try:
                for network_id, settings in list(build_endpoints(task).items())[1:]:
                    await self._containers.connect_network(response.id, network_id, settings)
            except BaseException:
                await self._containers.remove(response.id, force=True, volumes=True)
                raise
        await assets.add_previous_files(self._containers, task, response.id, previous_image)
        self._ids[task.id] = response.id
        self._unsure.discard(task.id)

    async def start(self, container_id: str) -> None:
        if container_id in self._need_client:
            await self._containers.wait_for_attach(container_id, ATTACH_S)
        with contextlib.suppress(NotModified):
            await self._containers.start(container_id)

    async def start_fenced(self, container_id: str, lease: Path) -> None:
        self._containers.set_fence(container_id, lease, STOP_GRACE_S)
        await self.start(container_id)

    async def wait_for_exit_or_health(self, container_id: str) -> None:
        """It returns earlier if the next observation should look for a path's first files."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(filledpaths.POLL_S if container_id in self._unfilled else None):
                await self._wait_for_change(container_id)

    async def _wait_for_change(self, container_id: str) -> None:
        with contextlib.suppress(NotFound):
            if health := self._health.get(container_id):
                await self._containers.wait_for_health_change(container_id, health)
                return
            await self._containers.wait(container_id)
            if (await self._containers.inspect(container_id)).state.running:
                await asyncio.sleep(STILL_RUNNING_S)

    async def stop(self, container_id: str, grace_ns: int) -> None:
        with contextlib.suppress(NotFound, NotModified):
            await self._containers.stop(container_id, -(-grace_ns // NS))

    async def remove(self, container_id: str) -> None:
        with contextlib.suppress(NotFound):
            await self._containers.remove(container_id, force=True, volumes=True)
        async with self._making:
            for network_id in await self._networks.made_for_swarm():
                if not await self._containers.list(all=True, filters={"network": [network_id]}):
                    await self._networks.unmake(network_id)
        self._with_secrets.pop(container_id, None)
        self._health.pop(container_id, None)
        self._need_client.discard(container_id)
        self._unfilled.discard(container_id)
        self._ids = {task_id: known for task_id, known in self._ids.items() if known != container_id}

    async def strays(self, known: Collection[str]) -> Sequence[str]:
        """A container of a user may have a task's labels, but not a task's name: by its image."""
        return [
            summary.id
            for summary in await self._containers.list(all=True, filters={"label": [TASK_ID_LABEL]})
            if (task_id := summary.labels[TASK_ID_LABEL]) not in known
            and any(name.endswith(f".{task_id}") for name in summary.names)
        ]

    def counters(self, pid: int) -> CounterSample | None:
        return self._containers.counters(pid)

    def logs(
        self, task_id: str, container_id: str, wanted: LogsWanted, over: asyncio.Event
    ) -> AsyncGenerator[LogPiece]:
        return read(self._containers, task_id, container_id, wanted, over)

    @contextlib.asynccontextmanager
    async def _networks_of(self, task: Task) -> AsyncIterator[None]:
        """Networks that the node makes for itself."""
        if not task.node_networks:
            yield
            return
        async with self._making:
            for network in task.node_networks:
                await self._networks.make_for_swarm(network.id, network.spec)
            yield

    @contextlib.asynccontextmanager
    async def _volumes_of(self, task: Task) -> AsyncIterator[None]:
        """Volumes with a driver or labels of their own. New volumes go again if the container can't be made."""
        async with contextlib.AsyncExitStack() as undo:
            for mount in named_volumes(task):
                options = mount.volume_options
                assert options is not None
                driver = options.driver_config
                name, extra = (driver.name or "local", driver.options) if driver is not None else ("local", {})
                view = await self._volumes.ensure(mount.source, name, extra, options.labels)
                if view.created:
                    undo.push_async_callback(self._volumes.remove, view.name)
            yield
            undo.pop_all()


async def _require_bind_sources(task: Task) -> None:
    """Raises InvalidArgument naming path and host for a missing bind source. A container's `-v` makes the missing
    directory; a service must not, on whatever node it lands."""
    for mount in task.spec.container_spec.mounts:
        is_created = mount.bind_options is not None and mount.bind_options.create_mountpoint
        if mount.type != "bind" or is_created or not mount.source.startswith("/") or is_dockerd_path(mount.source):
            continue  # the engine refuses malformed paths, and knows what stands in for dockerd's own paths
        await pathcalls.probe(mount.source)  # a disconnected file system would look like a missing path
        if not await pathcalls.run(mount.source, partial(os.path.lexists, mount.source)):
            raise InvalidArgument(
                f'invalid mount config for type "bind": bind source path does not exist: {mount.source} '
                f"(on {socket.gethostname()})"
            )


def _health_of(state: ContainerState) -> str:
    return "" if state.health is UNSET else state.health.status


def _failed_checks(container: ContainerInspect) -> FailedChecks:
    health, config = container.state.health, container.config.healthcheck
    if health is UNSET or not health.failing_streak or not health.log:
        return FailedChecks()
    retries = (config.retries if config else 0) or RETRIES
    return FailedChecks(health.failing_streak, retries, health.log[-1].exit_code, health.log[-1].output)


def _to_observation(container: ContainerInspect) -> Observation:
    state: ContainerState = container.state
    phase = _PHASES.get(state.status, Phase.EXITED)
    error = state.error or (OUT_OF_MEMORY if state.oom_killed else "")
    return Observation(
        phase=phase,
        container_id=container.id,
        pid=state.pid if phase is Phase.RUNNING else 0,
        exit_code=state.exit_code,
        health=_health_of(state) if phase is Phase.RUNNING else "",
        failed_checks=_failed_checks(container),
        exposes_port=bool(container.config.exposed_ports),
        error=error if phase is Phase.EXITED else "",
        ports=_published_ports(container) if phase is Phase.RUNNING else (),
        anonymous_volumes=_anonymous_volumes(container),
        start_period_end_ns=_find_start_period_end_ns(container) if phase is Phase.RUNNING else 0,
    )


def _find_start_period_end_ns(container: ContainerInspect) -> int:
    check = container.config.healthcheck
    if check is None or not check.start_period:
        return 0
    return parse_time(container.state.started_at) + check.start_period


def _anonymous_volumes(container: ContainerInspect) -> tuple[str, ...]:
    """A status goes into the Raft log, so its size is limited."""
    generated = [mount for mount in container.mounts if mount.rw and re.fullmatch(r"[0-9a-f]{64}", mount.name)]
    return tuple(sorted(mount.destination[:300] for mount in generated)[:20])


def _published_ports(container: ContainerInspect) -> tuple[PortConfig, ...]:
    """The published ports. A port on several addresses of the host counts once."""
    ports = [
        PortConfig(
            protocol=key.partition("/")[2],
            target_port=int(key.partition("/")[0]),
            published_port=int(binding.host_port or 0),
            publish_mode="host",
        )
        for key, bindings in (container.network_settings.ports or {}).items()
        for binding in bindings or []
    ]
    return tuple(dict.fromkeys(ports))
