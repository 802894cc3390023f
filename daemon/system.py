"""The daemon's description of itself: info and version (v1.24 section 3.3), and the node's description for its
swarm."""

import asyncio
import hashlib
import json
import os
import platform
import socket
from collections.abc import Callable
from pathlib import Path

from msgspec import UNSET
from msgspec.structs import replace

from api.rules.specs.architectures import architecture_of
from api.types import genericresource
from api.types.auth import AuthConfig
from api.types.objects import NodeDescription
from api.types.system import (
    SEVERAL_PLATFORMS,
    AddressPool,
    Commit,
    Component,
    IndexConfig,
    PlatformName,
    PluginNames,
    RegistryConfig,
    SwarmInfo,
    SystemInfo,
    VersionInfo,
)
from api.wire import versions
from api.wire.hosts import split_host
from base import cpus, smallfiles, taskhealth
from base.clock import Clock, rfc3339nano
from base.programs import ProgramError, run_program
from daemon import VERSION, validation
from daemon.config.settings import Config
from daemon.engine import Engine
from daemon.reloading import LiveSettings
from daemon.version import commit, with_commit
from worker.agent.description import MEMINFO, describe, memory_bytes
from worker.engine.events.bus import Subscription
from worker.engine.images.views import count_images
from worker.engine.logs.drivers.options import DRIVERS
from worker.engine.networks.probes.pathmtu import SIZES
from worker.engine.pluginclient.protocol import LOG
from worker.engine.runtime import scopes
from worker.engine.runtime.host import Host, read_host

NETWORK_DRIVERS = ("bridge", "host", "macvlan", "null", "overlay")


