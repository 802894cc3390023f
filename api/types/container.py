"""Bodies of the container endpoints (v1.24 section 3.1): requests and answers.

An unset list or map is `None` and written as `null`, as Docker does; readers say `or []`. A key sent as `null` counts
as absent. Fields newer than API 1.24 say so (`api.types.since`).
"""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from api.types.base import Api
from api.types.endpoint import EndpointSettings, PortBinding
from api.types.mount import Mount
from api.types.since import HIDDEN, TERSE, since, until

DEFAULT_SHM_BYTES = 64 * 1024 * 1024
TASK_ID_LABEL = "com.docker.swarm.task.id"
"""The label of a swarm task's container."""


class Empty(Api, kw_only=True):
    """The `{}` used by Docker as the value of a set."""


class HealthConfig(Api, omit_defaults=True, kw_only=True):
    """Times in nanoseconds; 0 inherits."""

    test: list[str] | None = None
    interval: int = 0
    timeout: int = 0
    retries: int = 0
    start_period: int = 0
    start_interval: Annotated[int, since("1.44", gated=True)] = 0
    """Between checks during the start period."""


class ContainerConfig(Api, kw_only=True):
    """Settings independent of the host."""

    hostname: str = ""
    domainname: str = ""
    user: str = ""
    attach_stdin: bool = False
    attach_stdout: bool = False
    attach_stderr: bool = False
    exposed_ports: Annotated[dict[str, Empty] | None, TERSE] = None
    tty: bool = False
    open_stdin: bool = False
    stdin_once: bool = False
    env: list[str] | None = None
    cmd: list[str] | str | None = None
    healthcheck: Annotated[HealthConfig | None, TERSE] = None
    image: str = ""
    volumes: dict[str, Empty] | None = None
    working_dir: str = ""
    entrypoint: list[str] | str | None = None
    network_disabled: Annotated[bool, TERSE] = False
    mac_address: Annotated[str, TERSE] = ""
    on_build: list[str] | None = None
    labels: dict[str, str] | None = None
    stop_signal: Annotated[str | int, TERSE] = ""
    stop_timeout: Annotated[int | msgspec.UnsetType | None, since("1.25")] = msgspec.UNSET
    """Seconds between the stop signal and the kill, when a stop names none."""
    shell: Annotated[list[str] | None, since("1.25", terse="1.25")] = None
    """Runs the health check's CMD-SHELL, in place of `/bin/sh -c`."""


class RestartPolicy(Api, kw_only=True):
    name: str = ""
    maximum_retry_count: int = 0


class LogConfig(Api, kw_only=True):
    type: str = ""
    config: dict[str, str] | None = None


class DeviceMapping(Api, kw_only=True):
    path_on_host: str = ""
    path_in_container: str = ""
    cgroup_permissions: str = "rwm"


class Ulimit(Api, kw_only=True):
    name: str = ""
    soft: int = 0
    hard: int = 0


class WeightDevice(Api, kw_only=True):
    path: str = ""
    weight: int = 0


class ThrottleDevice(Api, kw_only=True):
    path: str = ""
    rate: int | str = 0


class DeviceRequest(Api, kw_only=True):
    """Devices chosen by a driver of the engine, as GPUs."""

    driver: str = ""
    count: int = 0
    device_ids: list[str] | None = msgspec.field(name="DeviceIDs", default=None)
    capabilities: list[list[str]] | None = None
    options: dict[str, str] | None = None


