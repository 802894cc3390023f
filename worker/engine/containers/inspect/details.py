"""GET /containers/{id}/json: all facts about a container, under Docker's names. Takes no lock."""

import msgspec

from api.types.container import (
    ContainerInspect,
    ContainerState,
    GraphDriver,
    Health,
    HealthResult,
    HostConfig,
    NetworkSettings,
    RootFSStorage,
    Snapshot,
    Storage,
)
from api.types.endpoint import EndpointSettings
from base.clock import rfc3339nano
from worker.engine.containers.config.links import format_for_inspect, is_on_default_bridge, parse_link
from worker.engine.containers.config.security import apparmor_profile, named_apparmor
from worker.engine.containers.deps import Deps
from worker.engine.containers.endpoints import seen_networks
from worker.engine.containers.inspect.summaries import health_of, mount_point, port_map
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.rootfs.sizes import Sizes
from worker.engine.containers.states import Status
from worker.engine.containers.store import Container
from worker.engine.interfaces import Sandbox
from worker.engine.runtime.spec import MASKED_PATHS, READONLY_PATHS

DRIVER = "overlay2"


class Inspector:
    def __init__(self, deps: Deps, sizes: Sizes) -> None:
        self._deps = deps
        self._sizes = sizes

    async def inspect(self, ref: str, size: bool = False) -> ContainerInspect:
        """Raises NotFound."""
        container = self._deps.store.get(ref)
        record = container.record
        sandbox = await self._deps.networks.sandbox_of(record.id) if container.running else None
        writable, whole = await self._sizes.of(record) if size else (msgspec.UNSET, msgspec.UNSET)
        layout = self._deps.layout
        # The files are made by the first start.
        has_started = record.started_ns != 0 or container.running
        resolv_conf, hostname, hosts = self._network_files(record.id, sandbox) if has_started else ("", "", "")
        to_file = has_started and record.host_config.log_config.type == "json-file"
        return ContainerInspect(
            id=record.id,
            created=rfc3339nano(record.created_ns),
            path=record.path,
            args=record.args,
            state=state_of(container),
            image=record.image_id,
            resolv_conf_path=resolv_conf,
            hostname_path=hostname,
            hosts_path=hosts,
            log_path=str(layout.log(record.id)) if to_file else "",
            name=f"/{record.name}",
            restart_count=record.restart_count,
            app_armor_profile=apparmor_profile(record.host_config, self._deps.host)
            if has_started
            else named_apparmor(record.host_config.security_opt or []),
            driver=DRIVER,
            exec_ids=sorted(container.execs) or None,
            host_config=self._host_config(record),
            graph_driver=GraphDriver(name=DRIVER, data=layout.describe_overlay(record.id)),
            storage=Storage(root_fs=RootFSStorage(snapshot=Snapshot(name=DRIVER))),
            size_rw=writable,
            size_root_fs=whole,
            mounts=[mount_point(mount) for mount in record.mounts],
            config=record.config,
            default_runtime=self._deps.defaults.runtime or self._deps.defaults.program,
            network_settings=network_settings(record, sandbox, seen_networks(record, sandbox, self._deps.networks)),
        )

    def _network_files(self, container_id: str, sandbox: Sandbox | None) -> tuple[str, str, str]:
        if sandbox:
            return str(sandbox.resolv_conf), str(sandbox.hostname), str(sandbox.hosts)
        directory = self._deps.layout.directory(container_id)
        return f"{directory}/resolv.conf", f"{directory}/hostname", f"{directory}/hosts"

    def _host_config(self, record: ContainerRecord) -> HostConfig:
        """With the present names of both ends of links, the hidden paths, and always a console size."""
        host = record.host_config
        host = msgspec.structs.replace(host, console_size=host.console_size or [0, 0])
        if not host.privileged:
            masked, readonly = host.masked_paths, host.readonly_paths
            host = msgspec.structs.replace(
                host,
                masked_paths=[*MASKED_PATHS, *self._deps.host.masked] if masked is None else masked,
                readonly_paths=list(READONLY_PATHS) if readonly is None else readonly,
            )
        if not host.links:
            return host
        if not is_on_default_bridge(host):  # other networks have their own
            return msgspec.structs.replace(host, links=None)
        linked = {name: self._deps.store.find(name) for name, _ in map(parse_link, host.links)}
        names = {name: other.record.name for name, other in linked.items() if other is not None}
        return msgspec.structs.replace(host, links=format_for_inspect(host.links, record.name, names))


def state_of(container: Container) -> ContainerState:
    """Docker's flags: a restarting container counts as running, and so does a paused one."""
    record = container.record
    state = ContainerState(
        status=record.status.value,
        running=container.live,
        paused=record.status is Status.PAUSED,
        restarting=record.status is Status.RESTARTING,
        oom_killed=record.oom_killed,
        dead=record.status is Status.DEAD,
        pid=record.pid,
        exit_code=record.exit_code,
        error=record.error,
        started_at=rfc3339nano(record.started_ns),
        finished_at=rfc3339nano(record.finished_ns),
    )
    if container.health is not None:
        watch = container.health
        state.health = Health(
            status=health_of(container),
            failing_streak=watch.streak,
            log=[
                HealthResult(
                    start=rfc3339nano(probe.start_ns),
                    end=rfc3339nano(probe.end_ns),
                    exit_code=probe.exit_code,
                    output=probe.output,
                )
                for probe in watch.log
            ],
        )
    return state


def network_settings(
    record: ContainerRecord, sandbox: Sandbox | None, networks: dict[str, EndpointSettings]
) -> NetworkSettings:
    """The default bridge's endpoint is repeated at the top."""
    settings = NetworkSettings(ports=port_map(sandbox), networks=networks)
    if sandbox is not None and not record.host_config.network_mode.startswith("container:"):
        settings.sandbox_id = sandbox.sandbox_id
        settings.sandbox_key = str(sandbox.netns) if sandbox.netns is not None else f"/proc/{record.pid}/ns/net"
        default = sandbox.endpoints.get("bridge")
        if default is not None:
            settings.endpoint_id = default.endpoint_id
            settings.gateway = default.gateway
            settings.ip_address = default.ip_address
            settings.ip_prefix_len = default.ip_prefix_len
            settings.ipv6_gateway = default.ipv6_gateway
            settings.global_ipv6_address = default.global_ipv6_address
            settings.global_ipv6_prefix_len = default.global_ipv6_prefix_len
            settings.mac_address = default.mac_address
    return settings
