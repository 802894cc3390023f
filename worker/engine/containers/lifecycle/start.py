"""Starting a container: root, volumes, network, process, in this order. A failed step takes back all steps before.

A start is durable once the record says running. The remains of a start cut short by a crash are removed by the next
start of the daemon: no client heard of a running container.
"""

import asyncio
import contextlib
import logging
import posixpath
import stat
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path

import msgspec
from msgspec.structs import replace

from api.errors import Conflict, Internal, InvalidArgument, ShoalError
from base.histogram import DurationHistogram
from base.supervise import to_its_end
from worker.engine.containers.config import links
from worker.engine.containers.config.binds import check_over_proc
from worker.engine.containers.config.hostconfig import parse_device_limits
from worker.engine.containers.config.security import apparmor_profile
from worker.engine.containers.deps import Deps, Layout
from worker.engine.containers.endpoints import network_ids_of, network_names_of
from worker.engine.containers.lifecycle import earlychecks, namespaces
from worker.engine.containers.lifecycle.logshipper import LogShipper
from worker.engine.containers.lifecycle.oci import StartInputs, build_settings, host_programs, process_io
from worker.engine.containers.lifecycle.populate import VolumePopulator
from worker.engine.containers.lifecycle.secretenv import SecretEnv
from worker.engine.containers.lifecycle.sources import Source, examine, prepare_bind
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.newdata import NewData
from worker.engine.containers.rootfs import layered
from worker.engine.containers.rootfs.inroot import (
    copy_up,
    make_directories,
    make_working_directory,
    read_text,
    resolve_in_root,
)
from worker.engine.containers.rootfs.rootfs import Rootfs
from worker.engine.containers.rootfs.secrets import SecretMounts
from worker.engine.containers.states import Status
from worker.engine.containers.store import Container
from worker.engine.containers.subpaths import create_subpath
from worker.engine.files import pathcalls
from worker.engine.files.root import Root
from worker.engine.interfaces import ContainerPlan, Process, Sandbox
from worker.engine.remap import Remap
from worker.engine.runtime import apparmor, cdi, users
from worker.engine.runtime.cdiedits import Edits, apply
from worker.engine.runtime.host import DeviceNode, Host, all_devices, device_node, device_nodes
from worker.engine.runtime.spec import Throttle, build, throttles_devices
from worker.engine.syscalls.clonemount import share_mount

log = logging.getLogger(__name__)

EXIT_NOT_FOUND, EXIT_NOT_EXECUTABLE, EXIT_FAILED = 127, 126, 128


