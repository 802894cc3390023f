"""A host and its daemon. Records, images, volumes and all of the swarm are the product's; the rest is simulated."""

import errno
import importlib.util
import inspect
import shutil
from functools import partial
from types import SimpleNamespace

from aiohttp import web

from api.server.app import App
from api.server.http import Route, reply
from api.server.routers import (
    alerts,
    container,
    httpproxy,
    image,
    network,
    node,
    overview,
    plan,
    secret,
    service,
    service_logs,
    stacks,
    swarm,
    swarm_volume,
    task,
    task_container,
    volume,
    wireguard,
)
from api.types.levels import LEVEL
from api.types.objects import EngineDescription, NodeDescription
from api.types.system import SystemInfo
from base import taskhealth
from base.clock import NS, SystemClock
from base.supervise import OnFailure
from daemon import VERSION
from daemon.config.settings import Config
from daemon.enginedb import engine_records
from daemon.networks import Networks as NetworkApi
from daemon.swarm.executor import remove_task_containers, task_engine
from daemon.swarm.images import SwarmImages
from daemon.swarm.swarm import Swarm
from daemon.swarm.tunnelapi import TunnelApi
from tests.simulation.system import leader, visitors
from tests.simulation.system.containers import Containers, blank
from tests.simulation.system.disk import Disk
from tests.simulation.system.loop import Computer, Process, current_process
from tests.simulation.system.network import API_PORT, Stream
from tests.simulation.system.networks import Networks
from worker.engine.events.bus import EventBus
from worker.engine.images.service import ImageService
from worker.engine.images.store import ImageStore
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.registries import Registries
from worker.engine.volumes.store import VolumeStore

HAS_SITE_BACKUP = importlib.util.find_spec("api.server.routers.site") is not None
"""The simulation also runs release 0.3.1, which has none."""
VOLUMES_PACKAGE = "daemon.features.volumes" if HAS_SITE_BACKUP else "daemon.volumes"
"""The second is its name in release 0.3.1."""
SwarmVolumes = importlib.import_module(f"{VOLUMES_PACKAGE}.loader").SwarmVolumes


class Engine:
    """The parts of `daemon.engine.Engine` that a swarm uses."""

    def __init__(self, host, clock):
        root = host.config.data_root
        self.records = engine_records(root, host.config.exec_root)
        self.events = EventBus(clock)
        self.store = ImageStore(self.records, root, self.events, clock)
        self.images = ImageService(self.store)
        self.registries = Registries(self.store, RegistryConfig())
        self.volumes = VolumeStore(self.records, root, self.events, clock)
        self.containers, self.networks, self.runtime = host.containers, host.networks, None
        self.reserve = SimpleNamespace(cgroup_of_copies=None)
        self.store.container_running = lambda holder: any(found.id == holder for found in self.containers.running())
        self.store.blobs.put = partial(_unless_disk_is_full, host, self.store.blobs.put)

    async def start_up(self):
        await self.records.open()
        await self.store.start_up()
        await self.volumes.start_up()
        await self.containers.adopt(self)


def _unless_disk_is_full(host, put, data):
    if host.no_room_for_images:
        raise OSError(errno.ENOSPC, "No space left on device")
    return put(data)


