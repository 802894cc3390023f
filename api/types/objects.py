"""Swarm domain objects, in the managers' store and on their way to nodes.

Spec is the user's, status is observed, `meta.version` is the Raft index of the last change. Ids link upward only (a
task names its service). Times are nanoseconds since the epoch. Views for the HTTP API are made in `api.server`.
"""

from __future__ import annotations

import enum
from typing import Final, NamedTuple

from api.types.assets import AssetImage
from api.types.base import Record
from api.types.ca import JoinTokens, RootCA, RootRotation
from api.types.datarecords import DataRecord
from api.types.genericresource import GenericResource
from api.types.labelstate import CanaryStatus, Relabeling, ScalingStep, ScheduleStatus, SlotStatus
from api.types.levels import OLDEST_LEVEL
from api.types.readiness import HeldTimes, ListenWait, PortCheck, ResponseCheck, ServedVersion, StartChecks
from api.types.swarm import IPAMPool, NetworkSpec, NodeSpec, PinnedImage, PortConfig, ServiceSpec, SwarmSpec, TaskSpec
from api.types.volumeidentity import EmptyStart, VolumeIdentity
from api.types.waits import WaitCause
from api.types.wireguard import CONFIG_ID as WIREGUARD_ID
from api.types.wireguard import PORT as WIREGUARD_PORT
from api.types.wireguard import SUBNET as WIREGUARD_SUBNET
from api.types.wireguard import Phase, WireGuardMember, WireGuardReport

MISPLACED: Final = "assigned node no longer meets constraints"
"""The error of a task that was stopped because its node has changed."""


class TaskState(enum.IntEnum):
    """In order: a task's observed state never goes back."""

    NEW = 0
    ALLOCATED = 64
    PENDING = 128
    ASSIGNED = 192
    ACCEPTED = 256
    PREPARING = 320
    READY = 384
    STARTING = 448
    RUNNING = 512
    COMPLETE = 576
    SHUTDOWN = 640
    FAILED = 704
    REJECTED = 768
    REMOVE = 800
    ORPHANED = 832

    @property
    def terminal(self) -> bool:
        """No process runs, and none will."""
        return self > TaskState.RUNNING

    @property
    def label(self) -> str:
        """The lower-case word of the API."""
        return self.name.lower()


class Meta(Record, frozen=True, kw_only=True):
    version: int = 0
    """Raft index of the last change; an update must name it."""
    created_at: int = 0
    updated_at: int = 0


class EngineDescription(Record, frozen=True, kw_only=True):
    engine_version: str = ""
    labels: dict[str, str] = {}
    plugins: list[tuple[str, str]] = []
    """(type, name) pairs."""


class SendingKey(Record, frozen=True, kw_only=True):
    """A node's own secret: its keys for sending on encrypted networks follow from it (api/rules/network/esp.py). Never
    logged, and in no response of the API."""

    spi: int
    secret: bytes

    def __repr__(self) -> str:
        return f"SendingKey(spi={self.spi:#x})"


class Encryption(Record, frozen=True, kw_only=True):
    """Whether a node can be on encrypted networks."""

    lack: str = ""
    """Why not."""
    keys: list[SendingKey] = []
    """The last key, the present key, the next key."""


class NodeDescription(Record, frozen=True, kw_only=True):
    hostname: str = ""
    os: str = "linux"
    architecture: str = "x86_64"
    nano_cpus: int = 0
    memory_bytes: int = 0
    engine: EngineDescription = EngineDescription()
    root_digest: str = ""
    """Digest of the root behind the node's present certificate."""
    encryption: Encryption | None = None
    """None: a version without encryption, which would send in clear."""
    level: int = 0
    """The node's level of specs (api.types.levels)."""
    data_path_addr: str = ""
    """The node's address for overlay traffic, if different from its other address."""
    advertised_host: str = ""
    """Where the other managers would connect to it as a manager; empty from earlier releases."""
    generic_resources: list[GenericResource] = []
    service_options: bool = False
    """Whether services may have options of `docker run` here (api.rules.labels.runoptions)."""
    data_path_mtu: int = 0
    """The smallest MTU on the paths from this node to other nodes; 0 from earlier releases."""
    wireguard: WireGuardReport | None = None
    container_memory_bytes: int = 0
    """What the host's reserve leaves to containers; 0 without a reserve."""
    disk_full: bool = False
    routes: list[str] = []
    """The private IPv4 subnets that the host reaches by routes of their own. Automatic subnets avoid them."""

    @property
    def offered_memory_bytes(self) -> int:
        """What tasks can reserve."""
        return self.container_memory_bytes or self.memory_bytes


