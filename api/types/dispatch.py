"""Messages between a worker's agent and the managers' dispatcher, and of the node CA. MessagePack over gRPC.

The server takes the node's identity from its certificate, never from a message.
"""

from __future__ import annotations

import msgspec

from api.types.base import Record
from api.types.dataplane import Overlay, OverlayService
from api.types.logs import LogsOrder
from api.types.objects import NodeDescription, Task, TaskStatus
from api.types.secret import Dependency
from api.types.swarm import NetworkSpec
from api.types.tunnel import TunnelRequest
from api.types.usage import NodeUsage, TaskUsage
from api.types.volumeorders import VolumeOrders
from api.types.wireguard import WireGuardPlan


class SessionRequest(Record, frozen=True, kw_only=True):
    description: NodeDescription
    session_id: str = ""
    """The session before, if any; the dispatcher answers with a new id."""


class ManagerPeer(Record, frozen=True, kw_only=True):
    node_id: str
    addr: str
    weight: int = 1


class SessionMessage(Record, frozen=True, kw_only=True):
    """First message: the session's id. Later messages: changed lists. The stream ends with the session."""

    session_id: str
    managers: list[ManagerPeer] = []
    role: str = "worker"
    """The node's requested role: after a change the node renews its certificate."""
    root_ca_pem: bytes = b""
    """The trusted roots: the node takes over a change."""
    heartbeat_period_ns: int = 0
    logs: list[LogsOrder] = []
    """The current requests for logs of the node's tasks."""
    tunnels: list[TunnelRequest] = msgspec.field(name="visits", default_factory=list)
    """Managers to be called by the node."""
    volumes: VolumeOrders | None = None
    """None: the node keeps its last orders."""


class AttachRequest(Record, frozen=True, kw_only=True):
    """A container of the node's user is to be on a network of the swarm."""

    network: str
    """Id, name or unique prefix of an id."""
    container_id: str
    name: str
    aliases: list[str] = []
    address: str = ""
    """Requested; empty for any."""


class AttachResponse(Record, frozen=True, kw_only=True):
    network_id: str
    network_name: str
    address: str
    """Without prefix length."""
    made: NetworkSpec | None = None
    """The node makes this network for itself, and there is no address."""


class DetachRequest(Record, frozen=True, kw_only=True):
    """These attachments (`objects.Attachment`) were removed."""

    ids: list[str]


class DetachResponse(Record, frozen=True, kw_only=True):
    pass


class HeartbeatRequest(Record, frozen=True, kw_only=True):
    session_id: str
    applied_index: int = 0
    """Index of the assignments the node has applied."""
    now_ns: int = 0
    """The node's clock; 0 from nodes of an older release."""
    use: NodeUsage | None = None
    """The resource usage of the node's host; None from nodes of an older release, and before the first metrics."""
    tasks: dict[str, TaskUsage] = {}
    """The resource usage of tasks, for the services that the last response named."""
    lease: bool = False
    """The node has exclusive tasks, and asks for a lease (`api.types.lease`)."""
    compare: bool = False
    """The node asks which of its tasks the leader counts as running."""
    away_s: int = 0
    """The daemon is stopping, and should be back within this time."""
    is_restarting: bool = False
    """With `away_s`: it will be started again at once, and its tasks keep running meanwhile."""
    has_unreported_ends: bool = False
    """Tasks that the leader counts as running may have ended, as in a power loss."""


class HeartbeatResponse(Record, frozen=True, kw_only=True):
    period_ns: int
    now_ns: int = 0
    """The manager's clock; 0 from managers of an older release."""
    measure: list[str] = []
    """Services whose task usage the next heartbeats must report."""
    lease: bool = False
    """The lease is granted."""
    running: list[str] | None = None
    """The IDs that `compare` asks for; None from managers of an older release."""
    restarts_except: list[str] | None = None
    """Without a manager, the node may restart containers (`api.rules.specs.localrestarts`), except those of these
    services. None while a manager runs an older release."""
    node_addresses: list[str] | None = None
    """Those of all nodes, if they differ from `NetworkUsage.node_addresses_digest`."""


class TaskStatusUpdate(Record, frozen=True, kw_only=True):
    task_id: str
    status: TaskStatus


class UpdateTaskStatusRequest(Record, frozen=True, kw_only=True):
    session_id: str
    updates: list[TaskStatusUpdate]


class UpdateTaskStatusResponse(Record, frozen=True, kw_only=True):
    pass


class AssignmentsRequest(Record, frozen=True, kw_only=True):
    session_id: str


class AssignmentsMessage(Record, frozen=True, kw_only=True):
    """The first message is complete (absent objects are to be removed), later messages are increments, gap-free by
    `sequence`."""

    complete: bool
    sequence: int
    index: int
    """The node's Raft index after this message."""
    update_tasks: list[Task] = []
    remove_tasks: list[str] = []
    update_networks: list[Overlay] = []
    remove_networks: list[str] = []
    """Ids of removed networks; their services go with them."""
    update_services: list[OverlayService] = []
    remove_services: list[str] = []
    """Keys of `OverlayService`."""
    more: bool = False
    """Another part of this message follows, with the same sequence. The message counts once all parts are there."""
    update_dependencies: list[Dependency] = msgspec.field(name="update_payloads", default_factory=list)
    """Secrets and configs of the node's tasks."""
    remove_dependencies: list[str] = msgspec.field(name="remove_payloads", default_factory=list)
    wireguard: WireGuardPlan | None = None
    """None: unchanged, or off in a complete message."""


class GetRootCARequest(Record, frozen=True, kw_only=True):
    pass


class GetRootCAResponse(Record, frozen=True, kw_only=True):
    root_ca_pem: bytes


class IssueCertificateRequest(Record, frozen=True, kw_only=True):
    csr_pem: bytes
    """Only its public key counts; name and role are the CA's decision."""
    availability: str = ""
    """Of a new node; empty is `active`."""


class IssueCertificateResponse(Record, frozen=True, kw_only=True):
    node_id: str
    role: str
    certificate_pem: bytes
    """Leaf followed by the chain."""
    root_ca_pem: bytes = b""
    """The trusted root, or two roots during a replacement."""
    cluster_id: str = ""
    renewal_pem: bytes = b""
    """For the same key: good for a new certificate after the expiry of `certificate_pem`, and for nothing else."""
    intermediates_pem: bytes = b""
    """During a replacement of the root: shown along with both certificates, for members that know only the old root."""


class RaftJoinRequest(Record, frozen=True, kw_only=True):
    addr: str
    """Where the joiner's manager port can be reached; an empty host is filled in from the connection."""
    level: int = 0
    """The level of the joiner's release (api.types.levels)."""


class RaftPeer(Record, frozen=True, kw_only=True):
    raft_id: int
    node_id: str
    addr: str


class RaftJoinResponse(Record, frozen=True, kw_only=True):
    raft_id: int
    peers: list[RaftPeer]


class RaftLeaveRequest(Record, frozen=True, kw_only=True):
    node_id: str


class RaftLeaveResponse(Record, frozen=True, kw_only=True):
    pass


class ForwardRequest(Record, frozen=True, kw_only=True):
    """A control-API call on its way from a follower to the leader: method name and its arguments in MessagePack."""

    method: str
    arguments: bytes


class ForwardResponse(Record, frozen=True, kw_only=True):
    result: bytes