class Resources(Api, kw_only=True):
    """Limits, changeable later (update). Bytes, microseconds, counts."""

    cpu_shares: int = 0
    memory: int = 0
    cgroup_parent: str = ""
    blkio_weight: int = 0
    blkio_weight_device: list[WeightDevice] | None = None
    blkio_device_read_bps: list[ThrottleDevice] | None = None
    blkio_device_write_bps: list[ThrottleDevice] | None = None
    blkio_device_read_iops: list[ThrottleDevice] | None = msgspec.field(name="BlkioDeviceReadIOps", default=None)
    blkio_device_write_iops: list[ThrottleDevice] | None = msgspec.field(name="BlkioDeviceWriteIOps", default=None)
    cpu_period: int = 0
    cpu_quota: int = 0
    cpuset_cpus: str = msgspec.field(name="CpusetCpus", default="")
    cpuset_mems: str = ""
    devices: list[DeviceMapping] | None = None
    kernel_memory: Annotated[int, until("1.42")] = 0
    memory_reservation: int = 0
    memory_swap: int = 0
    memory_swappiness: int | None = None
    oom_kill_disable: bool | None = None
    pids_limit: int | None = None
    ulimits: list[Ulimit] | None = None
    cpu_percent: int = 0
    io_maximum_iops: int = msgspec.field(name="IOMaximumIOps", default=0)
    io_maximum_bandwidth: int = msgspec.field(name="IOMaximumBandwidth", default=0)
    nano_cpus: Annotated[int, since("1.25")] = msgspec.field(name="NanoCpus", default=0)
    """CPU time in billionths of a CPU; instead of period and quota."""
    cpu_realtime_period: Annotated[int, since("1.25")] = 0
    cpu_realtime_runtime: Annotated[int, since("1.25")] = 0
    """Microseconds in each real-time period."""
    cpu_count: Annotated[int, since("1.25")] = 0
    """Means something on Windows alone."""
    kernel_memory_tcp: Annotated[int, since("1.40", gated=True, terse="1.25")] = msgspec.field(
        name="KernelMemoryTCP", default=0
    )
    """Bytes of the kernel's memory for buffers of TCP connections."""
    device_requests: Annotated[list[DeviceRequest] | None, since("1.40")] = None


class HostConfig(Resources, kw_only=True):
    """Settings dependent on the host."""

    binds: list[str] | None = None
    container_id_file: str = ""
    log_config: LogConfig = msgspec.field(default_factory=LogConfig)
    network_mode: str = ""
    port_bindings: dict[str, list[PortBinding] | None] | None = None
    restart_policy: RestartPolicy = msgspec.field(default_factory=RestartPolicy)
    auto_remove: bool = False
    volume_driver: str = ""
    volumes_from: list[str] | None = None
    cap_add: list[str] | str | None = None
    cap_drop: list[str] | str | None = None
    dns: list[str] | None = msgspec.field(name="Dns", default=None)
    dns_options: list[str] | None = msgspec.field(name="DnsOptions", default=None)
    dns_search: list[str] | None = msgspec.field(name="DnsSearch", default=None)
    extra_hosts: list[str] | None = None
    group_add: list[str] | None = None
    ipc_mode: str = ""
    cgroup: str = ""
    links: list[str] | None = None
    oom_score_adj: int = 0
    pid_mode: str = msgspec.field(name="PidMode", default="")
    privileged: bool = False
    publish_all_ports: bool = False
    readonly_rootfs: bool = False
    security_opt: list[str] | None = None
    storage_opt: Annotated[dict[str, str] | None, TERSE] = None
    tmpfs: Annotated[dict[str, str] | None, TERSE] = None
    uts_mode: str = ""
    userns_mode: str = ""
    shm_size: int = 0
    sysctls: Annotated[dict[str, str] | None, TERSE] = None
    runtime: str = ""
    isolation: str = ""
    console_size: list[int] | None = None
    init: Annotated[bool | None, TERSE] = None
    mounts: Annotated[list[Mount] | msgspec.UnsetType | None, since("1.25")] = msgspec.UNSET
    device_cgroup_rules: Annotated[list[str] | None, since("1.28")] = None
    """`c 42:* rmw`: devices allowed whenever they appear."""
    masked_paths: Annotated[list[str] | None, since("1.38")] = None
    """Instead of Docker's; an empty list hides nothing."""
    readonly_paths: Annotated[list[str] | None, since("1.38")] = None
    cgroupns_mode: Annotated[str, since("1.41", gated=True)] = ""
    """`private` or `host`; by default private with cgroups of version 2."""
    annotations: Annotated[dict[str, str] | msgspec.UnsetType, since("1.43", gated=True)] = msgspec.UNSET
    """Notes for the runtime."""