REPORT_NS = 10 * 10**9
"""A node that returns reports within this time what ended while it was down."""


class NodeState(enum.StrEnum):
    UNKNOWN = "unknown"
    DOWN = "down"
    READY = "ready"
    DISCONNECTED = "disconnected"


class NodeStatus(Record, frozen=True, kw_only=True):
    state: NodeState = NodeState.UNKNOWN
    message: str = ""
    addr: str = ""


class ManagerStatus(Record, frozen=True, kw_only=True):
    """Kept for managers only; leader and reachability are observed by Raft and filled in when read."""

    raft_id: int = 0
    addr: str = ""
    leader: bool = False
    reachability: str = "unknown"
    """`unknown`, `unreachable` or `reachable`."""
    rejoined_at: int = 0
    """When the manager gave up its log and its former Raft id to join again, ns; 0 if it never did."""
    joined_level: int = 0
    """The feature level that it named in its request to join. It counts until the node has described itself."""


class Certificate(Record, frozen=True, kw_only=True):
    role: str = "worker"
    csr_pem: bytes = b""
    certificate_pem: bytes = b""
    state: str = "pending"
    """`pending`, `issued` or `failed`."""
    message: str = ""


class NetworkAttachment(Record, frozen=True, kw_only=True):
    network_id: str
    addresses: list[str] = []
    """With prefix length, `10.0.0.3/24`; on a network with IPv6 the matching IPv6 address follows."""
    aliases: list[str] = []
    driver_opts: dict[str, str] = {}
    """For the task's link on this network."""


class NodeNetwork(Record, frozen=True, kw_only=True):
    """A network that the node makes for its tasks."""

    id: str
    spec: NetworkSpec


class Node(Record, frozen=True, kw_only=True):
    id: str
    meta: Meta = Meta()
    spec: NodeSpec = NodeSpec()
    description: NodeDescription | None = None
    status: NodeStatus = NodeStatus()
    manager_status: ManagerStatus | None = None
    role: str = "worker"
    """The node's present role (its certificate); `spec.role` is the requested role."""
    certificate: Certificate = Certificate()
    attachments: list[NetworkAttachment] = []
    """The node's own attachments: its endpoint of the routing mesh on the ingress network."""
    clone_addr: str = ""
    """The address of a second host that presents this node's identity and is refused."""
    stale_addresses: dict[str, list[str]] = {}
    """By network id: addresses that were reused while this node was away. Until it has caught up, the other nodes
    refuse its connections to them."""
    away_until: int = 0
    """The node's daemon announced its stop, so its absence is planned until this time, ns."""
    has_returned: bool = False
    """It has sent a heartbeat since that stop, so the stop does not explain a later absence."""
    is_restarting: bool = False
    """Only its daemon restarts, so it is not marked as down before `away_until`."""
    losses: list[int] = []
    """The latest times at which the node went down unplanned, ns."""
    wireguard: WireGuardMember | None = None

    def has_level(self, level: int) -> bool:
        """Whether the node's release has a feature level (`api.types.levels`), by its last report."""
        if self.description is not None:
            return self.description.level >= level
        return (self.manager_status.joined_level if self.manager_status is not None else 0) >= level

    @property
    def is_outdated(self) -> bool:
        """Whether it last reported a release that is too old for a swarm with this one."""
        return self.description is not None and not self.has_level(OLDEST_LEVEL)

    @property
    def shown_name(self) -> str:
        """Its host name, or its ID until that is known."""
        return (self.description.hostname if self.description is not None else "") or self.id


