"""Swarm specs: the user's desired state, in the shapes of v1.24 sections 3.7 to 3.10. Durations are nanoseconds.

The system never writes a spec. `None` means an absent field, whose default applies where it is used. Newer fields of a
current CLI are decoded here if served, and refused otherwise.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, ClassVar, Final

import msgspec

from api.types.base import Spec, Unserved
from api.types.genericresource import GenericResource
from api.types.since import since
from base.clock import NS

STOP_GRACE_NS = 10 * NS
"""Where a service names no `StopGracePeriod`."""
RESTART_DELAY_NS = 5 * NS
"""For restart policies without a delay."""
MONITOR_NS = 5 * NS
"""For update rules without `Monitor`."""

NodeRole = str
"""`worker` or `manager`."""
Availability = str
"""`active`, `pause` or `drain`."""


def _lower_case(spec: msgspec.Struct, *fields: str) -> None:
    """dockerd takes these words in any case. They are settled while a request is decoded, so that grants, validation
    and every later comparison see the same value."""
    for field in fields:
        if not (word := getattr(spec, field)).islower():
            msgspec.structs.force_setattr(spec, field, word.lower())


class Driver(Spec, frozen=True, kw_only=True):
    """A named driver with options (log driver, network driver, IPAM driver, volume driver)."""

    name: str = ""
    options: dict[str, str] = {}


class VolumeOptions(Spec, frozen=True, kw_only=True):
    no_copy: bool = False
    labels: dict[str, str] = {}
    driver_config: Driver | None = None
    subpath: str = ""
    """A directory or file of the volume, in place of the whole volume."""


class BindOptions(Spec, frozen=True, kw_only=True):
    propagation: str = ""
    non_recursive: Annotated[bool, since("1.40", gated=True)] = False
    """Without the mounts below the source."""
    create_mountpoint: Annotated[bool, since("1.42", gated=True)] = False
    """A missing source is made."""
    read_only_non_recursive: Annotated[bool, since("1.44", gated=True)] = False
    """Mounts below a read-only mount stay writable."""
    read_only_force_recursive: Annotated[bool, since("1.44")] = False
    """An error if the mounts below can't be made read-only."""

    def __post_init__(self) -> None:
        _lower_case(self, "propagation")


class TmpfsOptions(Spec, frozen=True, kw_only=True):
    size_bytes: int = 0
    """0 is no limit."""
    mode: int = 0
    """Permissions; 0 is 1777."""
    options: list[list[str]] = []
    """`exec`, `noexec`, or `uid` or `gid` with a number, each as a list of its own."""


class Mount(Spec, frozen=True, kw_only=True):
    unserved: ClassVar[Unserved] = {"ClusterOptions": ()}

    type: str = "volume"
    source: str = ""
    target: str = ""
    read_only: bool = False
    consistency: str = ""
    """Means something on macOS alone: taken and shown, without effect."""
    bind_options: BindOptions | None = None
    volume_options: VolumeOptions | None = None
    tmpfs_options: TmpfsOptions | None = None

    def __post_init__(self) -> None:
        _lower_case(self, "type")
        if not self.type:  # the same as an absent one
            msgspec.structs.force_setattr(self, "type", "volume")


class HealthCheck(Spec, frozen=True, kw_only=True):
    """Times in nanoseconds; 0 inherits from the image."""

    test: list[str] = []
    interval: int = 0
    timeout: int = 0
    retries: int = 0
    start_period: int = 0
    start_interval: Annotated[int, since("1.44", gated=True)] = 0
    """Between checks during the start period."""


class DNSConfig(Spec, frozen=True, kw_only=True):
    nameservers: list[str] = []
    search: list[str] = []
    options: list[str] = []


class Ulimit(Spec, frozen=True, kw_only=True):
    name: str = ""
    soft: int = 0
    hard: int = 0


class SeccompOptions(Spec, frozen=True, kw_only=True):
    mode: str = ""
    """`default`, `unconfined` or `custom`."""
    profile: bytes = b""
    """Docker's JSON, with `custom`."""


