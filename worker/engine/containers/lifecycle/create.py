"""Creating a container: everything is checked before anything is made, and a failed step takes back all steps
before."""

import contextlib
import logging
import socket
from collections.abc import Collection

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument, NotFound
from api.types.container import TASK_ID_LABEL, CreateBody, CreateOptions, CreateResponse, HostConfig
from api.types.endpoint import EndpointSettings
from base import cpus
from base.ids import hex_id, short_id
from worker.engine.containers.config import mounts
from worker.engine.containers.config.binds import check_destination, check_over_proc
from worker.engine.containers.config.config import check_command, check_own, command_line, merge_config
from worker.engine.containers.config.conflicts import check_conflicts, check_removal
from worker.engine.containers.config.hostconfig import (
    check_isolation,
    check_options,
    check_realtime,
    normalise,
    parse_device_limits,
    precheck,
    storage_size,
)
from worker.engine.containers.config.links import check_links, check_target, is_on_default_bridge, parse_link
from worker.engine.containers.config.names import check_name
from worker.engine.containers.config.security import disable_label_if_shared
from worker.engine.containers.deps import Deps
from worker.engine.containers.endpoints import network_names_of
from worker.engine.containers.lifecycle.namespaces import network_request, with_joined_network
from worker.engine.containers.lifecycle.oci import build_resources, tmpfs_options
from worker.engine.containers.lifecycle.sources import check_exists
from worker.engine.containers.model import BUILD_LABEL, ContainerRecord, MountRecord
from worker.engine.containers.rootfs.layered import check_volume_targets, check_working_directory
from worker.engine.containers.rootfs.rootfs import Rootfs
from worker.engine.containers.store import Container
from worker.engine.images.platforms import HOST, Platform, choose_best, describe_mismatch, parse_platform
from worker.engine.interfaces import ImageView, Networks
from worker.engine.logs.drivers.options import check_files, log_config
from worker.engine.runtime import spec
from worker.engine.runtime.host import memory_nodes

log = logging.getLogger(__name__)