class Starter:
    """Starts containers. The caller holds the container's lock."""

    def __init__(self, deps: Deps, rootfs: Rootfs, log_shipper: LogShipper, populator: VolumePopulator) -> None:
        self._deps = deps
        self._populator = populator
        self._log_shipper = log_shipper
        self._rootfs = rootfs
        self.secret_env = SecretEnv(deps.layout)
        self.secret_mounts = SecretMounts(deps.layout, deps.disk, deps.remap_of)
        self.starts = DurationHistogram()

    async def start(self, container: Container) -> Process:
        """Start the container. The caller watches the process. On failure everything is undone, the record has exit
        code and error, and the error is raised."""
        with self.starts.measure():
            return await self._start(container)

    async def _start(self, container: Container) -> Process:
        deps = self._deps
        deps.runtime.expect()
        await container.settled.wait()
        try:
            async with contextlib.AsyncExitStack() as undo:
                process = await self._create(container, undo)
                container.begin_run()
                await self._attach_waiting_clients(container, process)
                started_ns = deps.clock.now_ns()  # so that all the program's writes are later
                await deps.runtime.start(container.id)
                await deps.store.save(
                    container,
                    status=Status.RUNNING,
                    pid=process.pid,
                    exit_code=0,
                    error="",
                    oom_killed=False,
                    started_ns=started_ns,
                    finished_ns=container.record.finished_ns,
                    manually_stopped=False,
                    mounts=[mount.as_filled() for mount in container.record.mounts],
                    network_names=network_names_of(container.record, deps.networks),
                    network_ids=network_ids_of(container.record, deps.networks),
                )
                undo.pop_all()
        except ShoalError as error:
            await self._record_failure(container, error)
            raise
        except OSError as error:
            failure = Internal(f"failed to start container {container.record.name}: {error}")
            await self._record_failure(container, failure)
            raise failure from error
        container.process = process
        deps.events.publish("container", "start", container.id, container.attributes())
        return process

    async def _create(self, container: Container, undo: contextlib.AsyncExitStack) -> Process:
        """All steps up to a created process; `undo` takes them back."""
        deps = self._deps
        config, host = namespaces.with_joined_network(deps, container.record.config, container.record.host_config)
        if host.network_mode != container.record.host_config.network_mode:
            await deps.store.save(container, config=config, host_config=host)
        record = container.record
        if deps.defaults.init and host.init is None:
            record = msgspec.structs.replace(record, host_config=msgspec.structs.replace(host, init=True))
        await self._log_shipper.check(record)
        if profile := apparmor_profile(record.host_config, deps.host):
            await deps.disk.run(apparmor.ensure_profile, profile)
        await self._populator.fill_earlier(record)
        image = await deps.images.resolve(record.image_id)
        await self._rootfs.mount(record.id, image.layers, deps.remap_of(record), step=record.hidden)
        undo.push_async_callback(_undo_quietly, "unmount root", self._rootfs.unmount, record.id)
        async with contextlib.AsyncExitStack() as made_for_runtime:
            container.new_data = NewData(record.config.volumes or ()) if earlychecks.is_eligible(record) else None
            sources = await self._prepare_sources(record, container.new_data, undo, made_for_runtime)
            linked = await namespaces.resolve_links(deps, record)
            request = namespaces.network_request(deps, record, linked=linked)
            undo.push_async_callback(_undo_quietly, "detach network", deps.networks.detach, record.id)
            try:
                async with asyncio.TaskGroup() as group:
                    placed: asyncio.Future[Sandbox] = asyncio.get_running_loop().create_future()
                    attaching = group.create_task(
                        deps.networks.attach(request, partial(_resolve_sandbox_future, placed))
                    )
                    around = await self._gather_start_inputs(record, image.layers, sources, placed)
                    files = self.secret_mounts.provide_mounts(record, host_programs(record, deps.host))
                    around = replace(
                        around,
                        private_env=[*container.private_env, *await self.secret_env.prepare_for_start(record)],
                        link_env=[line for link in linked for line in links.link_variables(record.name, link)],
                        secret_paths=await made_for_runtime.enter_async_context(files),
                    )
                    if self._needs_links(record):
                        await attaching
                    try:
                        process = await deps.runtime.create(self._build_container_plan(record, around))
                    except ShoalError:
                        await attaching  # a network that fails takes the namespace away, and is the cause to report
                        raise
                    undo.push_async_callback(_undo_quietly, "delete container", deps.runtime.delete, record.id)
            except BaseExceptionGroup as errors:
                raise errors.exceptions[0] from None
        if around.ipc_owner:  # POSIX shared memory consists of files: sharing the mount shares the memory
            await deps.disk.run(share_mount, around.ipc_owner, process.pid, "/dev/shm")
        return process

    def _needs_links(self, record: ContainerRecord) -> bool:
        """Whether the runtime needs the container's links, and not only the namespace. Else the links are made while
        the runtime works."""
        host_config = record.host_config
        return namespaces.shapes_links(host_config.sysctls or {}) or self._deps.runtime.looks_for_links(
            host_config.runtime
        )

    def _build_container_plan(self, record: ContainerRecord, around: StartInputs) -> ContainerPlan:
        deps = self._deps
        fence = deps.store.get(record.id).fence
        return ContainerPlan(
            id=record.id,
            bundle=deps.layout.bundle(record.id),
            spec=apply(build(build_settings(record, deps.layout, around, deps.host), deps.host), around.edits),
            io=replace(
                process_io(record, deps.layout),
                owner=deps.remap_of(record).ids.root,
                fence=fence,
            ),
            exit_file=deps.layout.exit_file(record.id),
            runtime=record.host_config.runtime,
        )

    async def _prepare_sources(
        self,
        record: ContainerRecord,
        new_data: NewData | None,
        undo: contextlib.AsyncExitStack,
        made_for_runtime: contextlib.AsyncExitStack,
    ) -> dict[str, Source]:
        """Mount the volumes, make missing bind sources. Returns the source of each destination. `made_for_runtime`
        takes away what nobody needs once the runtime has made the container."""
        deps = self._deps
        root, remap = deps.layout.merged_root(record.id), deps.remap_of(record)
        sources: dict[str, Source] = {}
        for mount in record.mounts:
            if mount.type == "volume":
                whole = await deps.volumes.mount(mount.name, record.id, mount.event_attributes())
                undo.push_async_callback(_undo_quietly, "unmount volume", deps.volumes.unmount, mount.name, record.id)
                if mount.creates_subpath:
                    await pathcalls.run(whole, partial(create_subpath, whole, mount.subpath))
                path = await made_for_runtime.enter_async_context(deps.subpaths.mount_subpath(whole, mount.subpath))
                sources[mount.destination] = await examine(path, whole)
                if new_data is not None and mount.rw:
                    await new_data.record_mount(whole, mount.destination, mount.subpath)
                if mount.copy_up:
                    await pathcalls.run_long([whole], partial(copy_up, root, mount.destination, path))
            elif mount.type == "image":
                layers = (await deps.images.resolve(mount.source)).layers
                whole = await made_for_runtime.enter_async_context(deps.subpaths.mount_image(layers, remap))
                path = await made_for_runtime.enter_async_context(deps.subpaths.mount_subpath(whole, mount.subpath))
                sources[mount.destination] = await examine(path, whole)
            elif mount.type == "bind":
                if stand_in := await deps.docker_paths.of(mount.source):
                    mount = msgspec.structs.replace(mount, source=str(stand_in))
                sources[mount.destination] = await prepare_bind(mount, remap, deps.layout.data_root)
                if new_data is not None and mount.rw:
                    await new_data.record_mount(Path(mount.source), mount.destination)
        return sources

    async def _gather_start_inputs(
        self,
        record: ContainerRecord,
        layers: Sequence[Path],
        sources: dict[str, Source],
        placed: asyncio.Future[Sandbox],
    ) -> StartInputs:
        deps, host_config = self._deps, record.host_config
        edits: list[Edits] = []
        if host_config.device_requests:
            edits = await deps.disk.run(cdi.resolve_edits, host_config.device_requests, deps.defaults.cdi_spec_dirs)
        pid_ns = namespaces.resolve_namespace(deps, host_config.pid_mode, "pid")
        ipc_ns = namespaces.resolve_namespace(deps, host_config.ipc_mode, "ipc")
        for path in _device_paths(record):  # `_prepare_root` reads them in a shared thread
            await pathcalls.probe(path)
        # A single job in a thread: each change of thread costs as much as the whole job. It ends before the root is
        # unmounted.
        preparing = deps.disk.run(_prepare_root, record, deps.layout, deps.remap_of(record), sources, deps.host, layers)
        identity, devices, throttles, limits = await to_its_end(preparing)
        sandbox = await placed
        return StartInputs(
            identity=identity,
            sandbox=sandbox,
            sources={destination: source.path for destination, source in sources.items()},
            flat={destination for destination, source in sources.items() if source.flat},
            limits=limits,
            devices=devices,
            edits=edits,
            throttles=throttles,
            pid_ns=pid_ns,
            ipc_ns=ipc_ns,
            ipc_owner=int(ipc_ns.split("/")[2]) if ipc_ns.startswith("/") else 0,
            cgroup_parent=deps.cgroup_parent,
            remap=deps.remap_of(record),
        )

    async def _attach_waiting_clients(self, container: Container, process: Process) -> None:
        """Connect waiting clients before the process can write a byte."""
        waiting, container.pending = container.pending, []
        for future in waiting:
            if not future.done():
                future.set_result(await process.attach())

    async def _record_failure(self, container: Container, error: ShoalError) -> None:
        code = exit_code_of(error.message)
        if not error.message.startswith("OCI runtime"):  # there was no program: the last one's code still counts
            code = container.record.exit_code or code
        deps = self._deps
        await deps.store.save(container, pid=0, exit_code=code, error=error.message)
        container.run_ended.set()
        waiting, container.pending = container.pending, []
        for future in waiting:
            if not future.done():
                future.set_exception(Conflict(f"container {container.id} did not start: {error.message}"))
                future.exception()  # nobody may ask any more: a build has given up its output
        deps.events.publish("container", "die", container.id, container.attributes(exitCode=str(code)))