class AppArmorOptions(Spec, frozen=True, kw_only=True):
    mode: str = ""
    """`default` or `disabled`."""


class Privileges(Spec, frozen=True, kw_only=True):
    unserved: ClassVar[Unserved] = {"CredentialSpec": (), "SELinuxContext": ()}

    seccomp: SeccompOptions | None = None
    app_armor: AppArmorOptions | None = None
    no_new_privileges: bool = False


DIRECTORY: Final = 1 << 31
"""As the mode of a `FileTarget`: the data is a tar archive, compressed with gzip, whose directory `DIRECTORY_TOP` is
mounted. This is Go's `os.ModeDir`, so the docker CLI keeps it when it updates a service."""
DIRECTORY_TOP: Final = "content"
DIRECTORY_BYTES_MAX: Final = 16 << 20
"""Of the uncompressed archive. Each task keeps the files in memory."""


class FileTarget(Spec, frozen=True, kw_only=True):
    """The file of a secret or config in a container."""

    name: str = ""
    """A path. Without a leading slash: for a secret below /run/secrets, for a config below /."""
    uid: str = msgspec.field(name="UID", default="")
    gid: str = msgspec.field(name="GID", default="")
    mode: int = 0


class SecretReference(Spec, frozen=True, kw_only=True):
    file: FileTarget | None = None
    secret_id: str = ""
    secret_name: str = ""


class ConfigReference(Spec, frozen=True, kw_only=True):
    file: FileTarget | None = None
    runtime: Annotated[dict[str, str] | None, since("1.40", gated=True)] = None
    """Refused if given: no runtime here reads configs itself."""
    config_id: str = ""
    config_name: str = ""


class ContainerSpec(Spec, frozen=True, kw_only=True):
    unserved: ClassVar[Unserved] = {"Isolation": ("default", "process")}

    image: str = ""
    labels: dict[str, str] = {}
    command: list[str] = []
    args: list[str] = []
    hostname: str = ""
    env: list[str] = []
    dir: str = ""
    user: str = ""
    groups: list[str] = []
    tty: bool = msgspec.field(name="TTY", default=False)
    open_stdin: bool = False
    read_only: bool = False
    mounts: list[Mount] = []
    stop_signal: str = ""
    stop_grace_period: int | None = None
    healthcheck: HealthCheck | None = None
    hosts: list[str] = []
    """`ADDRESS NAME…`, as in /etc/hosts."""
    dns_config: DNSConfig | None = None
    privileges: Privileges | None = None
    init: bool | None = None
    sysctls: Annotated[dict[str, str], since("1.40", gated=True)] = {}
    capability_add: Annotated[list[str], since("1.41", gated=True)] = []
    capability_drop: Annotated[list[str], since("1.41", gated=True)] = []
    ulimits: Annotated[list[Ulimit], since("1.41", gated=True)] = []
    oom_score_adj: Annotated[int, since("1.46", gated=True)] = 0
    """-1000 to 1000: how soon the kernel ends the tasks when memory runs out."""
    secrets: list[SecretReference] = []
    configs: list[ConfigReference] = []
    wait_for_attach: bool = False
    """Not in Docker. The container starts once a client has attached, and its input ends with that client's."""
    secret_env: dict[str, str] = {}
    """Not in Docker. The names of secrets by variable, which the leader takes from the labels `shoal.env.*`."""

    @property
    def has_dependencies(self) -> bool:
        """Whether its node needs secrets or configs."""
        return bool(self.secrets or self.configs or self.secret_env)


class Resources(Spec, frozen=True, kw_only=True):
    nano_cpus: int = 0
    memory_bytes: int = 0
    pids: Annotated[int, since("1.41", gated=True)] = 0
    """Processes, of limits only; 0 is no limit."""
    generic_resources: list[GenericResource] = []
    """Of reservations."""
    cpu: int = msgspec.field(name="CPU", default=0)
    memory: int = 0
    """The names of "Update a service" for the two fields above; the control API moves the values there."""


