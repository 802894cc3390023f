"""A host's containers, below the interface that tasks and volume copies use, and the program that they all run.

The variable ROLE says what the program does. `db` appends a row to its volume when it starts and when it stops. `job`
ends after a moment, unless HANG is set. Every other role serves until it is stopped. A BROKEN build exits at once.
LISTENS makes a server open its port `late`, or only on `loopback`. `behaviors.py` has the programs that start slowly,
fail their health check, or need another service.
"""

import asyncio
import functools
import time
import typing
from dataclasses import dataclass, field
from types import SimpleNamespace

import msgspec

from api.errors import Conflict, NotFound, NotModified
from api.types.container import (
    ContainerInspect,
    ContainerState,
    ContainerSummary,
    CreateResponse,
    Health,
    HealthResult,
    MountPoint,
)
from base.clock import NS, rfc3339nano
from base.ids import hex_id
from tests.simulation.system import behaviors, visitors
from worker.engine.runtime.fence import REASON as FENCED

SERVICE_LABEL = "com.docker.swarm.service.name"
DATA_PATH = "/data"
ROWS = "rows"
STOP_S = {"db": 4.0}
"""By role. A database takes its time, so a successor that does not wait overlaps it."""
HEALTHY_S = 1.0
JOB_S = 2.0
LATE_S = 20.0


_fields_of = functools.cache(msgspec.structs.fields)


def blank(kind, **fields):
    """A struct whose other required fields have empty values."""
    for described in _fields_of(kind):
        if described.required and described.name not in fields:
            fields[described.name] = _empty(typing.get_origin(described.type) or described.type)
    return kind(**fields)


def _empty(kind):
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return blank(kind)
    return kind() if kind in (str, int, bool, list, dict) else None


@dataclass(eq=False)
class Container:
    id: str
    name: str
    host: object
    labels: dict
    env: dict
    """Of the image and of the container."""
    mounts: list
    health_check: object
    """The settings, or None."""
    hostname: str = ""
    status: str = "created"
    health: str = ""
    started_ns: int = 0
    exit_code: int = 0
    error: str = ""
    stopping: bool = False
    has_waited: bool = False
    is_ready: bool = False
    """Its program has finished its start."""
    has_port: bool = False
    """It listens, which a database also does during its recovery."""
    failing_streak: int = 0
    fence: tuple | None = None
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    thawed: asyncio.Event = field(default_factory=asyncio.Event)
    launching_execs: int = 0
    program: asyncio.Task | None = None

    @property
    def running(self):
        return self.status in ("running", "paused")

    @property
    def serving(self):
        return self.running and not self.stopping and self.health in ("", "healthy") and self.accepts

    @property
    def accepts(self):
        if self.env.get("STARTS") and not self.is_ready:
            return False
        return self.env.get("LISTENS") != "loopback" and (self.has_waited or self.env.get("LISTENS") != "late")

    @property
    def service(self):
        return self.labels[SERVICE_LABEL]

    @property
    def slot(self):
        return self.name.split(".")[1]

    @property
    def role(self):
        return self.env["ROLE"]

    @property
    def data_volume(self):
        """The name of the volume, or the path of the directory."""
        return next((mount.name or mount.source for mount in self.mounts if mount.destination == DATA_PATH), "")

    @property
    def volumes(self):
        return [mount for mount in self.mounts if mount.type == "volume"]

    def notify(self):
        self.changed.set()
        self.changed = asyncio.Event()

    def __str__(self):
        return f"{self.service}.{self.slot} (build {self.env['BUILD']}) on {self.host.name}"


