"""Daemon-wide answers (v1.24 section 3.3): info, version, auth."""

from __future__ import annotations

from typing import Annotated

import msgspec

from api.types.base import Api
from api.types.genericresource import GenericResource
from api.types.since import TERSE, since, until
from api.types.swarm_views import ClusterView


class PluginNames(Api):
    volume: list[str] = []
    network: list[str] = []
    authorization: list[str] | None = None
    log: Annotated[list[str], since("1.30")] = []


class IndexConfig(Api):
    name: str
    mirrors: list[str] = []
    secure: bool = True
    official: bool = False


class RegistryConfig(Api):
    insecure_registry_cidrs: list[str] = msgspec.field(name="InsecureRegistryCIDRs", default_factory=list)
    index_configs: dict[str, IndexConfig] = {}
    mirrors: list[str] = []
    foreign_layer_cidrs: Annotated[list[str] | None, since("1.30", until="1.49")] = msgspec.field(
        name="AllowNondistributableArtifactsCIDRs", default=None
    )
    foreign_layer_hostnames: Annotated[list[str] | None, since("1.30", until="1.49")] = msgspec.field(
        name="AllowNondistributableArtifactsHostnames", default=None
    )


class Commit(Api):
    """The used build of a program, and the expected build."""

    id: str = ""
    expected: Annotated[str, until("1.49")] = ""


class Firewall(Api):
    """What the engine writes its firewall rules with."""

    driver: str = "nftables"


class AddressPool(Api):
    base: str
    size: int


class RemoteManager(Api):
    node_id: str
    addr: str


class SwarmInfo(Api):
    node_id: str = ""
    node_addr: str = ""
    local_node_state: str = "inactive"
    """`inactive`, `pending`, `active` or `error`."""
    control_available: bool = False
    error: str = ""
    remote_managers: list[RemoteManager] | None = None
    nodes: int = 0
    managers: int = 0
    cluster: ClusterView | None = None
    warnings: Annotated[list[str] | msgspec.UnsetType, since("1.40")] = msgspec.UNSET
    """Repeated among the warnings of the engine."""


SEVERAL_PLATFORMS = ("driver-type", "io.containerd.snapshotter.v1")
"""The entry of `DriverStatus` by which buildx knows that a name can stand for several platforms (`--load`)."""


