"""The engine's parts, made and joined: records, events, images, networks, volumes, plugins, runtime, containers.

Start order is the order of trust: records first, then what containers stand on, containers last. Stop order is the
reverse, and leaves containers running.
"""

import asyncio
import contextlib
import shutil
from pathlib import Path

from msgspec.structs import replace

from api.errors import NotFound
from api.types.container import LogConfig
from base.clock import Clock
from daemon import VERSION
from daemon.buildkit import ClientFiles, LazyBuildKit
from daemon.config import replacedocker
from daemon.config.settings import Config, network_config
from daemon.enginedb import engine_records
from daemon.logmigration import keep_unlimited_logs
from worker.engine.builder.builder import Builder
from worker.engine.containers.deps import Deps, Layout
from worker.engine.containers.engine import Containers
from worker.engine.containers.store import ContainerStore
from worker.engine.events.bus import EventBus
from worker.engine.gc.pressure import DiskPressure
from worker.engine.images.builtin import ensure_busybox
from worker.engine.images.service import ImageService
from worker.engine.images.store import ImageStore
from worker.engine.networks.controller import NetworkController
from worker.engine.pluginclient.finder import Finder
from worker.engine.plugins.engine import Plugins
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.registries import Registries
from worker.engine.remap import NOT_REMAPPED, Remap
from worker.engine.reserve.reserve import HostReserve
from worker.engine.runtime import scopes
from worker.engine.runtime.host import read_host
from worker.engine.runtime.runtimes import Runtimes
from worker.engine.runtime.spec import DEFAULT_CGROUP_PARENT
from worker.engine.usage import Usage
from worker.engine.volumes.store import VolumeStore
from worker.tasklogs.archive import LogArchive

BUSYBOX = Path("/bin/busybox")
"""Debian's busybox-static; the built-in image is made from it when it is there."""