def exit_code_of(message: str) -> int:
    """The exit code of a failed start, derived from the message as clients do."""
    if not message.startswith("OCI runtime"):  # the command had no part in it
        return EXIT_FAILED
    if any(text in message for text in ("executable file not found", "no such file or directory", "not a directory")):
        return EXIT_NOT_FOUND
    if "permission denied" in message or "is a directory" in message:
        return EXIT_NOT_EXECUTABLE
    return EXIT_FAILED


def _resolve_sandbox_future(future: asyncio.Future[Sandbox], sandbox: Sandbox) -> None:
    if not future.done():  # a start that was given up waits no more
        future.set_result(sandbox)


async def _undo_quietly(what: str, step: Callable[..., Awaitable[None]], *args: object) -> None:
    """Take a step back. A failure is logged, and the other steps are still taken."""
    try:
        await step(*args)
    except (ShoalError, OSError) as error:
        log.warning("undoing a failed start: step failed step=%s error=%s", what, error)


def _prepare_root(
    record: ContainerRecord,
    layout: Layout,
    remap: Remap,
    sources: dict[str, Source],
    host: Host,
    layers: Sequence[Path],
) -> tuple[users.Identity, list[DeviceNode], dict[str, list[Throttle]], dict[str, tuple[str, ...]]]:
    """Look up the user, the devices, and what the mounts of `sources` forbid; make the working directory and a fresh
    bundle."""
    config, host_config, root = record.config, record.host_config, layout.merged_root(record.id)
    # Devices first: dockerd reports a missing device before a missing user.
    devices, throttles = _list_devices(record), device_throttles(parse_device_limits(host_config), host)
    passwd, group = read_text(root, "/etc/passwd"), read_text(root, "/etc/group")
    identity = users.resolve(config.user, passwd, group, host_config.group_add or [])
    make_working_directory(record, root, remap)
    for source in sources.values():
        if source.propagation_error:
            raise Internal(source.propagation_error)
    # After all that can refuse the start: `docker diff` shows mount points.
    _mount_points(record, root, remap, sources)
    layout.exit_file(record.id).unlink(missing_ok=True)
    layout.bundle(record.id).mkdir(parents=True, exist_ok=True)
    limits = {destination: source.limits for destination, source in sources.items()}
    limits |= _modes_below(record, root, layers)
    return identity, devices, throttles, limits


