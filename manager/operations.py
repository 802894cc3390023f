"""The leader's operations, as values: they run in place or travel to the leader, with the same meaning.

`OPERATIONS` is the table of forwardable operations, with the type of each response: the trust boundary of
`/shoal.Control/Call`.
"""

from collections.abc import Awaitable, Callable
from typing import Any, Final

from api.types.access import ClientBody, GrantsBody, IssuedCertificate
from api.types.alerts import Destination, SettingsBody, SilenceBody
from api.types.base import Record
from api.types.dataplan import DataRequest
from api.types.dispatch import RaftJoinResponse
from api.types.httpproxy import HttpSettingsChange
from api.types.secret import DependencySpec, Kind
from api.types.site import SiteBackup, SiteRestore, SiteSettings
from api.types.stacks import Failure, Origin, Result, SetVariable
from api.types.swarm import NetworkSpec, NodeSpec, ServiceSpec, SwarmSpec
from api.types.takeover import Restoration, VerdictOptions
from api.types.tunnel import TunnelRequest
from api.types.usage import NodeUsage
from api.types.values import Layout, Move, ServiceUses, Value
from api.types.volumelocations import Locations
from api.types.volumeorders import TransferRequest
from api.types.volumesets import VolumeSet
from api.types.wireguard import WireGuardChange


class Operation(Record, frozen=True, kw_only=True):
    """Base of all."""


class CreateService(Operation, frozen=True, kw_only=True):
    spec: ServiceSpec
    auth: str = ""
    command: str = ""
    """As `DataRecord.command`."""


class UpdateService(Operation, frozen=True, kw_only=True):
    ref: str
    spec: ServiceSpec
    version: int
    auth: str = ""
    roll_back: bool = False
    """The previous spec again, whatever `spec` says."""
    keeps_nodes: bool = False
    """The new tasks run on the nodes with their slots' volumes."""
    command: str = ""


class PromoteService(Operation, frozen=True, kw_only=True):
    """Let a canary's spec go to all tasks."""

    ref: str
    version: int = 0
    """Of the service, as for an update; 0 for any."""


class SetStopped(Operation, frozen=True, kw_only=True):
    """Stop a service, or start it again."""

    ref: str
    is_stopped: bool


class RemoveService(Operation, frozen=True, kw_only=True):
    ref: str


class CreateNetwork(Operation, frozen=True, kw_only=True):
    spec: NetworkSpec


class RemoveNetwork(Operation, frozen=True, kw_only=True):
    ref: str


class CreateDependency(Operation, frozen=True, kw_only=True):
    kind: Kind
    spec: DependencySpec


class UpdateDependency(Operation, frozen=True, kw_only=True):
    kind: Kind
    ref: str
    spec: DependencySpec
    version: int


class RemoveDependency(Operation, frozen=True, kw_only=True):
    kind: Kind
    ref: str


class UpdateNode(Operation, frozen=True, kw_only=True):
    ref: str
    spec: NodeSpec
    version: int


class RemoveNode(Operation, frozen=True, kw_only=True):
    ref: str
    force: bool = False


class UpdateCluster(Operation, frozen=True, kw_only=True):
    spec: SwarmSpec
    version: int
    rotate_worker_token: bool = False
    rotate_manager_token: bool = False
    worker_token: str = ""
    """From the user; empty leaves the present token."""
    manager_token: str = ""
    rotate_unlock_key: bool = False


class RegisterNode(Operation, frozen=True, kw_only=True):
    """The CA issued this certificate."""

    node_id: str
    role: str
    certificate_pem: bytes
    availability: str = ""
    """For a new node; empty is `active`."""


class JoinMember(Operation, frozen=True, kw_only=True):
    """A node with a manager's certificate wants to be a Raft member, reachable at `addr`."""

    node_id: str
    addr: str
    level: int = 0
    """The level of the joiner's release (api.types.levels)."""


class LeaveMember(Operation, frozen=True, kw_only=True):
    node_id: str


class MoveMember(Operation, frozen=True, kw_only=True):
    """A Raft member has another address now."""

    node_id: str
    addr: str


class RotateRoot(Operation, frozen=True, kw_only=True):
    """Begin to replace the swarm's root certificate and key (ca/rotation.py)."""


class UpdateWireGuard(Operation, frozen=True, kw_only=True):
    change: WireGuardChange


class UpdateHttpSettings(Operation, frozen=True, kw_only=True):
    change: HttpSettingsChange


class RenewHttpCertificate(Operation, frozen=True, kw_only=True):
    host: str


class GetInternalCa(Operation, frozen=True, kw_only=True):
    """The certificate of the HTTP proxy's internal CA, which is created on first use."""