class ResourceRequirements(Spec, frozen=True, kw_only=True):
    limits: Resources | None = None
    reservations: Resources | None = None
    swap_bytes: Annotated[int | None, since("1.52", gated=True)] = None
    """Besides the memory limit; -1 is no limit."""
    memory_swappiness: Annotated[int | None, since("1.52", gated=True)] = None
    """0 to 100; -1 is the node's."""


class RestartPolicy(Spec, frozen=True, kw_only=True):
    condition: str = "any"
    """`none`, `on-failure` or `any`."""
    delay: int | None = None
    max_attempts: int | None = None
    window: int | None = None


class SpreadOver(Spec, frozen=True, kw_only=True):
    spread_descriptor: str = ""
    """`node.labels.NAME` or `engine.labels.NAME`."""


class PlacementPreference(Spec, frozen=True, kw_only=True):
    spread: SpreadOver | None = None


class Platform(Spec, frozen=True, kw_only=True):
    """An empty part matches any."""

    architecture: str = ""
    os: str = msgspec.field(name="OS", default="")


class Placement(Spec, frozen=True, kw_only=True):
    constraints: list[str] = []
    preferences: list[PlacementPreference] = []
    """The first preference counts most."""
    max_replicas: Annotated[int, since("1.40", gated=True)] = 0
    """On a single node; 0 is no limit."""
    platforms: list[Platform] = []
    """Platforms of the image; empty: any."""


HOST_NETWORK = "host"
NODE_NETWORKS = frozenset({HOST_NETWORK, "bridge"})
"""Present on every node; services may ask for them like for networks of the swarm."""


class NetworkAttachmentConfig(Spec, frozen=True, kw_only=True):
    target: str = ""
    aliases: list[str] = []
    driver_opts: dict[str, str] = {}
    """Name of the task's link on this network, and the kernel's settings for the link."""


IMAGE_ID_LABEL = "com.docker.compose.image"
"""On containers: the ID of a local image. With `localImage`, the service is pinned to it."""
BUILD_REPOSITORY = "shoal-build"
"""`shoal deploy` gives each of its builds a temporary name in this repository."""


class PinnedImage(Spec, frozen=True, kw_only=True):
    """The build that a service's image name stands for, when no registry has the name. Nodes fetch it from each
    other."""

    id: str = ""
    """The image's ID: the digest of its configuration."""
    platforms: dict[str, str] = {}
    """For a build for several platforms, the image ID of each."""
    name: str = ""
    """The name in normal form; empty if the service names the image by its ID."""
    node_id: str = ""
    """The manager on which the image was built or loaded."""
    named_at: int = 0
    """When the image got its name there."""
    exact: bool = False
    """Also nodes that have their own build of the name run this one."""

    @property
    def images(self) -> list[str]:
        return list(self.platforms.values()) or [self.id]


class TaskSpec(Spec, frozen=True, kw_only=True):
    unserved: ClassVar[Unserved] = {"PluginSpec": (), "Runtime": ("container",)}

    container_spec: ContainerSpec = ContainerSpec()
    resources: ResourceRequirements | None = None
    restart_policy: RestartPolicy | None = None
    placement: Placement | None = None
    networks: list[NetworkAttachmentConfig] = []
    log_driver: Driver | None = None
    force_update: int = 0
    pinned_image: PinnedImage | None = None
    """Set by the manager that receives the spec; clients neither send nor see it here."""

    @property
    def drivers(self) -> list[tuple[str, str]]:
        """The volume and log drivers that a node needs for the task: `Volume` or `Log`, and the name."""
        options = [mount.volume_options for mount in self.container_spec.mounts if mount.volume_options is not None]
        drivers = [("Volume", option.driver_config.name) for option in options if option.driver_config is not None]
        if self.log_driver is not None:
            drivers.append(("Log", self.log_driver.name))
        return [(kind, name) for kind, name in drivers if name not in ("", "local", "none")]


class ReplicatedService(Spec, frozen=True, kw_only=True):
    replicas: int | None = None


class GlobalService(Spec, frozen=True, kw_only=True):
    pass


