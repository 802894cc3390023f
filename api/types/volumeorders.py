"""What the leader wants a node to do with volumes, and what the node reports.

Orders are the complete desired state, sent with the session. Every order is idempotent, and the leader repeats it until
the node's report is in the store.
"""

from __future__ import annotations

from api.types.base import Record
from api.types.objects import Task
from api.types.peers import PeerAddress
from api.types.volumeidentity import Claim, Inventory, VolumeIdentity
from api.types.volumesets import Phase, Progress, TransferKind


class ServeOrder(Record, frozen=True, kw_only=True):
    """Let one peer read these volumes."""

    id: str
    peer: str
    volumes: list[str]
    max_freeze_ns: int = 0
    """For a standby: how long the containers may be frozen. 0: for a move."""
    final: bool = False
    """The tasks have stopped, and no container may mount the volumes."""
    interval_ns: int = 0
    """Of the standby."""
    identities: dict[str, VolumeIdentity] = {}


class TransferOrder(Record, frozen=True, kw_only=True):
    """To the target of a transfer."""

    id: str
    set_id: str
    kind: TransferKind
    phase: Phase
    source: PeerAddress
    volumes: list[str]
    generation: int
    restored: dict[str, str] = {}
    images: list[Task] = []
    """Tasks with nothing but an image to get before the real ones stop, and its registry credentials."""
    adopts: bool = False
    binds: list[str] = []
    """Paths that the tasks need on the target."""


class StandbyOrder(Record, frozen=True, kw_only=True):
    set_id: str
    source: PeerAddress | None = None
    """None: keep the copy, but do not refresh it."""
    interval_ns: int = 0
    generation: int = 0
    identities: dict[str, VolumeIdentity] = {}
    """Of the source's volumes. A copy that lacks one is refreshed at once."""


class SetAsideOrder(Record, frozen=True, kw_only=True):
    """Rename the volumes of an old copy, if they are older than `generation`, or with `exact` of that generation."""

    id: str
    volumes: list[str]
    generation: int
    exact: bool = False
    renamed: bool = False
    """The node has reported that already. A volume with the original name is then another one."""
    remove: bool = False
    """Also remove the renamed volumes."""
    standby_of: str = ""
    """Remove the standby copy of this set instead."""


class ClaimOrder(Record, frozen=True, kw_only=True):
    """To the node with the current copy: report these volumes, and store the claim in those with these identities."""

    claim: Claim
    volumes: list[str]
    identities: dict[str, VolumeIdentity] = {}
    version: str = ""


class Repository(Record, frozen=True, kw_only=True):
    """A restic repository."""

    location: str
    credentials: bytes
    """The content of the secret (`api.rules.volumes.backups`). Never logged."""
    read_only: bool = False
    """In a rehearsal, whose repositories belong to the site that still runs."""

    def __repr__(self) -> str:
        return f"Repository({self.location!r})"


class Fingerprint(Record, frozen=True, kw_only=True):
    """Of a secret file (`ca.fingerprints`)."""

    size: int
    first_byte: int
    """Of its SHA-256. It saves the slow digest for nearly all other files of this size."""
    digest: bytes