class WireGuardConfig(Record, frozen=True, kw_only=True):
    """Exists unless WireGuard is off on all nodes."""

    id: str = WIREGUARD_ID
    meta: Meta = Meta()
    enabled: bool = True
    phase: Phase = Phase.PREPARED
    subnet: str = WIREGUARD_SUBNET
    port: int = WIREGUARD_PORT
    checks_routes: bool = False
    """A host that joins refuses a subnet within one of its networks. Release 0.3.1 accepted such a subnet, and a swarm
    that has got one there must still be able to add hosts."""


class UpdateStatus(Record, frozen=True, kw_only=True):
    state: str = ""
    """A word of `manager.spec.updatestatus`."""
    started_at: int = 0
    completed_at: int = 0
    message: str = ""
    failure: str = ""
    """For an automatic rollback: how a task of the update ended."""
    wait: WaitCause | None = None
    """What `message` says that the update waits for."""


class GivenLogin(Record, frozen=True, kw_only=True):
    """A registry login, and the image that a service had with it."""

    image: str
    auth: str


class VirtualIP(Record, frozen=True, kw_only=True):
    network_id: str
    addr: str
    """Address with prefix length, `10.0.0.2/24`."""


class Endpoint(Record, frozen=True, kw_only=True):
    mode: str = "vip"
    ports: list[PortConfig] = []
    """With every published port filled in."""
    virtual_ips: list[VirtualIP] = []


class JobStatus(Record, frozen=True, kw_only=True):
    """The status of a job."""

    iteration: int = 0
    """Each update of the service does the whole job again."""
    started_at: int = 0


class Service(Record, frozen=True, kw_only=True):
    id: str
    meta: Meta = Meta()
    spec: ServiceSpec = ServiceSpec()
    previous_spec: ServiceSpec | None = None
    spec_version: int = 0
    """Raft index of the last change of `spec`; each task carries the index of its own spec."""
    endpoint: Endpoint | None = None
    update_status: UpdateStatus | None = None
    registry_auth: str = ""
    """The X-Registry-Auth header of the last create or update, for pulling nodes. Never logged."""
    logins: dict[str, str] = {}
    """The last such headers, by the registry for which each was given. Empty until an update. Never logged."""
    given_logins: list[GivenLogin] = []
    """The same by repository, the newest last, for rollbacks. Never logged."""
    job: JobStatus | None = None
    last_scaling: ScalingStep | None = None
    """Only for services with the label `shoal.scale`, which older managers don't know."""
    canary: CanaryStatus | None = None
    """None without the label `shoal.canary`."""
    schedule: ScheduleStatus | None = None
    slots: dict[int, SlotStatus] = {}
    """By slot number, for services with local volumes."""
    spec_unchanged_since: int = 0
    """A version of the service with the current spec. An update may name any version from this one on, so that writes
    of the fields above do not make it fail as out of sequence. 0: it must name the current version."""
    newest_build: PinnedImage | None = None
    """The newest build that it has been pinned to. If its spec has another one, it was rolled back from this build."""
    relabelings: list[Relabeling] = []
    started_digest: str = ""
    """With the label `shoal.after`: identifies the template of the last task that was let start."""
    served_digest: str = ""
    """With a route: identifies the last version of which a task has run (`manager.startup.versions`)."""
    data: DataRecord | None = None
    """None if it has never written to a volume or a directory. A leader of release 0.4.0 drops it."""
    served: ServedVersion | None = None
    """Only for services of `shoal deploy` (`manager.startup.versions`)."""
    asset_images: list[AssetImage] = []
    """With the label `shoal.assets`: the images that it has run, the oldest first (`manager.assets.images`)."""
    unchecked_digest: str = ""
    """Identifies a version that gets traffic whatever it responds (`manager.startup.exemptions`)."""
    stopped_at: int = 0
    """When a user stopped it (`manager.suspension`); 0 if it is not stopped."""
    resumed_at: int = 0
    """When a user last started it after a stop."""
    returns_since: int = 0
    """When a `shoal` command last replaced its tasks, unless it has been updated since. The next task of each slot has
    `Task.must_return`."""