class SystemInfo(Api):
    id: str
    containers: int
    containers_running: int
    containers_paused: int
    containers_stopped: int
    images: int
    driver: str
    driver_status: list[tuple[str, str]]
    docker_root_dir: str
    system_status: Annotated[list[tuple[str, str]] | None, until("1.41")] = None
    plugins: PluginNames = msgspec.field(default_factory=PluginNames)
    memory_limit: bool = True
    swap_limit: bool = True
    kernel_memory: Annotated[bool, until("1.42")] = False
    kernel_memory_tcp: Annotated[bool, since("1.40")] = msgspec.field(name="KernelMemoryTCP", default=False)
    pids_limit: Annotated[bool, since("1.40")] = True
    cpu_cfs_period: bool = True
    cpu_cfs_quota: bool = True
    cpu_shares: bool = msgspec.field(name="CPUShares", default=True)
    cpu_set: bool = msgspec.field(name="CPUSet", default=True)
    ipv4_forwarding: bool = True
    bridge_nf_iptables: Annotated[bool, until("1.50")] = msgspec.field(name="BridgeNfIptables", default=True)
    bridge_nf_ip6tables: Annotated[bool, until("1.50")] = msgspec.field(name="BridgeNfIp6tables", default=True)
    debug: bool = False
    n_fd: int = 0
    oom_kill_disable: bool = True
    n_goroutines: int = 0
    """Running asyncio tasks: the nearest thing here."""
    system_time: str = ""
    execution_driver: Annotated[str, until("1.25")] = ""
    logging_driver: str = "json-file"
    cgroup_driver: str = "cgroupfs"
    cgroup_version: Annotated[str, since("1.41")] = "1"
    n_events_listener: int = 0
    kernel_version: str = ""
    operating_system: str = ""
    os_version: Annotated[str, since("1.41")] = msgspec.field(name="OSVersion", default="")
    os_type: str = msgspec.field(name="OSType", default="linux")
    architecture: str = ""
    index_server_address: str = "https://index.docker.io/v1/"
    registry_config: RegistryConfig = msgspec.field(default_factory=RegistryConfig)
    init_sha1: Annotated[str, until("1.25")] = ""
    init_path: Annotated[str, until("1.25")] = ""
    ncpu: int = msgspec.field(name="NCPU", default=1)
    mem_total: int = 0
    http_proxy: str = ""
    https_proxy: str = ""
    no_proxy: str = ""
    name: str = ""
    labels: list[str] = []
    experimental_build: bool = False
    server_version: str = ""
    shoal_version: Annotated[str, since("1.25")] = ""
    cluster_store: Annotated[str, until("1.41")] = ""
    cluster_advertise: Annotated[str, until("1.41")] = ""
    security_options: list[str] = []
    """`name=seccomp,profile=builtin`; to clients before 1.25 the names alone."""
    runtimes: dict[str, dict[str, str]] = {}
    default_runtime: str = ""
    swarm: SwarmInfo = msgspec.field(default_factory=SwarmInfo)
    live_restore_enabled: bool = True
    isolation: Annotated[str, since("1.25")] = ""
    init_binary: Annotated[str, since("1.25")] = ""
    containerd_commit: Annotated[Commit, since("1.25")] = msgspec.field(default_factory=Commit)
    runc_commit: Annotated[Commit, since("1.25")] = msgspec.field(default_factory=Commit)
    init_commit: Annotated[Commit, since("1.25")] = msgspec.field(default_factory=Commit)
    product_license: Annotated[str, since("1.39")] = ""
    default_address_pools: Annotated[list[AddressPool] | msgspec.UnsetType, since("1.41")] = msgspec.UNSET
    firewall_backend: Annotated[Firewall, since("1.49")] = msgspec.field(default_factory=Firewall)
    cdi_spec_dirs: Annotated[list[str], since("1.44")] = msgspec.field(name="CDISpecDirs", default_factory=list)
    warnings: Annotated[list[str], since("1.39")] = []
    generic_resources: Annotated[list[GenericResource] | None, since("1.32")] = None


class Component(Api):
    """A program in use by the engine."""

    name: str
    version: str
    details: dict[str, str] = {}


class Components(Api):
    """The part of `VersionInfo` that every engine's response fits."""

    components: list[Component] = []


class PlatformName(Api):
    name: str = ""


class VersionInfo(Api):
    version: str
    """Of the Docker release with the same API. Clients of earlier releases get Shoal's (`reads_own_version`)."""
    api_version: str
    git_commit: str
    go_version: str
    """Clients expect the field; it names our Python."""
    os: str = msgspec.field(name="Os", default="linux")
    arch: str = "amd64"
    kernel_version: str = ""
    build_time: str = ""
    experimental: Annotated[bool, TERSE] = False
    platform: Annotated[PlatformName, since("1.35")] = msgspec.field(default_factory=PlatformName)
    components: Annotated[list[Component], since("1.35")] = []
    """The first component is the engine itself."""
    min_api_version: Annotated[str, since("1.25")] = msgspec.field(name="MinAPIVersion", default="")


class AuthResponse(Api):
    status: str
    identity_token: str = ""


class SelfTestResult(Api, kw_only=True):
    """Both fields are empty after a success."""

    step: str = ""
    """What failed: `image`, `network`, `container` or `dns`."""
    error: str = ""


class LogRotation(Api):
    unlimited_by_default: bool
    """The log of a container without options grows without limit, and no setting has asked for that."""


class StalledPath(Api):
    """A volume or a source of a bind mount whose file system is not responding."""

    path: str
    seconds: int
    """How long the oldest call has been waiting."""