class Engine:
    """One per daemon."""

    def __init__(
        self, config: Config, clock: Clock, api_socket: Path | None = None, own_sockets: tuple[Path, ...] = ()
    ) -> None:
        """`api_socket`, `own_sockets`: see `containers.deps.Deps`."""
        data, run = config.data_root, config.exec_root
        self._data_root = data
        self.reserve = HostReserve(config.host_reserve, _parent_of_containers(config), run)
        defaults = replace(config.containers, task_pids_limit=self.reserve.task_pids_limit)
        if self.reserve.containers is not None and self.reserve.cgroup and _uses_system_slice(config):
            defaults = replace(defaults, task_cgroup_parent=scopes.SHARED.slice)
        self.remap = Remap(config.ids, data, run / "remap") if config.ids.uids else NOT_REMAPPED
        self.records = engine_records(data, run)
        self.events = EventBus(clock)
        # Lists, because a reload changes them for all their holders.
        self._mirrors, self._insecure = list(config.registry_mirrors), list(config.insecure_registries)
        reaching = RegistryConfig(
            mirrors=self._mirrors,
            insecure=self._insecure,
            attempts=config.max_download_attempts,
            downloads=config.max_concurrent_downloads,
            uploads=config.max_concurrent_uploads,
        )
        self.store = ImageStore(self.records, data, self.events, clock)
        self.images = ImageService(self.store)
        self.registries = Registries(self.store, reaching)
        self.networks = NetworkController(self.records, run, data, self.events, network_config(config), clock)
        self.plugins = Plugins(data, run, reaching, self.events, clock, config.runtime)
        self.finder = Finder(managed=self.plugins)
        self.volumes = VolumeStore(
            self.records, data, self.events, clock, self.finder, self.remap.ids.root, self.remap.ids.to_host_ids
        )
        self.runtime = Runtimes(
            run,
            config.runtime,
            _find_installed_runtimes(config.runtime) | config.runtimes,
            clock,
            always_scope=config.cgroup_driver == "systemd",
        )
        self.task_logs = LogArchive(data, config.task_logs, clock)
        deps = Deps(
            store=ContainerStore(self.records),
            runtime=self.runtime,
            images=self.store,
            networks=self.networks,
            volumes=self.volumes,
            events=self.events,
            layout=Layout(data, run),
            host=read_host(),
            clock=clock,
            log_default=LogConfig(type=config.log_driver, config=config.log_opts),
            cgroup_parent=config.cgroup_parent,
            defaults=defaults,
            remap=self.remap,
            api_socket=api_socket,
            own_sockets=own_sockets,
            plugins=self.finder,
            keep_log=self.task_logs.archive_log,
        )
        self.containers = Containers(deps)
        self.plugins.volumes_of, self.plugins.logged_by = (
            self.volumes.volumes_of_driver,
            self.containers.users_of_log_driver,
        )
        self.client_files = ClientFiles(data / "buildkit", self.store.disk, clock)
        caches = [self.client_files.trees]
        self.builder = Builder(
            self.store, self.registries, self.containers, self.events, data, clock, VERSION, caches, self.remap
        )
        self.buildkit = LazyBuildKit(self.images, self.registries, self.builder, self.client_files, run, clock)
        self.usage = Usage(self.images, self.containers, self.volumes, self.builder)
        self.disk_pressure = DiskPressure(data, self.containers, self.store.disk, clock)
        # Images and containers know of each other: one direction is a call, the other this question.
        self.store.container_running = self._is_running
        self.store.named_by_containers = self.containers.image_names
        self.networks.reserve_addresses(self.containers.fixed_addresses)
        self._open = contextlib.AsyncExitStack()

    def _is_running(self, container_id: str) -> bool:
        try:
            return self.containers.get(container_id).running
        except NotFound:
            return False

    def reload(self, config: Config) -> None:
        """Reach registries as `config` says, from the next request on."""
        self._mirrors[:], self._insecure[:] = config.registry_mirrors, config.insecure_registries

    async def start_up(self) -> None:
        """Restore everything; running containers are adopted. After a failure, all started parts are closed again."""
        async with contextlib.AsyncExitStack() as stack:
            await asyncio.to_thread(self.remap.start_up)
            stack.callback(self.remap.close)
            await self.records.open()
            stack.push_async_callback(self.records.close)
            await self.store.start_up()
            stack.push_async_callback(self.store.close)
            await self.networks.start_up()
            stack.push_async_callback(self.networks.close)
            await self.volumes.start_up()
            stack.push_async_callback(self.volumes.close)
            # Before the containers: their mounts may be a plugin's.
            stack.push_async_callback(self.plugins.close)
            await self.plugins.start_up()
            await self.runtime.open()
            stack.push_async_callback(self.runtime.close)
            await self.reserve.apply()
            await keep_unlimited_logs(self._data_root, ContainerStore(self.records))
            await self.containers.start_up()
            stack.push_async_callback(self.containers.close)
            self.task_logs.start()
            stack.push_async_callback(self.task_logs.close)
            await self.builder.start_up()
            await self.client_files.start_up()
            stack.push_async_callback(self.client_files.close)
            stack.push_async_callback(self.buildkit.close)
            if BUSYBOX.exists():
                await ensure_busybox(self.store, BUSYBOX)
            self._open = stack.pop_all()

    async def accept_record_loss(self) -> None:
        """An operator has looked at the unknown objects: the next start removes objects without a record."""
        await self.records.accept_record_loss()
        await self.plugins.accept_record_loss()

    async def close(self) -> None:
        """Let go of everything; containers run on."""
        await self._open.aclose()


def _parent_of_containers(config: Config) -> str:
    """The cgroup that only this daemon's containers are in. Empty if the administrator has chosen another."""
    parent = config.cgroup_parent.strip("/") or DEFAULT_CGROUP_PARENT
    if config.containers.replace_docker and parent == replacedocker.CGROUP_PARENT:
        return f"/{parent}"
    if parent != DEFAULT_CGROUP_PARENT:
        return ""
    if scopes.is_systemd_running() and scopes.has_cgroup_v2():
        return f"/{scopes.SHARED.slice}"
    return "" if _uses_system_slice(config) else f"/{parent}"


def _uses_system_slice(config: Config) -> bool:
    """As dockerd does. Monitoring tools look for plain containers there, but it cannot be limited."""
    return scopes.is_systemd_running() and config.cgroup_driver == "systemd"


def _find_installed_runtimes(default: str) -> dict[str, tuple[str, ...]]:
    """Whichever of crun and runc is installed beside the default. If it is not, its name means the default."""
    return {name: (path,) for name in ("crun", "runc") if name != Path(default).name and (path := shutil.which(name))}
