"""Messages about volumes on the peer channel: passes of a copy, and a manager's queries."""

from __future__ import annotations

import enum
from typing import Final

from api.types.base import Record
from api.types.volumeorders import BackupOrder, Repository

READ: Final = "volumes/read"
QUERY: Final = "volumes/query"
FILE: Final = "file"
"""As `VolumeInfo.driver`, for a path that is a single file. A directory has `bind`."""


class Mode(enum.StrEnum):
    DESCRIBE = "describe"
    """Only the manifest, with sizes."""
    LIVE = "live"
    """While containers write. The result is not consistent."""
    FROZEN = "frozen"
    FINAL = "final"
    """After the tasks have stopped."""


class PassRequest(Record, frozen=True, kw_only=True):
    id: str
    """Of the leader's `ServeOrder`."""
    mode: Mode
    reread: bool = False
    """Also read the files that seem unchanged."""
    reflinks: list[str] = []
    """Volumes whose files a local target shares with the source, so changed large files need no checksum."""
    initial: bool = False
    """The copy is empty, so rsync need not wait for an index. Only for a live pass."""
    skips_rsync: bool = False
    """The target can say for each volume whether rsync is needed."""


class VolumeInfo(Record, frozen=True, kw_only=True):
    name: str
    labels: dict[str, str] = {}
    created_ns: int = 0
    size: int = 0
    driver: str = "local"
    containers: int = 0
    empty: bool = False
    """It is known to have no files."""
    writers: list[str] = []
    """The names of running containers that can write to it, and are no tasks."""
    task_mounts: dict[str, str] = {}
    """For an anonymous volume: by the ID of each running task that mounts it, its path in the container."""
    path: str = ""
    """For a directory, its name without symbolic links. For a volume with the option `bind`, its device."""


class Manifest(Record, frozen=True, kw_only=True):
    """The first response to a pass. For each volume, its index and a run of rsync follow."""

    volumes: list[VolumeInfo]
    owner: tuple[int, int] = (0, 0)
    """The host's IDs of the containers' root user."""
    started_at: int = 0
    """By the source's clock. Every later write changes a file's ctime to a later time."""
    initial: bool = False
    """As requested, each volume has a run of rsync and then heartbeats, but no index."""
    skips_rsync: bool = False
    """As requested, the target sends a `RsyncRequest` after each index. False from release 0.10.0."""


class RsyncRequest(Record, frozen=True, kw_only=True):
    is_needed: bool = False


class PassResult(Record, frozen=True, kw_only=True):
    freeze_ns: int = 0


class Snapshot(Record, frozen=True, kw_only=True):
    id: str
    name: str
    time: int
    volumes: list[str]
    owner: str = ""
    """The swarm's ID, or `manual`."""
    node: str = ""
    """The host that made it. This and the following fields are unknown for snapshots of release 0.2.0."""
    data: str = ""
    """Equal for snapshots of the same volumes, and different once another volume has taken a name."""
    files: int = -1
    size: int = -1
    digests: dict[str, str] = {}
    """By volume, the checksum of the paths and the content of its regular files."""
    origins: dict[str, str] = {}
    """By volume, which data it has (`manager.data.origins`). Empty for a snapshot of a release before 0.6.0."""
    single_files: list[str] = []
    """Those of `volumes` that stand for a single file. Each is a directory with only that file."""
    failed: bool = False
    """Its backup has failed, or it is damaged, so it may not restore."""
    damaged: bool = False
    """It needs a file of the repository in which a check has found damage."""
    is_default: bool = False
    """As in `BackupOrder`."""
    is_extra: bool = False
    """As in `BackupOrder`."""


class RestoreOrder(Record, frozen=True, kw_only=True):
    snapshot: str
    names: dict[str, str]
    """By the volume's name in the snapshot, the name of its new volume."""
    replace: bool = False
    """Then give the new volumes the original names, and set the existing ones aside. Only outside a swarm."""
    is_replicated: bool = False
    """The snapshot is of a member of a replicated service, so those of the other members have the same data."""
    directory: str = ""
    """Restore the one name to this path of the host, and not into a volume. `replace` sets its files aside."""
    copy_of: str = ""
    """The value of `COPY_OF_LABEL` for the new volumes."""


class Query(Record, frozen=True, kw_only=True):
    """With a repository: list its snapshots, or carry out an order. Without: list the node's volumes."""

    sizes: bool = False
    repository: Repository | None = None
    restore: RestoreOrder | None = None
    backup: BackupOrder | None = None
    paths: list[str] = []
    """List those of these paths that have data, in place of volumes. Release 0.10.0 gives them the size 0."""
    subdirectories: list[str] = []
    """List those of these directories within volumes that have files, in place of volumes: `VOLUME/PATH`."""
    images: list[str] = []
    """List those of these image IDs that the node has, in place of volumes."""
    remove: str = ""
    """Remove the volume with this name."""


class QueryResult(Record, frozen=True, kw_only=True):
    volumes: list[VolumeInfo] = []
    snapshots: list[Snapshot] = []
    freeze_ns: int = 0
    set_aside: list[str] = []
    images: list[str] = []
    notice: str = ""