class RequestTunnel(Operation, frozen=True, kw_only=True):
    """Have a node call a manager. Nothing is written down."""

    node_id: str
    order: TunnelRequest


class TransferVolumes(Operation, frozen=True, kw_only=True):
    request: TransferRequest
    dry_run: bool = False


class BackUpVolumes(Operation, frozen=True, kw_only=True):
    ref: str
    slot: int = 0
    """0: all slots."""
    new_repository: bool = False
    by_certificate: bool = False
    """The leader sets it for a stack's certificate."""


class RecordLocations(Operation, frozen=True, kw_only=True):
    request: Locations


class LockStack(Operation, frozen=True, kw_only=True):
    stack: str
    token: str
    holder: str = ""
    renew: bool = False


class UnlockStack(Operation, frozen=True, kw_only=True):
    stack: str
    token: str


class BeginRevision(Operation, frozen=True, kw_only=True):
    stack: str
    token: str
    commit: str = ""
    rollback_to: int = 0
    services: list[ServiceSpec] = []
    removed: list[str] = []
    data: DataRequest | None = None
    allow_closed_ports: bool = False
    may_complete: list[str] | None = None
    worked: dict[str, str] = {}
    statuses: dict[str, int] = {}
    http_ports: dict[str, list[int]] = {}
    ignore_majority: bool = False
    origin: Origin = Origin()
    uses: dict[str, ServiceUses] = {}
    builds: dict[str, dict[str, str]] = {}
    certificate: str = ""
    """The client's, if that is a stack's. The leader fills it in."""
    verdict: VerdictOptions | None = None
    stopped: list[str] = []


class FinishRevision(Operation, frozen=True, kw_only=True):
    stack: str
    token: str
    result: Result
    warnings: list[str] | None = None
    variables: list[SetVariable] | None = None
    addresses: dict[str, str] = {}
    failure: Failure | None = None
    restoration: Restoration | None = None


class ClearHistory(Operation, frozen=True, kw_only=True):
    stack: str


class WriteValues(Operation, frozen=True, kw_only=True):
    stack: str
    token: str
    values: list[Value] = []
    env_files: list[str] = []
    layout: Layout | None = None
    uses: dict[str, ServiceUses] | None = None
    certificate: str = ""
    """As in `BeginRevision`."""
    move: Move | None = None
    removed_files: list[str] = []


class ClearValues(Operation, frozen=True, kw_only=True):
    stack: str
    token: str
    certificate: str = ""
    """As in `BeginRevision`."""


class CreateVersionKey(Operation, frozen=True, kw_only=True):
    """Returns the key, also if it exists already."""


class AddAlertReceiver(Operation, frozen=True, kw_only=True):
    name: str
    destination: Destination
    replace: bool = False


class RemoveAlertReceiver(Operation, frozen=True, kw_only=True):
    name: str


class UpdateAlertSettings(Operation, frozen=True, kw_only=True):
    change: SettingsBody


class AddSilence(Operation, frozen=True, kw_only=True):
    silence: SilenceBody


class RemoveSilence(Operation, frozen=True, kw_only=True):
    target: str


class AddClient(Operation, frozen=True, kw_only=True):
    name: str
    body: ClientBody


class RevokeClient(Operation, frozen=True, kw_only=True):
    name: str


class ResumeClient(Operation, frozen=True, kw_only=True):
    name: str


class ChangeGrants(Operation, frozen=True, kw_only=True):
    name: str
    body: GrantsBody


class Scoped(Operation, frozen=True, kw_only=True):
    """Another operation, for the certificate of a stack (`manager.access.stack`). A leader of release 0.4.0 would
    ignore a further field in that one, but refuses an operation that it does not know."""

    client: str
    method: str
    arguments: bytes
    images: list[tuple[str, tuple[str, ...], bool]] = []
    """Those that the client's manager has verified, as `ImageUse`."""


class SetSiteBackup(Operation, frozen=True, kw_only=True):
    settings: SiteSettings | None = None
    """None turns the backup off."""


class RequestSiteBackup(Operation, frozen=True, kw_only=True):
    check: bool = False


class BeginSiteRestore(Operation, frozen=True, kw_only=True):
    restore: SiteRestore
    backup: SiteBackup
    spec: SwarmSpec
    """Of the old swarm, like the next two fields."""
    version_key: bytes
    confined_stacks: list[str] = []
    node_labels: dict[str, dict[str, str]] = {}


class ImportSiteObjects(Operation, frozen=True, kw_only=True):
    objects: list[tuple[str, bytes]] = []
    """Each with the name of its table."""
    is_last: bool = False


