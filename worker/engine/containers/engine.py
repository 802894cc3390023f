"""`Containers`: the facade for containers, joined from small classes: `self.stop` is `Lifecycle.stop`.

Promises to callers: every change is durable when the call returns; `list` and `inspect` never wait for the start or
stop of a container; `close` leaves containers running, and `start_up` finds them again.
"""

import logging
from collections import Counter
from pathlib import Path

from msgspec.structs import replace

from api.errors import Internal
from api.types.endpoint import EndpointSettings
from worker.engine.containers.assets.staticfiles import StaticFiles
from worker.engine.containers.config.hostconfig import check_cgroup_parent
from worker.engine.containers.config.signals import parse_signal
from worker.engine.containers.deps import Deps
from worker.engine.containers.endpoints import networks_of
from worker.engine.containers.inspect.changes import Changes
from worker.engine.containers.inspect.details import Inspector
from worker.engine.containers.inspect.listing import Lister
from worker.engine.containers.inspect.stats import Stats
from worker.engine.containers.inspect.top import Top
from worker.engine.containers.io.archive import Archiver
from worker.engine.containers.io.attach import Attacher
from worker.engine.containers.io.export import Exporter
from worker.engine.containers.io.logs import Logs
from worker.engine.containers.lifecycle.attachments import Attachments
from worker.engine.containers.lifecycle.create import Creator
from worker.engine.containers.lifecycle.execs import Execs
from worker.engine.containers.lifecycle.health import HealthChecks
from worker.engine.containers.lifecycle.logshipper import LogShipper
from worker.engine.containers.lifecycle.operations import Lifecycle
from worker.engine.containers.lifecycle.orphans import Orphans
from worker.engine.containers.lifecycle.populate import VolumePopulator
from worker.engine.containers.lifecycle.prune import Pruner
from worker.engine.containers.lifecycle.remove import Remover
from worker.engine.containers.lifecycle.restore import Restorer
from worker.engine.containers.lifecycle.start import Starter
from worker.engine.containers.lifecycle.supervisor import Supervisor
from worker.engine.containers.lifecycle.update import Updater
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.rootfs.rootfs import Rootfs
from worker.engine.containers.rootfs.sizes import Sizes
from worker.engine.containers.store import Container
from worker.engine.files.root import Root
from worker.engine.interfaces import Fence
from worker.engine.logs.drivers.options import check_files, log_config
from worker.engine.runtime import apparmor

log = logging.getLogger(__name__)