class NetworkingConfig(Api, kw_only=True):
    endpoints_config: dict[str, EndpointSettings] | None = None


class CreateBody(ContainerConfig, kw_only=True):
    """POST /containers/create."""

    host_config: HostConfig = msgspec.field(default_factory=HostConfig)
    networking_config: NetworkingConfig = msgspec.field(default_factory=NetworkingConfig)
    memory: Annotated[int, until("1.25")] = 0
    """Old clients have this and the following limits here instead of in `HostConfig`."""
    memory_swap: Annotated[int, until("1.25")] = 0
    cpu_shares: Annotated[int, until("1.25")] = 0
    cpuset_cpus: Annotated[str, until("1.25")] = msgspec.field(name="CpusetCpus", default="")


class CreateOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options of a creation beside its body."""

    platform: str = ""
    """The image's required `os[/arch[/variant]]`."""
    readonly_recursive: bool = True
    """Mounts below a read-only mount are read-only, too, if the kernel can."""
    image_volumes: bool = True
    """False: the image's declared volumes are directories of the container's root."""
    hidden: bool = False
    """The container is a step of a build, and in no list, count or event."""
    image_id: str = ""
    """The image to use, whatever the name in the body stands for on this host."""
    warnings: list[str] = []
    secret_paths: list[str] = msgspec.field(name="handed", default_factory=list)
    """Paths of the secrets and configs of a swarm, put there at each start."""
    secret_env: bool = False
    """The container has variables from secrets of a swarm."""


class CreateResponse(Api, kw_only=True):
    id: str = msgspec.field(name="Id")
    warnings: list[str] = msgspec.field(default_factory=list)


DEVICE_LIMITS = (
    "blkio_weight_device",
    "blkio_device_read_bps",
    "blkio_device_write_bps",
    "blkio_device_read_iops",
    "blkio_device_write_iops",
)
"""In an update, null keeps such a list and an empty list removes its limits."""


class UpdateBody(Resources, kw_only=True):
    """POST /containers/{id}/update; a 0, "" or absent field changes nothing."""

    restart_policy: RestartPolicy | None = None


class WarningsResponse(Api, kw_only=True):
    warnings: list[str] = msgspec.field(default_factory=list)


class WaitError(Api, kw_only=True):
    message: str


class WaitResponse(Api, kw_only=True):
    status_code: int
    error: Annotated[WaitError | msgspec.UnsetType, since("1.34")] = msgspec.UNSET
    """The reason of a failed removal."""


class TopResponse(Api, kw_only=True):
    titles: list[str]
    processes: list[list[str]]


class PruneReport(Api, kw_only=True):
    """POST /containers/prune."""

    containers_deleted: list[str] | None = None
    space_reclaimed: int = 0


class Change(Api, kw_only=True):
    path: str
    kind: int
    """0 modified, 1 added, 2 deleted."""


class PathStat(Api, kw_only=True):
    """The header X-Docker-Container-Path-Stat, before base64."""

    name: str = msgspec.field(name="name")
    size: int = msgspec.field(name="size")
    mode: int = msgspec.field(name="mode")
    """Permissions, and the kind in the high bits: 1 << 31 is a directory."""
    mtime: str = msgspec.field(name="mtime")
    link_target: str = msgspec.field(name="linkTarget", default="")


class MountPoint(Api, kw_only=True):
    """A volume or bind of a container."""

    name: str = ""
    source: str = ""
    destination: str = ""
    driver: str = ""
    mode: str = ""
    rw: bool = msgspec.field(name="RW", default=True)
    propagation: str = ""
    type: str = ""


class Port(Api, omit_defaults=True, kw_only=True):
    """An exposed or published port in the list."""

    ip: str = ""
    private_port: int
    public_port: int = 0
    type: str


class SummaryHostConfig(Api, kw_only=True):
    network_mode: str
    annotations: Annotated[dict[str, str] | msgspec.UnsetType, since("1.46")] = msgspec.UNSET


class SummaryNetworks(Api, kw_only=True):
    networks: dict[str, EndpointSettings]


class HealthSummary(Api, kw_only=True):
    status: str = "none"
    failing_streak: int = 0