class Hold(enum.StrEnum):
    """Why the scheduler holds a pending task back, if that ends by itself."""

    NONE = ""
    SERVICE = "service"
    """A service of its label `shoal.after` exists, and is not ready."""
    MOVE = "move"
    """The last step of its volume's move."""


class LocalRestart(Record, frozen=True, kw_only=True):
    """An end of a task's container, after which its node started it again because no manager responded."""

    number: int
    """Counts from 1 within the task."""
    ended_at: int
    after_ns: int
    """Since the task began to run."""
    started_at: int = 0
    """When the container was started again."""
    exit_code: int = 0
    err: str = ""
    """As in the status of a task that ends."""


class TaskStatus(Record, frozen=True, kw_only=True):
    timestamp: int = 0
    state: TaskState = TaskState.NEW
    message: str = ""
    err: str = ""
    container_id: str = ""
    pid: int = 0
    exit_code: int = 0
    ports: list[PortConfig] = []
    """Ports of mode host, published while the container runs."""
    ran_at: int = 0
    """The time of the first status RUNNING, by the node's clock; 0: none. Nodes of earlier releases don't send
    the time. A manager then notes the time itself, and misses a run whose status RUNNING never arrived."""
    port_check: PortCheck = PortCheck.NONE
    """Of a task that is starting, or was stopped meanwhile. `err` has the details."""
    anonymous_volumes: list[str] = []
    """Their paths in the container. Only the node knows those that the image declares."""
    hold: Hold = Hold.NONE
    listens: bool | None = None
    """Whether the program had a listening TCP socket when its node last looked. None: not known."""
    excused_checks: int = 0
    """How many health checks had failed before the program listened."""
    check_output: str = ""
    """The beginning of the last output of a health check that fails."""
    early_ns: int = 0
    """An early health check has made the task healthy so long before the next regular one."""
    closed_ports: list[int] = []
    """Of a running task: the routed ports that refused a connection when its node last tried."""
    wait: WaitCause | None = None
    """What `err` says that a pending task waits for. Read it with `api.rules.wording.waits`."""
    restarts: list[LocalRestart] = []
    """The first one and the latest ones (`api.rules.specs.localrestarts`)."""
    open_ports: list[int] = []
    """Of a running task of `shoal deploy`: the `Task.tcp_targets` on which it listened when its node last looked."""
    held: HeldTimes | None = None
    """Of a starting task that has responded worse than the old version."""


class EvictionCause(enum.StrEnum):
    NODE_DOWN = "node-down"
    DRAIN = "drain"
    CONSTRAINT = "constraint"
    REBALANCE = "rebalance"


class Eviction(Record, frozen=True, kw_only=True):
    """A running task has to leave its node, but has not been told to stop (`manager.orchestrator.eviction`)."""

    cause: EvictionCause
    since: int
    deadline: int = 0
    """When the task is stopped in any case; 0: never."""
    reason: str = ""
    """What the task waits for."""