class System:
    """Satisfies `api.server.routers.system.SystemBackend`."""

    def __init__(
        self,
        settings: LiveSettings,
        engine: Engine,
        clock: Clock,
        swarm: Callable[[], SwarmInfo],
        problems: Callable[[], list[str]] = list,
    ) -> None:
        """`problems`: more warnings for `docker info`."""
        self._problems = problems
        self._settings = settings
        self._config = config = settings.config
        self._engine = engine
        self._clock = clock
        self._swarm = swarm
        self._host = read_host()
        self._memory = memory_bytes(MEMINFO.read_text())
        self._id = _engine_id(config.data_root)
        self._filesystem = _filesystem_type_of(config.data_root)
        self._runtime_version = _program_version(config.runtime)
        self._commit = commit()

    def version(self) -> VersionInfo:
        version_info = VersionInfo(
            version=versions.DOCKER_RELEASE,
            api_version=versions.format_version(versions.NEWEST),
            min_api_version=versions.format_version(versions.OLDEST),
            git_commit=self._commit,
            go_version=f"none (Python {platform.python_version()})",
            arch=architecture_of(platform.machine()),
            kernel_version=platform.release(),
            build_time="",
            platform=PlatformName(name="Shoal"),
        )
        details = {
            "ApiVersion": version_info.api_version,
            "Arch": version_info.arch,
            "BuildTime": version_info.build_time,
            "Experimental": "false",
            "GitCommit": version_info.git_commit,
            "GoVersion": version_info.go_version,
            "KernelVersion": version_info.kernel_version,
            "MinAPIVersion": version_info.min_api_version,
            "Os": version_info.os,
        }
        version_info.components = [
            Component(name="Engine", version=version_info.version, details=details),
            Component(name=self._config.runtime, version=self._runtime_version, details={"GitCommit": ""}),
            Component(name="Shoal", version=VERSION, details={"GitCommit": self._commit}),
        ]
        return version_info

    def replaces_docker(self) -> bool:
        return self._config.containers.replace_docker

    def swarm_state(self) -> str:
        """See `SystemBackend.swarm_state`."""
        swarm = self._swarm()
        if swarm.local_node_state != "active":
            return swarm.local_node_state
        return "active/manager" if swarm.control_available else "active/worker"

    async def info(self) -> SystemInfo:
        swarm = self._swarm()
        states = self._engine.containers.states()
        running, paused, total = states["running"] + states["restarting"], states["paused"], states.total()
        return SystemInfo(
            id=self._id,
            containers=total,
            containers_running=running,
            containers_paused=paused,
            containers_stopped=total - running - paused,
            images=count_images(self._engine.store.index),
            driver="overlay2",
            driver_status=[
                ("Backing Filesystem", self._filesystem),
                ("Supports d_type", "true"),
                SEVERAL_PLATFORMS,
            ],
            docker_root_dir=str(self._config.data_root),
            cdi_spec_dirs=list(self._config.containers.cdi_spec_dirs),
            plugins=PluginNames(
                volume=self._engine.volumes.drivers(), network=list(NETWORK_DRIVERS), log=sorted(DRIVERS)
            ),
            memory_limit=self._host.memory,
            swap_limit=self._host.swap_limit,
            cpu_cfs_period=self._host.cpu,
            cpu_cfs_quota=self._host.cpu,
            cpu_shares=self._host.cpu,
            cpu_set=self._host.cpuset,
            ipv4_forwarding=_is_on("/proc/sys/net/ipv4/ip_forward"),
            bridge_nf_iptables=_is_on("/proc/sys/net/bridge/bridge-nf-call-iptables"),
            bridge_nf_ip6tables=_is_on("/proc/sys/net/bridge/bridge-nf-call-ip6tables"),
            debug=self._config.log_level == "debug",
            n_fd=len(os.listdir("/proc/self/fd")),
            n_goroutines=len(asyncio.all_tasks()),
            n_events_listener=self._engine.events.subscriber_count(),
            system_time=rfc3339nano(self._clock.now_ns()),
            logging_driver=self._config.log_driver,
            kernel_version=platform.release(),
            operating_system=_read_os_release().get("PRETTY_NAME", "Linux"),
            architecture=platform.machine(),
            registry_config=_describe_registries(self._config),
            ncpu=len(cpus.cpus_for_containers()),
            mem_total=self._memory,
            http_proxy=os.environ.get("HTTP_PROXY", ""),
            https_proxy=os.environ.get("HTTPS_PROXY", ""),
            no_proxy=os.environ.get("NO_PROXY", ""),
            name=socket.gethostname(),
            labels=list(self._config.labels),
            server_version=versions.DOCKER_RELEASE,
            shoal_version=VERSION,
            product_license=f"Shoal {VERSION}",  # the only product name that `docker info` prints
            security_options=[
                *(["name=apparmor"] if self._host.apparmor_default else []),
                f"name=seccomp,profile={_profile_name(self._config.containers.seccomp)}",
                *(["name=userns"] if self._config.ids.uids else []),
            ],
            runtimes={self._config.runtime: {"path": self._config.runtime}}
            | {name: {"path": command[0]} for name, command in self._config.runtimes.items()},
            default_runtime=self._config.runtime,
            runc_commit=Commit(id=self._runtime_version, expected=self._runtime_version),
            init_binary=Path(self._host.init).name,
            pids_limit=self._host.pids,
            kernel_memory_tcp=self._host.kernel_tcp,
            cgroup_driver=self._config.cgroup_driver if scopes.is_systemd_running() else "cgroupfs",
            cgroup_version=str(self._host.cgroup_version),
            os_version=_read_os_release().get("VERSION_ID", ""),
            warnings=[
                *_find_warnings(self._config, self._host),
                *(swarm.warnings or ()),
                *(
                    f"WARNING: {text}"
                    for text in (*self._settings.pending, *self.setting_problems(), *self._problems())
                ),
                *(f"WARNING: {problem.message}" for problem in taskhealth.list_problems()),
            ],
            default_address_pools=[
                AddressPool(base=pool.base, size=pool.size) for pool in self._config.default_address_pools
            ]
            or UNSET,
            generic_resources=genericresource.parse(self._config.node_generic_resources) or None,
            swarm=swarm,
        )

    def setting_problems(self) -> list[str]:
        """A sentence for each setting of the start that fails or is not in force."""
        return [
            *validation.find_warnings(self._config, self._engine.finder),
            *self._reserve_problems(),
            *(
                f"the default bridge does not match the setting {name}, which waits for a start of shoald with no "
                "container on that bridge"
                for name in self._engine.networks.pending_settings()
            ),
        ]

    def _reserve_problems(self) -> list[str]:
        if self._config.host_reserve and not self._engine.reserve.cgroup:
            return ["host-reserve does not limit all containers together, because their cgroup is not Shoal's own"]
        return [self._engine.reserve.problem] if self._engine.reserve.problem else []

    def reload(self) -> None:
        """Describe the daemon by the reloaded settings from now on, and publish the reload."""
        self._config = config = self._settings.config
        self._engine.events.publish("daemon", "reload", self._id, _reload_attributes(config))

    def events(
        self, since_ns: int | None, until_ns: int | None, wanted: dict[str, list[str]], *, whole_names: bool = False
    ) -> Subscription:
        return self._engine.events.subscribe(since_ns, until_ns, wanted, whole_names=whole_names)

    async def check_auth(self, auth: AuthConfig) -> str:
        return await self._engine.registries.log_in(auth)

    def description(self) -> NodeDescription:
        """This node's description for the managers and their scheduler."""
        labels = dict(label.partition("=")[::2] for label in self._config.labels)
        volumes = [("Volume", name) for name in self._engine.volumes.available_drivers()]
        logs = [("Log", name) for name in (*DRIVERS, *self._engine.plugins.names_of_kind(LOG))]
        plugins = [*volumes, *(("Network", name) for name in NETWORK_DRIVERS), *logs]
        encryption, wireguard = self._engine.networks.encryption(), self._engine.networks.wireguard
        offered = genericresource.parse(self._config.node_generic_resources)
        containers = self._engine.reserve.containers
        return replace(
            describe(with_commit(), labels, plugins),
            encryption=encryption,
            data_path_mtu=min(self._engine.networks.prober.path_mtu or SIZES[0], wireguard.mtu or SIZES[0]),
            wireguard=wireguard.report,
            generic_resources=offered,
            disk_full=self._engine.disk_pressure.full,
            container_memory_bytes=containers.memory_bytes if containers is not None else 0,
            service_options=self._config.allow_service_options,
        )