class ContainerSummary(Api, kw_only=True):
    """An item of GET /containers/json."""

    id: str = msgspec.field(name="Id")
    names: list[str]
    image: str
    image_id: str
    command: str
    created: int
    ports: list[Port]
    size_rw: int | msgspec.UnsetType = msgspec.UNSET
    size_root_fs: int | msgspec.UnsetType = msgspec.UNSET
    labels: dict[str, str]
    state: str
    status: str
    host_config: SummaryHostConfig
    network_settings: SummaryNetworks
    mounts: list[MountPoint]
    health: Annotated[HealthSummary, since("1.52")] = msgspec.field(default_factory=HealthSummary)


class HealthResult(Api, kw_only=True):
    start: str
    end: str
    exit_code: int
    output: str


class Health(Api, kw_only=True):
    status: str
    failing_streak: int
    log: list[HealthResult]


class ContainerState(Api, kw_only=True):
    status: str
    running: bool
    paused: bool
    restarting: bool
    oom_killed: bool = msgspec.field(name="OOMKilled")
    dead: bool
    pid: int = msgspec.field(name="Pid")
    exit_code: int
    error: str
    started_at: str
    finished_at: str
    health: Health | msgspec.UnsetType = msgspec.UNSET


class NetworkSettings(Api, kw_only=True):
    """The addresses at the top level repeat the default bridge's."""

    bridge: str = ""
    sandbox_id: str = ""
    hairpin_mode: bool = False
    link_local_ipv6_address: str = msgspec.field(name="LinkLocalIPv6Address", default="")
    link_local_ipv6_prefix_len: int = msgspec.field(name="LinkLocalIPv6PrefixLen", default=0)
    ports: dict[str, list[PortBinding] | None] | None = None
    sandbox_key: str = ""
    secondary_ip_addresses: list[Any] | None = None
    secondary_ipv6_addresses: list[Any] | None = msgspec.field(name="SecondaryIPv6Addresses", default=None)
    endpoint_id: str = ""
    gateway: str = ""
    global_ipv6_address: str = msgspec.field(name="GlobalIPv6Address", default="")
    global_ipv6_prefix_len: int = msgspec.field(name="GlobalIPv6PrefixLen", default=0)
    ip_address: str = ""
    ip_prefix_len: int = 0
    ipv6_gateway: str = msgspec.field(name="IPv6Gateway", default="")
    mac_address: str = ""
    networks: dict[str, EndpointSettings] = msgspec.field(default_factory=dict)


class GraphDriver(Api, kw_only=True):
    name: str
    data: dict[str, str] | None = None


class Snapshot(Api, kw_only=True):
    name: str


class RootFSStorage(Api, kw_only=True):
    snapshot: Snapshot


class Storage(Api, kw_only=True):
    root_fs: RootFSStorage = msgspec.field(name="RootFS")


class ContainerBrief(Api, kw_only=True):
    """The part of `ContainerInspect` that all API versions have, for clients."""

    state: ContainerState
    mounts: list[MountPoint]


class ContainerInspect(Api, kw_only=True):
    """GET /containers/{id}/json."""

    id: str = msgspec.field(name="Id")
    created: str
    path: str
    args: list[str]
    state: ContainerState
    image: str
    resolv_conf_path: str
    hostname_path: str
    hosts_path: str
    log_path: str
    name: str
    restart_count: int
    driver: str
    platform: Annotated[str, since("1.31")] = "linux"
    mount_label: str = ""
    process_label: str = ""
    app_armor_profile: str = ""
    exec_ids: list[str] | None = None
    host_config: HostConfig
    graph_driver: GraphDriver
    storage: Annotated[Storage | msgspec.UnsetType, since("1.52")] = msgspec.UNSET
    size_rw: int | msgspec.UnsetType = msgspec.UNSET
    size_root_fs: int | msgspec.UnsetType = msgspec.UNSET
    mounts: list[MountPoint]
    config: ContainerConfig
    network_settings: NetworkSettings
    default_runtime: Annotated[str, HIDDEN] = ""
    """Shown from API 1.25 on for a container that names no runtime."""