class Containers:
    """One per engine. `ref` is an id, a name (with or without slash) or a unique id prefix; an unknown `ref` raises
    NotFound."""

    def __init__(self, deps: Deps) -> None:
        # `start_up` looks whether a plugin of that name is there.
        deps.log_default = log_config(deps.log_default, find_plugin=lambda name: None)
        check_files(deps.log_default)
        check_cgroup_parent(deps.cgroup_parent)
        self._deps = deps
        self._rootfs = rootfs = Rootfs(deps.layout, deps.disk, docker_layout=deps.defaults.replace_docker)
        self._log_shipper = log_shipper = LogShipper(deps)
        sizes, logs = Sizes(deps), Logs(deps)
        populator = VolumePopulator(deps, rootfs)
        starter = Starter(deps, rootfs, log_shipper, populator)
        self.secret_mounts, self.starts = starter.secret_mounts, starter.starts
        self.secret_env = starter.secret_env
        self.execs = Execs(deps)
        health = HealthChecks(deps, self.execs)
        self.health_checks, self.wait_for_health_change = health.checks, health.wait_for_change
        self.get_early_health_ns = health.get_early_ns

        def began(container: Container) -> None:
            health.start_watching(container)
            log_shipper.start_shipping(container)

        runs = Supervisor(deps, rootfs, starter, self.execs, began)
        self.host_kills = runs.host_kills
        lifecycle = Lifecycle(deps, runs)
        remover = Remover(deps, rootfs, lifecycle, self.execs, log_shipper, populator)
        runs.over = remover.remove_after_end
        attachments = Attachments(deps)
        self.unknown = Orphans(deps, rootfs)
        self._restorer = Restorer(
            deps, rootfs, self.unknown, self.secret_mounts, runs, remover, attachments, self.execs
        )
        self._archiver = archiver = Archiver(deps, rootfs, populator)

        self.returned = self._restorer.wait_for_restarts
        self.create = Creator(deps, rootfs).create
        self.start, self.stop, self.restart = lifecycle.start, lifecycle.stop, lifecycle.restart
        self.kill, self.end_all = lifecycle.kill, lifecycle.end_all
        self.was_stopped = lifecycle.was_stopped
        self.pause, self.unpause = lifecycle.pause, lifecycle.unpause
        self.wait, self.waiter = lifecycle.wait, lifecycle.register_waiter
        self.rename, self.resize = lifecycle.rename, lifecycle.resize
        self.update = Updater(deps).update
        self.remove = remover.remove
        self.clear_layer = remover.clear_layer
        self.prune = Pruner(deps, remover, sizes).prune
        self.connect_network, self.disconnect_network = attachments.connect, attachments.disconnect

        self.get = deps.store.get
        self.list = Lister(deps, sizes).list
        self.inspect = Inspector(deps, sizes).inspect
        self.top = Top(deps).top
        changes = Changes(deps, rootfs)
        self.changes, self.written = changes.changes, changes.writable_layer
        stats = Stats(deps)
        self.stats = stats.read
        self.counters = stats.counters
        self.export = Exporter(deps, rootfs).export
        self.archive_stat, self.archive_get, self.archive_put = archiver.stat, archiver.get, archiver.put
        static_files = StaticFiles(deps, rootfs)
        self.add_static_files, self.find_missing_directories = static_files.add, static_files.find_missing_directories
        self.digest_directory = static_files.digest_directory
        self.logs, self.log_lines, self.log_attributes = logs.open, logs.lines, logs.attributes
        self.json_logs = logs.open_json
        attacher = Attacher(deps, logs)
        self.attach = attacher.attach
        self.wait_for_attach = attacher.wait_for_attach

    async def start_up(self) -> None:
        """Load the records, adopt running containers, remove leftovers, start containers by their restart policies."""
        log_config(self._deps.log_default, find_plugin=self._deps.find_log_plugin)
        if self._deps.host.apparmor_default:
            try:
                await self._deps.disk.run(apparmor.load)
            except Internal as error:  # each start of a container tries again
                log.error("containers can't start without their profile error=%s", error.message)
        elif self._deps.host.apparmor:
            log.warning("AppArmor is on, but apparmor_parser is missing: containers have no profile of their own")
        await self._restorer.restore()
        for container in self._deps.store.all():
            self._log_shipper.start_shipping(container)

    async def close(self) -> None:
        """Stop watching; containers run on."""
        await self._deps.owner.close()
        self._archiver.close()
        await self._rootfs.close()
        self._deps.disk.close()

    def users_of_log_driver(self, driver: str) -> list[str]:
        """The names of running containers whose log driver is this plugin."""
        deps = self._deps
        return [
            container.record.name
            for container in deps.store.all()
            if container.running and deps.plugins.driver_name(container.record.host_config.log_config.type) == driver
        ]

    def set_fence(self, ref: str, lease: Path, grace_s: float) -> None:
        """From its next start by this daemon, the container is stopped when the lease in this file ends."""
        container = self.get(ref)
        container.fence = Fence(str(lease), parse_signal(container.record.config.stop_signal or "SIGTERM"), grace_s)

    def upper(self, ref: str) -> Root:
        """The directory with the container's own files above its image, in overlayfs's form."""
        return self._deps.layout.upper(self.get(ref).id)

    def records(self) -> list[ContainerRecord]:
        return [container.record for container in self._deps.store.all()]

    def image_names(self) -> list[tuple[str, str]]:
        """See `ImageStore.named_by_containers`."""
        return [(record.config.image, record.image_id) for record in self.records()]

    def fixed_addresses(self) -> list[tuple[str, EndpointSettings]]:
        """See `NetworkStore.fixed_addresses`. A container's own MAC address is for its first network, which changes
        when it leaves one, so it counts on all of them."""
        return [
            (network, replace(settings, mac_address=mac))
            for record in self.records()
            for network, settings in networks_of(record, None).items()
            if (mac := settings.mac_address or record.config.mac_address) or settings.ipam_config is not None
        ]

    def running_records(self) -> list[ContainerRecord]:
        return [container.record for container in self._deps.store.all() if container.running]

    def unsent_logs(self) -> list[tuple[ContainerRecord, str]]:
        """See `LogShipper.unsent`."""
        return self._log_shipper.unsent()

    def log_files(self) -> list[tuple[ContainerRecord, Path]]:
        return [(record, self._deps.layout.log(record.id)) for record in self.records()]

    def states(self) -> Counter[str]:
        """How many containers are in each state."""
        return Counter(
            container.record.status.value for container in self._deps.store.all() if not container.record.hidden
        )

    def has_terminal(self, ref: str) -> bool:
        """The output of a container with a terminal is one stream, without frames."""
        return self.get(ref).record.config.tty