class Containers:
    """Outlives the daemon, as real containers do. `engine` is that of the present daemon."""

    def __init__(self, host, world):
        self._host, self._world, self._observer = host, world, world.observer
        self.all = {}
        self.engine = None
        self.needs_recovery = set()
        """The volumes whose database has not been stopped in an orderly way."""
        self.secret_mounts, self.secret_env, self.execs = SimpleNamespace(), SimpleNamespace(), None

    def running(self):
        return [container for container in self.all.values() if container.running]

    def get(self, ref):
        if ref not in self.all:
            raise NotFound(f"No such container: {ref}")
        return self.all[ref]

    async def adopt(self, engine):
        """At each start of the daemon."""
        self.engine = engine
        await engine.volumes.reconcile(set(self.all), {container.id for container in self.running()})
        for container in self.running():
            for mount in container.volumes:
                await engine.volumes.mount(mount.name, container.id)

    def lose_power(self):
        for container in self.running():
            container.status, container.exit_code = "exited", 255
            container.error = "the container ended while the daemon was away"

    # --- what the daemon asks ---------------------------------------------------------------------------------------

    async def create(self, name, body, options):
        if any(container.name == name for container in self.all.values()):
            raise Conflict(f'Conflict. The container name "/{name}" is already in use')
        image, container_id = await self.engine.store.resolve(options.image_id or body.image), hex_id()
        sources = dict.fromkeys(image.config.get("Volumes") or (), ("", True))
        sources |= {mount.target: (mount.source, not mount.read_only) for mount in body.host_config.mounts}
        mounts = []
        for path, (source, writable) in sources.items():
            if source.startswith("/"):
                self._host.volume_path(source).mkdir(parents=True, exist_ok=True)
                mounts.append(MountPoint(type="bind", source=source, destination=path, rw=writable))
                continue
            volume = await self.engine.volumes.ensure(source, "", {}, {})
            await self.engine.volumes.hold(volume.name, container_id)
            mounts.append(
                MountPoint(
                    type="volume",
                    name=volume.name,
                    source=str(self._host.volume_path(volume.name)),
                    destination=path,
                    rw=writable,
                )
            )
        await self.engine.store.hold(image.id, container_id)
        env = dict(line.split("=", 1) for line in [*image.config["Env"], *(body.env or ())])
        env["IMAGE"] = image.id
        self.all[container_id] = Container(
            container_id, name, self._host, body.labels, env, mounts, body.healthcheck, body.hostname
        )
        return CreateResponse(id=container_id)

    async def connect_network(self, ref, network, settings):
        self.get(ref)

    def set_fence(self, ref, lease, grace_s):
        self.get(ref).fence = lease, grace_s

    async def start(self, ref):
        container = self.get(ref)
        if container.running:
            raise NotModified("the container runs")
        for mount in container.volumes:
            await self.engine.volumes.mount(mount.name, ref)
        container.stopping = container.is_ready = container.has_port = container.has_waited = False
        container.exit_code, container.error, container.failing_streak = 0, "", 0
        container.status, container.health = "running", "starting" if container.health_check else ""
        container.started_ns = time.time_ns()
        self._observer.started(container)
        if container.program is not None:
            container.program.cancel()  # of the run before
        container.program = self._host.kernel.spawn(self._program(container))
        if container.fence is not None:
            self._host.kernel.spawn(self._stop_when_lease_ends(container, *container.fence))

    async def stop(self, ref, timeout_s):
        container = self.get(ref)
        if not container.running:
            raise NotModified("the container has stopped")
        if not container.stopping:
            container.stopping = True
            self._host.kernel.spawn(self._shut_down(container, timeout_s))
        await self.wait(ref)

    async def wait(self, ref):
        container = self.get(ref)
        while container.running:
            await container.changed.wait()
        for mount in container.volumes:
            await self.engine.volumes.unmount(mount.name, ref)
        return container.exit_code

    async def wait_for_health_change(self, ref, known):
        container = self.get(ref)
        while container.running and container.health == known:
            await container.changed.wait()
        if not container.running:
            await self.wait(ref)

    def was_stopped(self, ref):
        return self.get(ref).stopping

    def get_early_health_ns(self, ref):
        """The check of an ordinary program passes after a second, whatever its interval is."""
        container = self.get(ref)
        if container.env.get("STARTS"):
            return 0
        return max(container.health_check.interval - int(HEALTHY_S * NS), 0)

    async def remove(self, ref, *, force=False, volumes=False):
        container = self.get(ref)
        self.end(container, 137)
        await self.wait(ref)
        await self.engine.store.release(container.env["IMAGE"], ref)
        for mount in container.volumes:
            await self.engine.volumes.release(mount.name, ref)
            record = self.engine.volumes.find(mount.name)
            if volumes and record is not None and record.anonymous and not record.holders and record.claim is None:
                await self.engine.volumes.remove(mount.name)
        self.all.pop(ref, None)

    async def pause(self, ref):
        self._change_status(ref, "running", "paused")

    async def unpause(self, ref):
        self._change_status(ref, "paused", "running")

    def _change_status(self, ref, before, after):
        if self.get(ref).status != before:
            raise Conflict(f"container {ref} is not {before}")
        self.all[ref].status = after

    async def inspect(self, ref, size=False):
        container = self.get(ref)
        state = blank(ContainerState, status=container.status, running=container.running, error=container.error)
        state.exit_code, state.pid = container.exit_code, 7 if container.running else 0
        state.started_at = rfc3339nano(container.started_ns)
        if container.health:
            exit_code, output = behaviors.check_result(container)
            log = [HealthResult(start="", end="", exit_code=exit_code, output=output)]
            streak = container.failing_streak
            state.health = Health(status=container.health, failing_streak=streak, log=log if streak else [])
        inspected = blank(ContainerInspect, id=ref, state=state, mounts=container.mounts)
        inspected.config.healthcheck = container.health_check
        return inspected

    async def list(self, *, all=False, filters, **options):
        return [
            blank(
                ContainerSummary,
                id=container.id,
                names=[f"/{container.name}"],
                labels=container.labels,
                state=container.status,
                mounts=container.mounts,
            )
            for container in self.all.values()
            if (all or container.running) and _matches(container, filters)
        ]

    def counters(self, pid):
        return None

    def log_attributes(self, ref):
        raise NotFound("simulated containers have no logs")

    # --- the program ------------------------------------------------------------------------------------------------

    async def _program(self, container):
        is_doomed = container.slot in self._world.crashing_slots.get(container.service, ())
        is_doomed |= container.role == "web" and self._world.site_crashes
        if is_doomed or container.env.get("BROKEN") or behaviors.lacks_dependency(container, self._world):
            await asyncio.sleep(0.5)
            self.end(container, 1)
        elif container.role == "job":
            await asyncio.sleep(JOB_S)
            if not container.env.get("HANG"):
                self.end(container, 0)
        else:
            self._write_row(container)
            if container.env.get("STARTS"):
                await behaviors.start(container, self._host, self._world)
                return
            container.has_port = container.role != "worker" and container.env.get("LISTENS") != "late"
            await asyncio.sleep(HEALTHY_S)
            if container.health:
                container.health = "healthy"
                container.notify()
            if container.env.get("FAILS") == visitors.AFTER_12_S:
                await asyncio.sleep(visitors.CRASH_S)
                self.end(container, 1)
            if container.env.get("FAILS") == behaviors.ENDS_AT_ONCE:
                self.end(container, 0)
            if container.env.get("FAILS") == behaviors.ENDS_AFTER_8_S:
                await asyncio.sleep(behaviors.END_S)
                self.end(container, 0)
            if container.env.get("LISTENS") == "late":
                await asyncio.sleep(LATE_S)
                container.has_waited = container.has_port = True

    async def _stop_when_lease_ends(self, container, lease, grace_s):
        """As the container's monitor does."""
        while container.running and (left_s := float(lease.read_text()) - self._host.network.loop.time()) > 0:
            await asyncio.sleep(left_s + 0.1)
        if container.running:
            container.stopping, container.error = True, FENCED
            await self._shut_down(container, grace_s)

    async def _shut_down(self, container, timeout_s):
        ignores_signal = container.env.get("FAILS") == behaviors.IGNORES_SIGTERM
        await asyncio.sleep(timeout_s if ignores_signal else min(STOP_S.get(container.role, 0.2), timeout_s))
        if container.running:
            self._write_row(container)
            if container.is_ready:
                self.needs_recovery.discard(container.data_volume)
            self.end(container, 143)

    def _write_row(self, container):
        if container.role == "db" and container.data_volume and not container.env.get("BROKEN"):
            path = self._host.volume_path(container.data_volume) / ROWS
            with path.open("a") as file:
                file.write(f"{self._observer.next_row(container)}\n")
            self._host.disk.sync_file(path)  # as a database does before it acknowledges a row

    def end(self, container, exit_code):
        if container.running:
            container.status, container.exit_code = "exited", exit_code
            self._observer.exited(container)
            container.notify()


def _matches(container, filters):
    labels = [*container.labels, *(f"{name}={value}" for name, value in container.labels.items())]
    values = {"id": [container.id], "label": labels, "volume": [mount.name for mount in container.mounts]}
    return all(set(wanted) & set(values.get(name, ())) for name, wanted in filters.items())