class ReleaseRestoredService(Operation, frozen=True, kw_only=True):
    service_id: str
    nodes: dict[str, str] = {}
    """By the ID of a lost node, the node that has the service's data from there, if that is not its successor."""
    restored: dict[str, list[str]] = {}
    """As `SiteRestore.restored`, for this service."""


class TakeOverSite(Operation, frozen=True, kw_only=True):
    """End a rehearsal, or claim the site back from the swarm that has replaced this one."""

    term: int = 0


class GetMembers(Operation, frozen=True, kw_only=True):
    """How the leader sees the Raft members."""


class MemberState(Record, frozen=True, kw_only=True):
    leader: bool = False
    reachable: bool = False
    votes: bool = True
    """False for a joined member on its way to the end of the log."""


class GetUsage(Operation, frozen=True, kw_only=True):
    """The resource usage of the nodes' hosts, from their reports to the leader."""


class GetProblemTimes(Operation, frozen=True, kw_only=True):
    """The start times of problems, by key."""


Members = dict[str, MemberState]
"""By Raft id, written as text (MessagePack maps and JSON agree on text keys)."""
Usages = dict[str, NodeUsage]
"""By node id."""

_TABLE: Final[dict[str, tuple[type[Operation], Any]]] = {
    "CreateService": (CreateService, str),
    "UpdateService": (UpdateService, None),
    "PromoteService": (PromoteService, None),
    "SetStopped": (SetStopped, None),
    "RemoveService": (RemoveService, None),
    "CreateNetwork": (CreateNetwork, str),
    "RemoveNetwork": (RemoveNetwork, None),
    "CreatePayload": (CreateDependency, str),
    "UpdatePayload": (UpdateDependency, None),
    "RemovePayload": (RemoveDependency, None),
    "UpdateNode": (UpdateNode, None),
    "RemoveNode": (RemoveNode, None),
    "UpdateCluster": (UpdateCluster, None),
    "RegisterNode": (RegisterNode, None),
    "JoinMember": (JoinMember, RaftJoinResponse),
    "LeaveMember": (LeaveMember, None),
    "MoveMember": (MoveMember, None),
    "RotateRoot": (RotateRoot, None),
    "UpdateWireGuard": (UpdateWireGuard, None),
    "UpdateHttpSettings": (UpdateHttpSettings, None),
    "RenewHttpCertificate": (RenewHttpCertificate, None),
    "GetInternalCa": (GetInternalCa, str),
    "GetMembers": (GetMembers, Members),
    "GetUses": (GetUsage, Usages),
    "GetProblemTimes": (GetProblemTimes, dict[str, int]),
    "TransferVolumes": (TransferVolumes, VolumeSet),
    "BackUpVolumes": (BackUpVolumes, None),
    "RecordLocations": (RecordLocations, None),
    "LockStack": (LockStack, None),
    "UnlockStack": (UnlockStack, None),
    "BeginRevision": (BeginRevision, int),
    "FinishRevision": (FinishRevision, int),
    "ClearHistory": (ClearHistory, None),
    "WriteValues": (WriteValues, None),
    "ClearValues": (ClearValues, None),
    "CreateVersionKey": (CreateVersionKey, bytes),
    "AddAlertReceiver": (AddAlertReceiver, None),
    "RemoveAlertReceiver": (RemoveAlertReceiver, None),
    "UpdateAlertSettings": (UpdateAlertSettings, None),
    "AddSilence": (AddSilence, None),
    "RemoveSilence": (RemoveSilence, None),
    "AddClient": (AddClient, IssuedCertificate),
    "RevokeClient": (RevokeClient, None),
    "ResumeClient": (ResumeClient, None),
    "ChangeGrants": (ChangeGrants, None),
    "Scoped": (Scoped, bytes),
    "SetSiteBackup": (SetSiteBackup, None),
    "RequestSiteBackup": (RequestSiteBackup, None),
    "BeginSiteRestore": (BeginSiteRestore, None),
    "ImportSiteObjects": (ImportSiteObjects, None),
    "ReleaseRestoredService": (ReleaseRestoredService, None),
    "TakeOverSite": (TakeOverSite, None),
    "Summon": (RequestTunnel, None),
}
"""By wire name: each operation and the type of its response. Managers of other releases use these names, so a name
stays when its class is renamed."""

OPERATIONS: Final = dict(_TABLE.values())
BY_NAME: Final = {name: kind for name, (kind, _) in _TABLE.items()}
WIRE_NAMES: Final = {kind: name for name, kind in BY_NAME.items()}

Execute = Callable[[Any], Awaitable[Any]]
Handlers = dict[type[Operation], Execute]
"""What runs an operation on the leader."""