class BackupOrder(Record, frozen=True, kw_only=True):
    id: str
    name: str
    """The snapshot's host name in restic: `service.slot`."""
    volumes: list[str]
    repository: Repository
    owner: str = ""
    """The swarm's ID. Retention applies only to snapshots with this owner."""
    keep: dict[str, int] = {}
    command: str = ""
    container_id: str = ""
    """Where the command runs; empty if no task runs."""
    max_freeze_ns: int = 0
    identities: dict[str, VolumeIdentity] = {}
    origins: dict[str, str] = {}
    """As `VolumeSet.origins`."""
    binds: dict[str, str] = {}
    """By their name in the snapshot, host directories and files to include."""
    paths: dict[str, str] = {}
    """Further ones, which only the rule for data has chosen. The node checks that they are data on its own disk, and
    backs up the rest if they exceed a limit. A node of release 0.10.0 ignores them."""
    secrets: list[Fingerprint] = []
    """The files that the snapshot must not have."""
    repository_id: str = ""
    """The repository must have this ID."""
    repository_exists: bool = False
    """It must not be created, although its ID is not known."""
    new_repository: bool = False
    """Accept or create whatever repository is at the location."""
    wait: bool = False
    """Make the local copy and report that, but do not use the repository yet."""
    check: str = ""
    """Make no snapshot: check the repository, and restore this snapshot as a trial."""
    share: tuple[int, int] | None = None
    """Make no snapshot: check the repository, and read this one of so many shares of it."""
    is_default: bool = False
    """No label has asked for it. It spares the node's disk, and has its own tag for the retention."""
    optional: list[str] = []
    """The volumes and binds that no label names. The node leaves out those that it cannot copy."""
    is_damaged: bool = False
    """A check has found damage in the repository, which the new snapshot may share."""
    freeze_timed_out: bool = False
    """As in `BackupStatus`."""
    is_extra: bool = False
    """A stack's certificate may have caused it, as often as it likes. So the snapshot has a retention of its own, and
    displaces neither the other snapshots nor recent ones of its kind."""

    @property
    def has_strict_limits(self) -> bool:
        """It has data for whose backup nobody has asked, so it spares the node's disk, and estimates its freeze."""
        return self.is_default or bool(self.paths)


class VolumeOrders(Record, frozen=True, kw_only=True):
    serve: list[ServeOrder] = []
    transfers: list[TransferOrder] = []
    standbys: list[StandbyOrder] = []
    set_aside: list[SetAsideOrder] = []
    backups: list[BackupOrder] = []
    unused: dict[str, list[str]] = {}
    """By set ID: volumes whose services were removed. The node reports when they are gone too."""
    claims: list[ClaimOrder] = []
    released: list[str] = []
    """Volumes whose claims have ended."""
    watched: list[str] = []
    """Volumes of services without a label for them. The inventory says whether the node has data in them."""
    expected: list[str] = []
    """Volumes that a slot has dropped or left on this node. The inventory says when their data is gone."""
    reserved: dict[str, list[str]] = {}
    """By volume, the services whose data it has. The node stores them, and does not count the volume as unused."""
    inventory_id: str = ""
    """Each leader has another one, and wants a report of the node's inventory under it."""


class VolumeReport(Record, frozen=True, kw_only=True):
    """About one order. A report that no longer matches the store is ignored."""

    id: str
    """Of the order; the set's ID for a standby and for unused volumes."""
    ready: bool = False
    """A move's target has nearly all data; an old copy is renamed."""
    done: bool = False
    gone: bool = False
    """The unused volumes do not exist."""
    error: str = ""
    retrying: bool = False
    """The error is no final result."""
    progress: Progress | None = None
    taken_at: int = 0
    freeze_ns: int = 0
    snapshot: str = ""
    repository_id: str = ""
    identities: dict[str, VolumeIdentity] = {}
    """Of the volumes that a transfer has installed, or that a standby copy has."""
    origins: dict[str, str] = {}
    """Of the snapshot."""
    inventory: Inventory | None = None
    notice: str = ""
    """A warning about work that has succeeded."""
    waiting: str | None = None
    """What a backup waits for; empty once it goes on."""
    checked: bool = False
    """Checksums confirm the standby copy."""
    has_copied: bool = False
    """A backup has got as far as its local copy."""
    left_out: list[str] = []
    """Of `BackupOrder.optional` and `BackupOrder.paths`."""
    lacking: dict[str, str] = {}
    """Those of them that are data, each with the reason."""
    shares_disk: bool = False
    """The repository is a directory on the disk of the data."""
    damaged: bool = False
    """A check has found damage."""
    freeze_timed_out: bool = False


class VolumeReported(Record, frozen=True, kw_only=True):
    pass


class TransferRequest(Record, frozen=True, kw_only=True):
    """A user's request for a move, a failover an adoption, or the last step of a restore."""

    kind: TransferKind
    service: str
    slot: int = 0
    """0: the only one."""
    node: str = ""
    force: bool = False
    restored: dict[str, str] = {}
    adopts: bool = False
    origins: dict[str, str] = {}
    """Of the snapshot that was restored."""
    allow_empty: bool = False
    """A failover may use a standby copy that lacks a volume."""