class Task(Record, frozen=True, kw_only=True):
    id: str
    meta: Meta = Meta()
    service_id: str = ""
    service_name: str = ""
    slot: int = 0
    """1, 2, … within a replicated service; 0 for a global service."""
    node_id: str = ""
    spec: TaskSpec = TaskSpec()
    spec_version: int = 0
    labels: dict[str, str] = {}
    """The service's labels when the task was made."""
    status: TaskStatus = TaskStatus()
    desired_state: TaskState = TaskState.RUNNING
    networks: list[NetworkAttachment] = []
    node_networks: list[NodeNetwork] = []
    endpoint: Endpoint | None = None
    registry_auth: str = ""
    """As the service's when the task was made. Never logged."""
    earlier_auth: str = ""
    """After a rollback: the login to try if the registry refuses `registry_auth`. Never logged."""
    moved_from: str = ""
    """The node left by the slot's task to even out the load (manager/orchestrator/balance.py); "" for all other
    tasks."""
    job_iteration: int | None = None
    """None: the service is no job."""
    generic_resources: list[GenericResource] = []
    """The task's resources from its node."""
    failures: int = 0
    """The number of predecessors in a row that ended soon after their start."""
    failing_since: int = 0
    """When the first of them ended, ns."""
    crashes: int = 0
    """The number of predecessors in a row that failed, also after some minutes."""
    crashing_since: int = 0
    home: str = ""
    """The node with the local volumes of the slot's earlier tasks, for a service with the label `shoal.volumes`."""
    must_return: bool = False
    """It runs on `home` or nowhere, although its service has no such label."""
    volumes: dict[str, VolumeIdentity] = {}
    """By name, the volumes that have the slot's data. The node rejects the task if it has other ones."""
    empty_start: EmptyStart | None = None
    """The node first sets aside the volumes that earlier members have left there."""
    hostname: str = ""
    """For a spec without a host name (`manager.data.hostnames`)."""
    given_up: dict[str, int] = {}
    """As `DataRecord.given_up`."""
    stop_first: bool = False
    """The task must not run beside an earlier task of its slot. False for the order `start-first`, for jobs, and for
    tasks that a release before 0.2.0 created."""
    requires_ports: bool = False
    """The task is of a version that has not run yet, so it does not run until a port of its routes accepts
    connections. Any other task waits for that only for a while (`worker.exec.readiness`)."""
    awaited_ports: list[int] = []
    """It waits for these routed ports in any case, for as long as its predecessor serves them."""
    yields_to: str = ""
    """The ID of its successor. It gets no traffic while that one runs, and is kept in case that one fails."""
    start_checks: StartChecks = StartChecks.ALWAYS
    replaces_running: bool = False
    """For services of `shoal deploy`: it replaces a running task, and so has the first claim to that task's room. An
    update does not go on while such a task finds no node."""
    eviction: Eviction | None = None
    reconnected_at: int = 0
    """When the task's node last came back after it was down; 0: never."""
    previous_image: AssetImage | None = None
    """With the label `shoal.assets`: its container also gets the static files of this image."""
    listen_wait: ListenWait | None = None
    response_check: ResponseCheck | None = None
    was_stopped: bool = False
    """The stop of its service has ended it, so it gets a successor at the start, whatever its restart policy says."""
    has_completed: bool = False
    """Its exit with 0 is final, whatever its restart policy says (`manager.orchestrator.completion`)."""

    @property
    def tcp_targets(self) -> set[int]:
        """The container's side of its published TCP ports."""
        if self.endpoint is None:
            return set()
        return {port.target_port for port in self.endpoint.ports if port.protocol == "tcp"}

    @property
    def unreachable(self) -> bool:
        """Whether the task's node went down while it ran, so that its status may be out of date."""
        return self.eviction is not None and self.eviction.cause is EvictionCause.NODE_DOWN

    @property
    def wanted(self) -> bool:
        """Whether users can count on the task. One that is only kept in case its node returns does not count."""
        return self.desired_state <= TaskState.RUNNING and not self.unreachable

    @property
    def name(self) -> str:
        """The container's name: `service.slot.id`, `service.node.id` for a global service."""
        return f"{self.service_name}.{self.shown_slot or self.node_id}.{self.id}"

    @property
    def shown_slot(self) -> int:
        """The slot's number for clients: a job's slots count from 0, and clients show the progress by them."""
        return self.slot if self.job_iteration is None else max(self.slot - 1, 0)

    @property
    def on_networks(self) -> list[str]:
        """The ids of its networks."""
        return [
            *(attachment.network_id for attachment in self.networks),
            *(network.id for network in self.node_networks),
        ]

    @property
    def desired_label(self) -> str:
        """The desired state in the word of the API. For its node, a job's task shall run, like any other. A task
        on a down node shows as `shutdown`, as in Docker: proxies route to all tasks that shall run."""
        if self.unreachable:
            return max(self.desired_state, TaskState.SHUTDOWN).label
        done = self.job_iteration is not None and self.desired_state is TaskState.RUNNING
        return TaskState.COMPLETE.label if done else self.desired_state.label

    @property
    def host_ports(self) -> list[PortConfig]:
        """Ports published by the container on its own node."""
        return [port for port in self.endpoint.ports if port.on_host] if self.endpoint is not None else []