class Creator:
    """POST /containers/create."""

    def __init__(self, deps: Deps, rootfs: Rootfs) -> None:
        self._deps = deps
        self._rootfs = rootfs

    async def create(self, name: str | None, body: CreateBody, options: CreateOptions | None = None) -> CreateResponse:
        """Make a container, durable on return. Raises NotFound (image, network), Conflict (name), InvalidArgument and
        NotSupported (fields).

        Of several errors, the first in dockerd's order is reported: programs react to some of them, as to a taken name
        or a missing image.
        """
        options = options or CreateOptions()
        if not body.image:
            raise InvalidArgument("No image specified: Image is empty")
        host, warnings = await self._resolve_settings(body)
        image = await self._resolve_image(options.image_id or body.image, options.platform, warnings)
        warnings += options.warnings
        config = merge_config(body, image.config if options.image_volumes else {**image.config, "Volumes": None})
        if config.stop_timeout is msgspec.UNSET and self._deps.defaults.stop_timeout is not None:
            config.stop_timeout = self._deps.defaults.stop_timeout
        if config.domainname and host.uts_mode == "host":
            warnings.append("Domainname is discarded: with the UTS mode host, the container has the host's names")
        endpoints = _requested_endpoints(body, host, self._deps.networks)
        record = ContainerRecord(
            id=hex_id(),
            name=name or "",
            created_ns=self._deps.clock.now_ns(),
            image_id=image.id,
            config=config,
            host_config=host,
            endpoints=endpoints,
            left_mode=_replaces_mode(endpoints, host.network_mode),
            path="",
            hidden=options.hidden,
            secret_paths=[check_destination(path) for path in options.secret_paths],
            secret_env=options.secret_env,
        )
        warnings += await self._check_networks(record)
        record = msgspec.structs.replace(record, network_names=network_names_of(record, self._deps.networks))
        check_command(config)
        host = self._resolve_container_modes(host, "ipc_mode", "pid_mode")
        host.log_config = log_config(host.log_config, self._deps.log_default, self._deps.find_log_plugin)
        host.security_opt = disable_label_if_shared(host)
        checked = check_name(name) if name else None
        self._deps.runtime.expect()  # most containers are started at once
        with self._deps.store.reserve(checked, record.id) as chosen:
            record = msgspec.structs.replace(record, name=chosen, host_config=host)
            return await self._create(record, image, options, warnings)

    async def _resolve_settings(self, body: CreateBody) -> tuple[HostConfig, list[str]]:
        """The host configuration with all defaults, and warnings in dockerd's order. Raises InvalidArgument for
        settings that can't be, whatever else is on this host."""
        deps, host = self._deps, body.host_config
        check_conflicts(body, host)
        check_isolation(host)
        check_realtime(host, supported=deps.host.realtime)
        check_own(body)
        check_removal(host)
        for mount in mounts.parse_mounts_field(host):
            if mount.must_exist and await deps.docker_paths.of(mount.source) is None:
                await check_exists(mount)
        host, warnings = normalise(host, cpus.cpus_for_containers(), memory_nodes(), deps.defaults)
        # Plain containers keep Docker's behavior, and share only the limit of all containers.
        is_managed = not {TASK_ID_LABEL, BUILD_LABEL}.isdisjoint(body.labels or ())
        if is_managed and not host.pids_limit and deps.defaults.task_pids_limit and deps.host.pids:
            host.pids_limit = deps.defaults.task_pids_limit
        if is_managed and not host.cgroup_parent:
            host.cgroup_parent = deps.defaults.task_cgroup_parent
        host.cgroupns_mode = host.cgroupns_mode or ("private" if deps.host.cgroup_version == 2 else "host")
        if deps.remap.directory is not None and host.userns_mode != "host":
            _check_remapped(host)
        requested = {name: [spec.Throttle(0, 0, 0)] for name in parse_device_limits(host)}
        warnings += spec.resource_warnings(replace(build_resources(host), throttles=requested), deps.host)
        if host.port_bindings and host.network_mode == "host":
            warnings.append("Published ports are discarded when using host network mode")
        return host, warnings

    async def _resolve_image(self, name: str, platform: str, warnings: list[str]) -> ImageView:
        image = await self._deps.images.resolve(name)
        if platform and image.platforms:
            suiting = choose_best(image.platforms, parse_platform(platform))
            image = await self._deps.images.resolve(suiting) if suiting is not None else image
        _check_platform(name, image, platform, warnings)
        return image

    async def _check_networks(self, record: ContainerRecord) -> list[str]:
        """Returns warnings."""
        try:
            return list(await self._deps.networks.check(network_request(self._deps, record, checking=True)))
        except NotFound:
            # The start reports the missing network. On a 404 here, clients would pull the image.
            log.info("container made for a network that is not there yet container=%s", record.id)
            return []

    async def _create(
        self, record: ContainerRecord, image: ImageView, options: CreateOptions, warnings: list[str]
    ) -> CreateResponse:
        deps, host, config = self._deps, record.host_config, record.config
        check_options(host, quotas=bool(host.storage_opt) and await self._rootfs.has_quotas())
        mount_requests = self._requested_mounts(record, options)
        if check_links(host) and is_on_default_bridge(host):  # on other networks the embedded DNS finds the name later
            host = msgspec.structs.replace(host, links=[self._resolve_link(link) for link in host.links or ()])
        precheck(host)
        check_files(host.log_config)
        for destination, text in (host.tmpfs or {}).items():
            check_over_proc(check_destination(destination), "")
            tmpfs_options(text)
        config, host = with_joined_network(deps, config, host)
        config.hostname = config.hostname or _default_hostname(record.id, host)
        line = command_line(config)
        record = msgspec.structs.replace(record, config=config, host_config=host, path=line[0], args=line[1:])
        layers = [*image.layers, deps.layout.init]
        if config.working_dir not in ("", "/"):
            await deps.disk.run(check_working_directory, layers, config.working_dir)
        async with contextlib.AsyncExitStack() as undo:
            ensured = [await self._ensure_volume(mount, record.id, undo) for mount in mount_requests]
            record = msgspec.structs.replace(record, mounts=ensured)
            if volumes := mounts.filled_from_image(record.mounts, host):
                await deps.disk.run(check_volume_targets, layers, volumes)
            undo.push_async_callback(self._rootfs.remove, record.id)
            await self._rootfs.create(record.id, storage_size(host))
            undo.push_async_callback(deps.images.release, record.image_id, record.id)
            await deps.images.hold(record.image_id, record.id, transient=record.transient)
            deps.networks.expect(network_request(deps, record, checking=True))
            container = await deps.store.add(record)
            undo.pop_all()
        if record.hidden:
            deps.events.mute(record.id)
        deps.events.publish("container", "create", record.id, container.attributes())
        return CreateResponse(id=record.id, warnings=warnings)

    def _resolve_container_modes(self, host: HostConfig, *fields: str) -> HostConfig:
        """As the modes of these fields are kept: `container:<name>` by id, so a rename does not break them. Raises
        InvalidArgument."""
        modes = {field: getattr(host, field) for field in fields}
        resolved = {
            field: "container:" + self._find_other_container(mode.removeprefix("container:")).id
            for field, mode in modes.items()
            if mode.startswith("container:")
        }
        return msgspec.structs.replace(host, **resolved)

    def _resolve_link(self, link: str) -> str:
        """The link as it is kept. A link to a container that shares a network leads to the network's owner, and
        outlives the named container. Raises InvalidArgument."""
        name, alias = parse_link(link)
        try:
            owner = self._deps.store.network_owner(name)
        except NotFound as error:
            raise InvalidArgument(f"could not get container for {name}: {error.message}") from None
        check_target(owner.record.host_config)
        return link if owner is self._deps.store.get(name) else f"{owner.record.name}:{alias}"

    def _find_other_container(self, reference: str) -> Container:
        """A container named in the request. Raises InvalidArgument: on a NotFound, clients would pull the image."""
        try:
            return self._deps.store.get(reference)
        except NotFound as error:
            raise InvalidArgument(error.message) from None

    def _requested_mounts(self, record: ContainerRecord, options: CreateOptions) -> list[MountRecord]:
        return mounts.plan_mounts(
            record.config,
            record.host_config,
            lambda name: self._find_other_container(name).record.mounts,
            data_root=self._deps.layout.data_root,
            readonly_recursive=options.readonly_recursive,
        )

    async def _ensure_volume(
        self, mount: MountRecord, container_id: str, undo: contextlib.AsyncExitStack
    ) -> MountRecord:
        if mount.type == "image":
            return await self._hold_mounted_image(mount, container_id, undo)
        if mount.type != "volume":
            return mount
        volumes = self._deps.volumes
        view = await volumes.ensure(mount.name, mount.driver, mount.driver_options, mount.labels)
        if view.created:
            undo.push_async_callback(volumes.remove, view.name)
        undo.push_async_callback(volumes.release, view.name, container_id)
        await volumes.hold(view.name, container_id)
        return msgspec.structs.replace(
            mount,
            name=view.name,
            driver=view.driver,
            source=str(view.mountpoint or ""),
            driver_options={},  # the options are the volume's now
            labels={},
        )

    async def _hold_mounted_image(
        self, mount: MountRecord, container_id: str, undo: contextlib.AsyncExitStack
    ) -> MountRecord:
        """The mount of an image, which can't be removed before the container. Raises NotFound."""
        images = self._deps.images
        image = await images.resolve(mount.source or mount.name)
        undo.push_async_callback(images.release, image.id, container_id)
        await images.hold(image.id, container_id)
        return msgspec.structs.replace(mount, source=image.id)