def _profile_name(seccomp: str) -> str:
    return {"": "builtin", "unconfined": "unconfined"}.get(seccomp, "custom")


def _reload_attributes(config: Config) -> dict[str, str]:
    """The attributes of a reload event: the settings in force, lists as JSON."""
    lists = {
        "labels": config.labels,
        "registry-mirrors": config.registry_mirrors,
        "insecure-registries": config.insecure_registries,
    }
    return {
        "name": socket.gethostname(),
        "debug": "true" if config.log_level == "debug" else "false",
        "default-runtime": config.runtime,
        "live-restore": "true",
        **{name: json.dumps(values, separators=(",", ":")) for name, values in lists.items()},
    }


def _describe_registries(config: Config) -> RegistryConfig:
    hub = IndexConfig(name="docker.io", mirrors=list(config.registry_mirrors), official=True)
    others = {name: IndexConfig(name=name, secure=False) for name in config.insecure_registries if "/" not in name}
    networks = ["127.0.0.0/8", *(name for name in config.insecure_registries if "/" in name)]
    return RegistryConfig(
        insecure_registry_cidrs=networks,
        index_configs={"docker.io": hub, **others},
        mirrors=list(config.registry_mirrors),
    )


def _engine_id(data_root: Path) -> str:
    """A stable id in Docker's twelve groups of four, from the machine and the data root."""
    try:
        machine = Path("/etc/machine-id").read_text().strip()
    except OSError:
        machine = socket.gethostname()
    digest = hashlib.sha256(f"{machine}:{data_root}".encode()).digest()
    letters = "".join("ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"[byte % 32] for byte in (digest + digest)[:48])
    return ":".join(letters[at : at + 4] for at in range(0, 48, 4))


def _read_os_release() -> dict[str, str]:
    try:
        return platform.freedesktop_os_release()
    except OSError:
        return {}


def _program_version(program: str) -> str:
    """The version in an OCI runtime's first line; "" for a program that can't be run."""
    try:
        text = run_program([program, "--version"], timeout_s=5)
    except ProgramError:
        return ""
    return text.partition("\n")[0].rpartition(" ")[2]


def _find_warnings(config: Config, host: Host) -> list[str]:
    """Gaps of this host, and risky settings: `docker info` prints them."""
    warnings = []
    for listener in config.hosts:
        scheme, address, _ = split_host(listener)
        if scheme == "tcp" and not config.tlsverify and address not in ("127.0.0.1", "::1", "localhost"):
            how = ("https", "TLS client verification") if config.tls else ("http", "encryption")
            warnings.append(
                f"WARNING: API is accessible on {how[0]}://{listener.partition('://')[2]} without {how[1]}. Access to "
                "the remote API is equivalent to root access on the host."
            )
    if config.cgroup_driver == "systemd" and not scopes.is_systemd_running():
        warnings.append("WARNING: native.cgroupdriver=systemd has no effect: systemd does not run this host")
    if not host.memory:
        warnings.append("WARNING: No memory limit support")
    if not host.swap_limit:
        warnings.append("WARNING: No swap limit support")
    if not host.pids:
        warnings.append("WARNING: No pids limit support")
    if not host.cpu:
        warnings += [
            "WARNING: No cpu cfs quota support",
            "WARNING: No cpu cfs period support",
            "WARNING: No cpu shares support",
        ]
    if not host.cpuset:
        warnings.append("WARNING: No cpuset support")
    return warnings


def _filesystem_type_of(path: Path) -> str:
    best, kind = "", "unknown"
    for line in Path("/proc/self/mounts").read_text().splitlines():
        _, mountpoint, filesystem, *_ = line.split(" ")
        if str(path).startswith(mountpoint) and len(mountpoint) >= len(best):
            best, kind = mountpoint, filesystem
    return {"ext4": "extfs", "ext3": "extfs"}.get(kind, kind)


def _is_on(path: str) -> bool:
    try:
        return smallfiles.read(path).strip() == "1"
    except OSError:
        return False
