"""Local volumes that the swarm manages (`shoal.volumes`, `shoal.backup`): their state in the managers' store.

Times are nanoseconds since the epoch. docs/design/volumes.md describes the protocol.
"""

from __future__ import annotations

import enum

from api.types.base import Record
from api.types.objects import Meta
from api.types.volumeidentity import Member as Member
from api.types.volumeidentity import Membership, VolumeIdentity


class TransferKind(enum.StrEnum):
    MOVE = "move"
    FAILOVER = "failover"
    """The target's standby copy becomes the current copy."""
    RESTORE = "restore"
    """Volumes that were restored on the target become the current copy."""


class Phase(enum.StrEnum):
    COPYING = "copying"
    """The tasks run, and the target copies the volumes."""
    STOPPING = "stopping"
    """The tasks stop, and no new ones get a node."""
    FINISHING = "finishing"
    """The target copies the rest, flushes it, and installs the volumes."""


class Progress(Record, frozen=True, kw_only=True):
    copied_bytes: int = 0
    total_bytes: int = 0


class Transfer(Record, frozen=True, kw_only=True):
    """A change of the current copy that is under way."""

    id: str
    kind: TransferKind
    target: str
    phase: Phase
    started_at: int
    generation: int
    """The set's generation afterwards."""
    requested: bool = False
    """By a user. Otherwise the leader cancels it when its cause is gone."""
    ready: bool = False
    """The target has nearly all data."""
    restored: dict[str, str] = {}
    """For a restore: by volume name, the volume on the target that replaces it."""
    progress: Progress = Progress()
    waiting: str = ""
    """Why the transfer does not go on."""
    adopts: bool = False
    """For a restore: the target's volumes that have the original names are part of the new current copy."""
    origins: dict[str, str] = {}
    """For a restore: those of the snapshot."""


class Outcome(Record, frozen=True, kw_only=True):
    """How a transfer ended."""

    id: str
    kind: TransferKind
    target: str
    ended_at: int
    error: str = ""
    no_delay: bool = False
    """The next attempt need not wait: a user made this one, or the leader cancelled it for a cause that it sees."""


class Standby(Record, frozen=True, kw_only=True):
    target: str = ""
    """The node that is told to keep the standby copy."""
    node_id: str = ""
    """The node with the last complete copy. It differs from `target` until a new target has its first copy."""
    taken_at: int = 0
    """The copy has everything that was written before this time."""
    freeze_ns: int = 0
    since: int = 0
    """When `target` was chosen."""
    progress: Progress = Progress()
    error: str = ""
    unwanted_since: int = 0
    """When the label was removed. The copy stays until the current copy's node has confirmed its volumes."""
    unchecked: bool = False
    """Release 0.2.0 took part in making the copy, so no checksums confirm it."""
    volumes: list[str] = []
    """The set's volumes when the copy was made. Empty for a copy of an earlier release."""
    origins: dict[str, str] = {}
    """Of these volumes (`manager.data.origins`). Empty if a node before release 0.6.0 has reported the copy."""
    failed_at: dict[str, int] = {}
    """By node: when it was given up as the target because its copies failed."""


class OldCopyKind(enum.StrEnum):
    MOVED = "moved"
    """The source of a move. It is removed after a stated time."""
    REPLACED = "replaced"
    """By a failover or a restore. It has data that the current copy lacks, so only a user removes it."""
    ABORTED = "aborted"
    """What the target of a cancelled move may have installed. No task has used it."""
    STANDBY = "standby"
    """A standby copy that is no longer wanted."""


class OldCopy(Record, frozen=True, kw_only=True):
    """A copy that is not current. Its node renames the volumes, so that nothing starts on them."""

    id: str
    kind: OldCopyKind
    node_id: str
    volumes: list[str]
    generation: int
    """Of the transfer that left this copy."""
    set_aside: bool = False
    expires_at: int = 0
    error: str = ""
    left_by_move: bool = False
    """It was of the kind `MOVED`, and is kept because the data was replaced afterwards."""


class OtherCopy(Record, frozen=True, kw_only=True):
    """A volume with earlier or other data of a set's slots. Only a user removes it."""

    node_id: str
    name: str


class LeftOrigin(Record, frozen=True, kw_only=True):
    """The origin of a restored volume that is no longer in its set."""

    created_ns: int
    """Of that volume. Another one with its name has other data."""
    origin: str


class VolumeSet(Record, frozen=True, kw_only=True):
    """Volumes that are on one node and move together: those of one slot, or of several slots that share a volume."""

    id: str
    meta: Meta = Meta()
    members: list[Member]
    volumes: list[str]
    node_id: str
    """The node with the current copy. Tasks of the members run there or nowhere."""
    generation: int = 0
    """The start time of the transfer that made the current copy; 0 for the original volumes."""
    transfer: Transfer | None = None
    superseded: list[Transfer] = []
    """The transfers whose target was down when a user began `transfer`. The last one goes on if that fails, because its
    target may have installed some volumes."""
    outcomes: list[Outcome] = []
    """Of the last transfers, oldest first."""
    blocked: str = ""
    """Why the volumes have to move and cannot."""
    standby: Standby | None = None
    old_copies: list[OldCopy] = []
    since: int = 0
    """When the set was made, or the epoch that a node's claim has shown. Nodes keep it, so it never decreases."""
    stays: bool = False
    """No member has `shoal.volumes=move`."""
    is_replicated: bool = False
    """Its service has `shoal.volumes=replicated`, or had it when it was removed."""
    membership: Membership | None = None
    """Of such a service's set. Read it with `manager.replication.membersets.find`."""
    identities: dict[str, VolumeIdentity] = {}
    """By name, the volumes of the current copy, once its node has reported them."""
    origins: dict[str, str] = {}
    """By name, the origin of each volume that a restore has created for data that is older (`manager.data.origins`)."""
    left_origins: dict[str, LeftOrigin] = {}
    """The same for the volumes that the members have left, to which they may return."""
    missing: dict[str, str] = {}
    """By name, what is wrong with a volume of the current copy (`api.types.volumeidentity.describe_mismatch`)."""
    other_copies: list[OtherCopy] = []
    other_mounts: dict[str, str] = {}
    """As `KnownVolume.other_mounts`."""
    notice: str = ""
    """The last event that users should hear of, although nothing has failed."""
    notice_at: int = 0

    @property
    def epoch(self) -> int:
        """Grows with each change of the current copy."""
        return max(self.generation, self.since)