def _default_hostname(container_id: str, host: HostConfig) -> str:
    return socket.gethostname() if host.network_mode == "host" else short_id(container_id)


def _check_platform(name: str, image: ImageView, wanted: str, warnings: list[str]) -> None:
    """An image of another platform is used with a warning, unless the request names a platform. Raises NotFound."""
    own = Platform(image.os, image.architecture or HOST.architecture)
    if wanted:
        requested = parse_platform(wanted)
        if (requested.os, requested.architecture) != (own.os, own.architecture):
            raise NotFound(describe_mismatch(name, requested, own))
    elif own != HOST:
        warnings.append(
            f"The requested image's platform ({own}) does not match the detected host platform ({HOST}) and no "
            "specific platform was requested"
        )


def _requested_endpoints(body: CreateBody, host: HostConfig, networks: Networks) -> dict[str, EndpointSettings]:
    """The mode's network comes first, also if the endpoints refer to it in another way than the mode."""
    mode = host.network_mode
    endpoints = {ref or mode: settings for ref, settings in (body.networking_config.endpoints_config or {}).items()}
    if mode not in endpoints and (main := networks.identify(mode)) is not None:
        mode = next((ref for ref in endpoints if networks.identify(ref) == main), mode)
        endpoints = dict(sorted(endpoints.items(), key=lambda item: item[0] != mode))
    if host.links and not is_on_default_bridge(host):
        settings = endpoints.get(mode) or EndpointSettings()
        known = {parse_link(link) for link in settings.links or ()}  # the docker CLI names them in both places
        links = [":".join(link) for link in map(parse_link, host.links) if link not in known]
        endpoints[mode] = msgspec.structs.replace(settings, links=[*(settings.links or []), *links])
    return endpoints


def _replaces_mode(endpoints: Collection[str], mode: str) -> bool:
    """Whether the container is only on networks that the request names beside its mode. Programs ask so for an internal
    network, and must not get the default bridge as well."""
    if not endpoints or mode == "host" or mode.startswith("container:"):
        return False
    names = {"default", "bridge"} if mode in ("default", "bridge") else {mode}
    return names.isdisjoint(endpoints)


def _check_remapped(host: HostConfig) -> None:
    """Some settings need the host's user namespace. Raises InvalidArgument with Docker's texts."""
    if host.privileged:
        raise InvalidArgument(
            "privileged mode is incompatible with user namespaces.  You must run the container in the host namespace "
            "when running privileged mode"
        )
    if host.network_mode == "host":
        raise InvalidArgument("cannot share the host's network namespace when user namespaces are enabled")
    if host.pid_mode == "host":
        raise InvalidArgument("cannot share the host PID namespace when user namespaces are enabled")