def _mount_points(record: ContainerRecord, root: Root, remap: Remap, sources: dict[str, Source]) -> None:
    """Make the mount points as dockerd does; the runtime would set their sticky bit."""
    wanted = [
        mount.destination for mount in record.mounts if mount.type == "tmpfs" or sources[mount.destination].is_directory
    ]
    tmpfs = list(record.host_config.tmpfs or {})
    for path in [*wanted, *tmpfs, *map(posixpath.dirname, record.secret_paths)]:
        with contextlib.suppress(InvalidArgument, OSError):  # the runtime reports bad mount points in better words
            make_directories(root, path, remap)
    # Checked again in the image: a link may lead to a forbidden path.
    others = [(path, "") for path in [*tmpfs, *record.secret_paths]]
    for path, source in [(mount.destination, mount.source) for mount in record.mounts] + others:
        check_over_proc(resolve_in_root(root, path), source)


def _modes_below(record: ContainerRecord, root: Root, layers: Sequence[Path]) -> dict[str, tuple[str, ...]]:
    """A tmpfs takes the mode of the image's directory below it. Directories that only a start has made count for
    nothing: every user may write there, at each start. Nor do those that another tmpfs hides."""
    modes: dict[str, tuple[str, ...]] = {}
    targets = [*(record.host_config.tmpfs or {}), *(m.destination for m in record.mounts if m.type == "tmpfs")]
    paths = {target: resolve_in_root(root, target) for target in targets}
    for target, path in paths.items():
        if any(path.startswith(f"{other}/") for other in paths.values()):
            continue
        # By `layered`, which follows no link to the host's directories.
        in_image = layered.find(list(map(str, layers)), path)
        if in_image is not None and in_image.is_directory and (present := root.stat_directory(path)) is not None:
            modes[target] = (f"mode={stat.S_IMODE(present.st_mode):o}",)
    return modes


def _device_paths(record: ContainerRecord) -> list[str]:
    limited = [path for devices in parse_device_limits(record.host_config).values() for path, _ in devices]
    return [*(device.path_on_host for device in record.host_config.devices or []), *limited]


def _list_devices(record: ContainerRecord) -> list[DeviceNode]:
    host_config = record.host_config
    nodes = all_devices() if host_config.privileged else []
    wanted = [
        node
        for device in host_config.devices or []
        # A privileged container has all devices at their usual paths, and dockerd ignores such a request.
        if not (host_config.privileged and device.path_in_container == device.path_on_host)
        for node in device_nodes(device.path_on_host, device.path_in_container, device.cgroup_permissions or "rwm")
    ]
    replaced = {node.path for node in wanted}
    return [node for node in nodes if node.path not in replaced] + wanted


def device_throttles(wanted: dict[str, list[tuple[str, int]]], host: Host) -> dict[str, list[Throttle]]:
    """Without the limits that this machine lacks: their devices need not be there."""
    return {
        name: [
            Throttle(node.major, node.minor, value) for node, value in ((device_node(path), n) for path, n in devices)
        ]
        for name, devices in wanted.items()
        if throttles_devices(name, host)
    }