class Waiting(NamedTuple):
    """A task that shall run and doesn't."""

    task_id: str
    slot: int
    node_id: str
    state: TaskState
    since: int
    reason: str
    hint: str = ""


class TaskCounts(NamedTuple):
    """A service's counts in `docker service ls`."""

    running_tasks: int
    desired_tasks: int
    completed_tasks: int


class Attachment(Record, frozen=True, kw_only=True):
    """A user's own container on a network of the swarm (`docker run --network`). Its node asks for the place at the
    container's start, and gives the place back at its end."""

    id: str
    meta: Meta = Meta()
    network_id: str
    node_id: str
    container_id: str
    name: str
    """The container's."""
    aliases: list[str] = []
    address: str
    """With prefix length."""


class Wire(Record, frozen=True, kw_only=True):
    """The address pools and port of the swarm's networks: chosen with the swarm, and the same for its whole life."""

    pools: list[str] = []
    """Where networks without a subnet get theirs; empty: the default."""
    subnet_size: int = 0
    """Prefix length of subnets from the pools; 0: the default."""
    port: int = 0
    """UDP port of the traffic between nodes; 0: the default."""


class Cluster(Record, frozen=True, kw_only=True):
    id: str
    meta: Meta = Meta()
    spec: SwarmSpec = SwarmSpec()
    root_ca: RootCA = RootCA()
    join_tokens: JoinTokens = JoinTokens()
    removed_nodes: list[str] = []
    """Node ids with refused certificates."""
    root_rotation: RootRotation | None = None
    wire: Wire = Wire()
    unlock_key: str = ""
    """With autolock: opens a manager's files after its restart. Never logged."""
    ingress_removed: int = 0
    """The VXLAN id of the ingress network last removed by a user; 0: none. From then on users make the next ingress
    network themselves. The next network gets a higher id, because tasks may still be on the removed network."""
    version_key: bytes = b""
    """For the versions in the names of secrets and configs (`manager/spec/versionkey.py`). Empty before its first
    use in a swarm that an earlier release has created."""
    confined_stacks: list[str] = []
    """The stacks and patterns that have had a certificate. What a client has deployed outlasts its revocation."""
    declines_backups: bool = False
    """A user has confirmed `shoal site off`, so data without a backup is no problem."""


class SwarmNetwork(Record, frozen=True, kw_only=True):
    """A network of swarm scope. The allocator fills the spec's gaps."""

    id: str
    meta: Meta = Meta()
    spec: NetworkSpec = NetworkSpec()
    vni: int = 0
    """VXLAN network id; 0 before its allocation."""
    pools: list[IPAMPool] = []
    """The IPv4 subnets with their gateways, as allocated."""
    pool6: IPAMPool | None = None
    """The same for IPv6; None without IPv6."""
    checks_gateway: bool = False
    """Nodes reject its containers if its subnet hides their docker_gwbridge. Not for a network from before 0.4.0:
    its tasks may serve published ports despite that, and have to start again after the upgrade."""

    @property
    def allocated(self) -> bool:
        return self.vni != 0 or self.spec.of_nodes