class Host(Computer):
    def __init__(self, name, address, directory, world):
        super().__init__(name, address)
        self._world = world
        self.network = world.network
        self._directory = directory
        self.config = Config(data_root=directory / "data", exec_root=directory / "run")
        self.disk = Disk(self.config.data_root, directory / "synced")
        self.containers = Containers(self, world)
        self.networks = Networks(self, world)
        self.no_room_for_images = False
        self.kernel = Process(self)
        """Runs the programs of containers."""
        self.daemon = self.engine = self.swarm = self._data_changes = None
        self.network.nodes[address] = self

    def volume_path(self, name):
        """Where this host keeps a volume, or the directory of a bind mount."""
        if name.startswith("/"):
            return self._directory / name.lstrip("/")
        return self.config.data_root / "volumes" / name / "_data"

    def volume_names(self):
        """With the directories of bind mounts."""
        volumes = [path.parent.name for path in self.config.data_root.glob("volumes/*/_data")]
        return sorted(volumes + [f"/srv/{path.name}" for path in self._directory.glob("srv/*")])

    @property
    def daemon_runs(self):
        return self.daemon is not None and self.daemon.alive

    async def start_daemon(self):
        self.daemon = Process(self)
        await self.daemon.spawn(self._serve())

    def kill_daemon(self):
        self.daemon.alive = False
        for health in list(taskhealth.supervised):
            if health.process is self.daemon:
                del taskhealth.supervised[health]
        # The dead daemon's connections keep their locks, so the next daemon gets copies of the databases.
        for path in [*self.config.data_root.rglob("*.db"), *self.config.data_root.rglob("*.db-*")]:
            content = path.read_bytes()
            path.unlink()
            if not path.name.endswith("-shm"):
                path.write_bytes(content)
        self.network.changed()

    def power_off(self):
        self.powered = self.kernel.alive = False
        self.containers.lose_power()
        self.disk.lose_power()
        self.kill_daemon()
        shutil.rmtree(self.config.exec_root)

    async def power_on(self):
        self.powered, self.kernel = True, Process(self)
        self.network.changed()
        await self.start_daemon()

    async def _serve(self):
        """As `daemon.daemon.Daemon`, without logs, history, the audit log and the web UI."""
        config, clock = self.config, SystemClock()
        config.data_root.mkdir(parents=True, exist_ok=True)
        config.exec_root.mkdir(exist_ok=True)
        engine = self.engine = Engine(self, clock)
        images = SwarmImages(engine, config)
        volumes = SwarmVolumes(engine, config, images.source, lambda: self.swarm.manager())
        services = [(images.run, "images", OnFailure.RESTART), (volumes.run, "volumes", OnFailure.EXIT)]
        site_routes = []
        if HAS_SITE_BACKUP:
            from api.server.routers import site
            from daemon.site.loader import Site

            site_backup = Site(engine, config, images, volumes, lambda: self.swarm.manager())
            services.append((site_backup.run, "site-backup", OnFailure.RESTART))
            site_routes = site.routes(site_backup.api)
        tasks = task_engine(engine, images.source, TunnelApi(engine, None).reach, options=False)
        for_verdicts, self._data_changes = leader.services(self._world, self, tasks, engine.containers)
        services += for_verdicts
        self.swarm = Swarm(
            config,
            tasks,
            partial(remove_task_containers, engine),
            self._description,
            clock,
            partial(engine.events.publish, scope="swarm"),
            services,
        )
        self.networks.refresh_description = self.swarm.refresh_description
        await engine.start_up()
        await volumes.start_up()
        await self.swarm.start_up()
        app = App([*self._routes(images, volumes), *site_routes], server_name="Shoal")
        self.network.listen(API_PORT, lambda end: Stream(end).attach(app.protocol_factory()()))

    def _routes(self, images, volumes):
        engine, cluster = self.engine, self.swarm
        networks = NetworkApi(self.networks, cluster, engine.events)

        async def info(request):
            return reply(request, blank(SystemInfo, name=self.name, swarm=cluster.info()))

        return [
            Route("GET", "/info", info),
            Route("GET", "/version", _version),
            Route("GET", "/build/key", _no_build_key),
            *container.routes(self.containers),
            *image.routes(engine.images),
            *network.routes(networks, self.containers),
            *volume.routes(engine.volumes),
            *swarm.routes(cluster),
            *swarm_volume.routes(volumes.api),
            *_value_routes(cluster),
            *stacks.routes(lambda: cluster.manager().stacks, images),
            *alerts.routes(lambda: cluster.manager().alerts),
            *overview.routes(cluster),
            *plan.routes(cluster, networks, images),
            *visitors.routes(self._world, self, cluster, self._data_changes),
            *wireguard.routes(cluster),
            *httpproxy.routes(cluster, SimpleNamespace()),
            *node.routes(cluster),
            *_service_routes(cluster, networks, images),
            *secret.routes(cluster),
            *task.routes(cluster),
            *task_container.routes(cluster),
            *service_logs.routes(cluster),
        ]

    def _description(self):
        return NodeDescription(
            hostname=current_process().computer.name,
            os="linux",
            architecture="x86_64",
            nano_cpus=2 * NS,
            memory_bytes=4 << 30,
            engine=EngineDescription(plugins=[("Network", "overlay"), ("Volume", "local")]),
            level=LEVEL,
            wireguard=self.networks.wireguard_report(),
        )


async def _version(request):
    return web.json_response({"Components": [{"Name": "Shoal", "Version": VERSION}]})


async def _no_build_key(request):
    """The simulated builds have no cache."""
    return web.json_response({})


def _service_routes(cluster, networks, images):
    if "networks" not in inspect.signature(service.routes).parameters:  # release 0.3.1
        return service.routes(cluster, images)
    return service.routes(cluster, networks, images)


def _value_routes(cluster):
    try:
        from api.server.routers import values
    except ImportError:  # release 0.3.1, against which the checkers are tried
        return []
    return values.routes(lambda: cluster.manager().values)