class ReplicatedJob(Spec, frozen=True, kw_only=True):
    max_concurrent: int | None = None
    """Number of tasks at the same time."""
    total_completions: int | None = None
    """Number of tasks with a good end."""

    def with_defaults(self) -> ReplicatedJob:
        concurrent = 1 if self.max_concurrent is None else self.max_concurrent
        completions = concurrent if self.total_completions is None else self.total_completions
        return ReplicatedJob(max_concurrent=concurrent, total_completions=completions)


class GlobalJob(Spec, frozen=True, kw_only=True):
    pass


class ServiceMode(Spec, frozen=True, kw_only=True):
    """Exactly one field is set after validation; none means replicated with a single replica."""

    replicated: ReplicatedService | None = None
    global_: GlobalService | None = msgspec.field(name="Global", default=None)
    replicated_job: Annotated[ReplicatedJob | None, since("1.41", gated=True)] = None
    global_job: Annotated[GlobalJob | None, since("1.41", gated=True)] = None

    @property
    def name(self) -> str:
        """The word in filters."""
        if self.replicated_job is not None:
            return "replicated-job"
        if self.global_job is not None:
            return "global-job"
        return "replicated" if self.global_ is None else "global"

    @property
    def on_each_node(self) -> bool:
        return self.global_ is not None or self.global_job is not None

    @property
    def is_job(self) -> bool:
        return self.replicated_job is not None or self.global_job is not None


class UpdateConfig(Spec, frozen=True, kw_only=True):
    parallelism: int = 0
    """Tasks replaced at a time; 0 is all at once."""
    delay: int = 0
    failure_action: str = "pause"
    """`pause`, `continue` or, of an update, `rollback`."""
    monitor: int = 0
    """Time after the start of its last task in which an update may still fail; ns. 0 is `MONITOR_NS`."""
    max_failure_ratio: float = 0
    """Tolerated share of failed slots before the failure action."""
    order: str = "stop-first"
    """Or `start-first`: the new task runs before the stop of the old task."""


class PortConfig(Spec, frozen=True, kw_only=True):
    name: str = ""
    protocol: str = "tcp"
    target_port: int = 0
    published_port: int = 0
    publish_mode: str = "ingress"
    """Or `host`: each node publishes the port for its own tasks, without the routing mesh. Newer than API 1.24."""

    def __post_init__(self) -> None:
        _lower_case(self, "protocol", "publish_mode")

    @property
    def on_host(self) -> bool:
        return self.publish_mode == "host"

    def is_granted_by(self, port: PortConfig) -> bool:
        """Whether a service's port satisfies this request. Nodes choose the numbers of ports of mode host."""
        if self.on_host:
            return port == self
        if not port.published_port or self.published_port not in (0, port.published_port):
            return False
        return port == msgspec.structs.replace(self, published_port=port.published_port)


class EndpointSpec(Spec, frozen=True, kw_only=True):
    mode: str = "vip"
    """`vip` or `dnsrr`."""
    ports: list[PortConfig] = []

    @property
    def host_ports(self) -> list[PortConfig]:
        return [port for port in self.ports if port.on_host]

    def is_granted_by(self, ports: Sequence[PortConfig]) -> bool:
        """Whether a service's ports are the requested ones."""
        return len(ports) == len(self.ports) and all(
            want.is_granted_by(have) for want, have in zip(self.ports, ports, strict=True)
        )


class ServiceSpec(Spec, frozen=True, kw_only=True):
    name: str = ""
    labels: dict[str, str] = {}
    task_template: TaskSpec = TaskSpec()
    mode: ServiceMode = ServiceMode()
    update_config: UpdateConfig | None = None
    rollback_config: UpdateConfig | None = None
    networks: list[NetworkAttachmentConfig | str] = []
    """The older field, by the document's text names or ids; stored in the task template."""
    endpoint_spec: EndpointSpec | None = None

    @property
    def host_ports(self) -> list[PortConfig]:
        """Ports of mode host."""
        return self.endpoint_spec.host_ports if self.endpoint_spec is not None else []

    @property
    def on_mesh(self) -> bool:
        """Whether the routing mesh publishes any of the ports: then the tasks are on the ingress network, too."""
        return self.endpoint_spec is not None and not all(port.on_host for port in self.endpoint_spec.ports)


