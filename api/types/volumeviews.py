"""Requests and responses of `/swarm/volumes` (api/server/ENDPOINTS.md).

Times are RFC 3339, and empty if there is none.
"""

from __future__ import annotations

from api.types.base import Api


class CopyProgress(Api, kw_only=True):
    copied_bytes: int = 0
    total_bytes: int = 0


class TransferView(Api, kw_only=True):
    id: str
    kind: str
    """`move`, `failover` or `restore`."""
    state: str
    """`copying`, `stopping`, `finishing`, `done` or `failed`."""
    target: str
    volumes: list[str]
    progress: CopyProgress | None = None
    message: str = ""
    """Why it waits, or why it failed."""
    source: str = ""
    source_has_left: bool = False
    lost_since: str = ""
    """For a failover: writes after this time are not in the standby copy."""
    old_copies: list[str] = []
    """The names that the replaced volumes get on the source."""
    slots: list[str] = []
    """The replicas that use the volumes: `db.1`."""
    warning: str = ""
    way_back: str = ""
    """A sentence on how to return to the replaced data. Empty for a move, and once the transfer has ended."""


class BackupView(Api, kw_only=True):
    snapshot: str = ""
    time: str = ""
    freeze_seconds: float = 0.0
    error: str = ""
    running: bool = False
    progress: CopyProgress | None = None
    waiting: str = ""
    """What a running backup waits for."""
    warning: str = ""
    """About the last snapshot."""
    checking: bool = False
    checked: str = ""
    """When the last check of the repository ended."""
    check_error: str = ""
    started: str = ""
    """When the last run began, which tells it from the runs before."""
    shared: str = ""
    """Which of the slot's data is in the backups of other services instead."""


class StandbyView(Api, kw_only=True):
    node: str
    time: str = ""
    freeze_seconds: float = 0.0
    error: str = ""
    progress: CopyProgress | None = None


class SwarmVolume(Api, kw_only=True):
    name: str
    node_id: str
    node: str
    driver: str = "local"
    size: int = -1
    """Bytes; -1 if unknown."""
    empty: bool = False
    """It is known to have no files."""
    slots: list[str] = []
    """The users among services: `db.1`."""
    writers: list[str] = []
    """The running containers that can write to it, and are no tasks."""
    status: str = ""
    """A short sentence on anything unusual."""
    backup: BackupView | None = None
    """Of the slot that backed it up last."""
    backups: dict[str, BackupView] = {}
    """Of each slot with backups."""
    current: bool = False
    """The managers know this copy as the data of a service, which may have been removed."""
    owners: list[str] = []
    """For such a copy, the slots whose data it is: `db.1`."""
    path: str = ""
    """For a directory, its name without symbolic links. For a volume with the option `bind`, its device."""
    named_by: list[str] = []
    """The services that mount a volume of this name, and have not started on any node yet."""
    anonymous_mounts: dict[str, str] = {}
    """For an anonymous volume: by each slot whose running task mounts it, its path in the container."""
    stack: str = ""
    """The stack that has created it."""
    project: str = ""
    """The Compose project that has created it."""
    copy_of: str = ""
    """For a restored copy, the service whose data it has."""
    snapshot: str = ""
    """The snapshot from which that copy was restored."""
    standby: StandbyView | None = None
    transfer: TransferView | None = None
    move_targets: list[str] = []
    """The IDs of the nodes to which it can move now, the best first."""


class SwarmVolumes(Api, kw_only=True):
    volumes: list[SwarmVolume]
    warnings: list[str] = []


class RemovalBody(Api, kw_only=True):
    name: str = ""
    node: str = ""
    """Its name or ID."""


class PathsBody(Api, kw_only=True):
    paths: list[str] = []


class Images(Api, kw_only=True):
    images: list[str] = []
    """Their IDs or names."""


class TransferBody(Api, kw_only=True):
    service: str = ""
    slot: int = 0
    node: str = ""
    force: bool = False
    dry_run: bool = False
    copies: list[str] = []
    """For an adoption: volumes on the node that take the place of the service's own, as `COPY` or `VOLUME=COPY`."""
    allow_empty_volumes: bool = False
    """Go on although the target lacks the files of a directory to which the service writes."""


class BackupBody(Api, kw_only=True):
    """For backups, lists of them, and restores. Without `repository`, the service's labels apply."""

    name: str = ""
    """A service, or the name of a backup without one."""
    slot: int = 0
    node: str = ""
    repository: str = ""
    secret: str = ""
    credentials: bytes = b""
    volumes: list[str] = []
    keep: str = ""
    snapshot: str = ""
    target: str = ""
    """The name of the one restored volume."""
    replace: bool = False
    new_repository: bool = False
    allow_empty_volumes: bool = False
    """As in `TransferBody`."""


class SnapshotView(Api, kw_only=True):
    id: str
    name: str
    time: str
    volumes: list[str]
    owner: str = ""
    """`this swarm`, `swarm ID`, or `manual`."""
    node: str = ""
    size: int = -1
    """Bytes; -1 if unknown."""
    files: int = -1
    warning: str = ""
    failed: bool = False
    """Its backup has failed, so it may not restore."""


class RestorePlan(Api, kw_only=True):
    snapshot: SnapshotView
    newer: list[SnapshotView] = []
    """The snapshots that the restore passes over, the oldest first."""
    node: str
    node_id: str = ""
    """Empty on a host that is no manager."""
    replaced: list[str] = []
    """The volumes that get the snapshot's data."""
    created: list[str] = []
    """The new volumes that the restore leaves. A time in such a name is that of the request."""
    warning: str = ""


class Restored(Api, kw_only=True):
    snapshot: SnapshotView
    node: str
    volumes: list[str]
    set_aside: list[str] = []
    transfer: TransferView | None = None
    """With `replace` in a swarm: the rest of the work."""
    newer: list[SnapshotView] = []
    """As in `RestorePlan`."""
    service: str = ""
    """The service beside whose data `shoal run --volume` can mount the new volumes."""