class IPAMPool(Spec, frozen=True, kw_only=True):
    """A user's request for a subnet; addresses are text."""

    subnet: str = ""
    range: str = ""
    gateway: str = ""
    auxiliary: dict[str, str] = {}


class IPAMOptions(Spec, frozen=True, kw_only=True):
    driver: Driver = Driver()
    configs: list[IPAMPool] = []


INTERNAL = "com.docker.swarm.internal"
"""The label of a new swarm's ingress network."""


class NetworkSpec(Spec, frozen=True, kw_only=True):
    """A network of swarm scope, from `POST /networks/create` (v1.24 section 3.5)."""

    name: str = ""
    labels: dict[str, str] = {}
    driver_configuration: Driver = Driver()
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    ipam_options: IPAMOptions = IPAMOptions()
    ipv6: bool = msgspec.field(name="EnableIPv6", default=False)
    of_nodes: bool = False
    """Each node makes the network for itself, and gives the addresses (api.rules.network.nodenetworks)."""
    config_from: str = ""
    """The network with the settings, on each of these nodes."""


class NodeSpec(Spec, frozen=True, kw_only=True):
    name: str = ""
    labels: dict[str, str] = {}
    role: NodeRole = ""
    availability: Availability = ""

    def __post_init__(self) -> None:
        _lower_case(self, "role", "availability")


class OrchestrationConfig(Spec, frozen=True, kw_only=True):
    task_history_retention_limit: int | None = None


class RaftConfig(Spec, frozen=True, kw_only=True):
    snapshot_interval: int = 0
    keep_old_snapshots: int | None = None
    log_entries_for_slow_followers: int = 0
    heartbeat_tick: int = 0
    election_tick: int = 0


class DispatcherConfig(Spec, frozen=True, kw_only=True):
    heartbeat_period: int = 0


class ExternalCA(Spec, frozen=True, kw_only=True):
    protocol: str = ""
    url: str = ""
    options: dict[str, str] = {}
    ca_cert: Annotated[str, since("1.30")] = msgspec.field(name="CACert", default="")
    """The CA's root, PEM: must be the swarm's own."""

    def __post_init__(self) -> None:
        _lower_case(self, "protocol")


class CAConfig(Spec, frozen=True, kw_only=True):
    node_cert_expiry: int = 0
    external_cas: list[ExternalCA] = []
    external_ca: ExternalCA | list[ExternalCA] | None = None
    """The same by the document's name; clients send the other name."""
    signing_ca_cert: Annotated[str, since("1.30")] = msgspec.field(name="SigningCACert", default="")
    """A root to replace the swarm's, PEM."""
    signing_ca_key: Annotated[str, since("1.30")] = msgspec.field(name="SigningCAKey", default="")
    """The new root's key. Never stored here, and in no response."""
    force_rotate: Annotated[int, since("1.30")] = 0
    """A changed number replaces the root, by a new root if none is given."""

    def __repr__(self) -> str:
        return f"CAConfig(node_cert_expiry={self.node_cert_expiry}, force_rotate={self.force_rotate})"


class TaskDefaults(Spec, frozen=True, kw_only=True):
    log_driver: Driver | None = None


class EncryptionConfig(Spec, frozen=True, kw_only=True):
    auto_lock_managers: bool = False


class SwarmSpec(Spec, frozen=True, kw_only=True):
    name: str = ""
    labels: dict[str, str] = {}
    orchestration: OrchestrationConfig = OrchestrationConfig()
    raft: RaftConfig = RaftConfig()
    dispatcher: DispatcherConfig = DispatcherConfig()
    ca_config: CAConfig = CAConfig()
    task_defaults: TaskDefaults = TaskDefaults()
    encryption_config: EncryptionConfig = EncryptionConfig()
