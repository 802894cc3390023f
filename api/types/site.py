"""The backup of the whole site and its restore: stored records, and the bodies of `/swarm/site`.

Stored times are nanoseconds since the epoch. Times of the API are RFC 3339, and empty if there is none.
"""

from __future__ import annotations

from typing import Final

from api.types.base import Api, Record
from api.types.objects import Meta

SITE_ID: Final = "site"
KEY_LENGTH_MIN: Final = 32
DEFAULT_KEEP: Final = "last=10,daily=14,weekly=8"
KEEP_ALL: Final = "all"
CHECK_WEEKS: Final = 4
"""The scheduled checks read the whole repository in this time, a share each."""
CHECK_HINT: Final = (
    "shoal site backup --check reads it again. If that fails too, run shoal site set --repository NEW, which backs "
    "up the state and the volumes afresh, and keep the old repository for its earlier snapshots"
)
"""restic does not store again what it believes to have, so later backups to a damaged repository share the damage."""
DATA_HINT: Final = (
    "remove that cause, and run shoal site backup again. If a node lacks disk space, free some there. To lift a limit, "
    "set the label shoal.backup, and list each bind mount in shoal.backup.binds. For data that may be lost, set the "
    "label shoal.disposable"
)
BUILD_HINT: Final = "move that file out of the project, and deploy again"
SET_UP_COMMAND: Final = "shoal site set --repository LOCATION --credentials FILE --key-file FILE"
SET_UP_HINT: Final = f"set it up with {SET_UP_COMMAND}"
RESTORE: Final = "restore"
PRESENT: Final = "present"
NO_BACKUP: Final = "no backup"
FAILED: Final = "failed"
DECLARED_DISPOSABLE: Final = "disposable"
"""The states of a `DataPlan`."""
SCHEDULED: Final = "no backup yet"
EXTERNAL: Final = "external"
NO_DATA: Final = "no data"
SCALED_AWAY: Final = "scaled away"
"""With `NO_BACKUP` and `DECLARED_DISPOSABLE`, the states of a `MissingData`."""


class SiteSettings(Record, frozen=True, kw_only=True):
    """As secret as a swarm secret. Only the managers have the key."""

    location: str
    credentials: bytes
    repository_id: str
    key: bytes
    keep: dict[str, int] = {}

    def __repr__(self) -> str:
        return f"SiteSettings({self.location!r})"


class SiteBackup(Record, frozen=True, kw_only=True):
    """Exists while the site is backed up."""

    id: str = SITE_ID
    meta: Meta = Meta()
    settings: SiteSettings
    ancestors: list[str] = []
    """The IDs of the swarms from which this one was restored, the latest first. Their snapshots are the site's too."""
    since: int = 0
    """When this swarm began to back up to this repository."""
    requested: int = 0
    """The number of users' requests for a backup."""
    requested_at: int = 0
    """When a user last asked for one. It also covers the data."""
    includes_labels: bool = False
    """That request is also for the services with `shoal.backup`. One that release 0.10.0 has stored is not."""
    served: int = 0
    """`requested` at the start of the last run that has ended."""
    ready_at: int = 0
    """Since when a run waits for its turn at the repository, or has it; 0 between runs."""
    snapshot: str = ""
    taken_at: int = 0
    digest: str = ""
    """Of the state in the last snapshot (`manager.site.contents.compute_digest`)."""
    missing_builds: list[str] = []
    """The services whose build the last snapshot lacks."""
    build_error: str = ""
    """Which of them has a secret file. Otherwise no node could provide them."""
    error: str = ""
    failed_at: int = 0
    checked_at: int = 0
    """When the last check ended; 0 if the next run has to make one."""
    check_error: str = ""
    checked_shares: int = 0
    """How many shares of the repository the checks have read without an error. It selects the next one."""
    shares: int = CHECK_WEEKS
    """Into how many the checks divide the repository."""
    check_all: bool = False
    """A user has asked for a check of the whole repository, and it has not ended or has found damage."""
    damaged: bool = False
    """The last check has found errors in the repository."""
    waiting: str = ""
    """The lock in the repository for which the run waits."""
    retention_error: str = ""
    replaced_by: str = ""
    """The ID of the swarm that has taken the site over, as the repository showed. Only a take-over clears it."""
    term: int = 0
    """The one that this swarm has claimed at its last take-over (`manager.site.snapshots`)."""
    taken_over_at: int = 0
    """The scheduled runs before this time were another swarm's."""
    removed_services: dict[str, int] = {}
    """By the name of each service that no longer exists, how many default snapshots the last run has found."""


class SiteRestore(Record, frozen=True, kw_only=True):
    """Exists in a swarm into which a site was restored."""

    id: str = SITE_ID
    meta: Meta = Meta()
    snapshot: str
    newest_seen: int = 0
    """The time of the old swarm's newest snapshot of any kind when the restore began."""
    successors: dict[str, str] = {}
    """By the ID of each node of the old swarm, the node that takes its place."""
    imported: bool = False
    """All objects of the snapshot are in the store."""
    held: list[str] = []
    """The IDs of the services whose tasks get no node, because their data has not been restored."""
    restored: dict[str, list[str]] = {}
    """By the ID of a snapshot, the volumes that were restored from it for the released services."""
    rehearsal: bool = True
    """The old swarm may still run. Every restore begins as a rehearsal, and only a user ends that."""
    isolated: list[str] = []
    """The IDs of the services whose tasks get no outbound traffic and no writable path of their host, until they are
    deployed here or the swarm takes over."""
    trials: dict[str, str] = {}
    """By the ID of an isolated service, the version that a deployment without a result has brought. Its tasks are not
    isolated (`manager.isolation.version_of`)."""
    own_directories: list[str] = []
    """Those that had no files when the restore began, and that it fills. Isolated tasks may write to them."""
    takes_over: bool = False
    """The restore has begun without isolation, because a take-over was to follow."""


# --- the API ----------------------------------------------------------------------------------------------------------


class SiteSettingsBody(Api, kw_only=True):
    """Empty fields keep their values."""

    repository: str = ""
    credentials: bytes = b""
    key: bytes = b""
    keep: str = ""
    new_repository: bool = False


class MissingData(Api, kw_only=True):
    """A volume or a directory that a restore would not bring back."""

    name: str
    services: list[str]
    paths: list[str]
    """In their containers."""
    state: str
    hint: str = ""


class StopBackup(Api, kw_only=True):
    """The backup of a slot that follows `shoal stop`."""

    slot: str
    stopped: list[str] = []
    """The stopped services that use the slot's data."""
    pending: bool = False
    snapshot: str = ""
    error: str = ""


class SiteReport(Api, kw_only=True):
    repository: str = ""
    """Empty if the site is not backed up."""
    is_declined: bool = False
    """As `Cluster.declines_backups`."""
    rehearsal: bool = False
    replaced_by: str = ""
    """The ID of the swarm that has taken the site over."""
    snapshot: str = ""
    time: str = ""
    checked: str = ""
    pending: bool = False
    """A backup that a user has asked for has not ended."""
    waiting: str = ""
    """The lock in the repository for which a backup waits."""
    error: str = ""
    check_error: str = ""
    unchecked: list[str] = []
    """Always empty, because every repository is checked."""
    pending_data: list[str] = []
    """The replicas whose backup is under way, or waits for its turn."""
    earlier_data: dict[str, str] = {}
    """By service, the time of its oldest slot's snapshot, if no backup has begun since the last request for one.
    Only a leader of release 0.10.0 skips data."""
    stop_backups: list[StopBackup] | None = None
    """None from a manager of release 0.10.0."""
    data_error: str = ""
    """Which backups of data have failed, which default ones are overdue, and why."""
    failed_data: list[str] = []
    """The slots that `data_error` names."""
    removed_services: dict[str, int] = {}
    """By name, the number of default snapshots that each removed service has left."""
    directories: list[str] = []
    """The paths of nodes that backups include, or will once the site has a repository."""
    missing_builds: list[str] = []
    build_error: str = ""
    services: int = 0
    missing_data: list[MissingData] = []
    unprotected: list[str] = []
    """The services with local data of which there is no backup."""
    scheduled: list[str] = []
    """Those of them that wait for their first backup."""
    exposed: list[str] = []
    """The services whose data has no backup on another disk, as for the problem `unprotected-data`."""
    held: list[str] = []
    """The services that wait for the rest of a restore."""


class SiteSource(Api, kw_only=True):
    repository: str = ""
    credentials: bytes = b""
    key: bytes = b""


class SiteSnapshotView(Api, kw_only=True):
    id: str
    time: str
    swarm: str
    restored_from: str = ""
    """The ID of another swarm."""
    term: int = 0
    """Grows with each take-over."""
    services: int | None = None
    """How many it restores; unknown for a snapshot of release 0.4.0."""
    failed: bool = False
    """Its backup has failed, so it may not restore."""


class SiteForgetBody(Api, kw_only=True):
    swarm: str = ""
    dry_run: bool = False


class SiteForgetView(Api, kw_only=True):
    """The numbers of snapshots that are removed."""

    states: int
    volumes: int
    kept: dict[str, list[str]] = {}
    """By the ID of each snapshot that stays, the volumes and directories of which it may be the only backup."""


class SiteRestoreBody(SiteSource, kw_only=True):
    snapshot: str = ""
    nodes: dict[str, str] = {}
    """By the name or ID of an old node, the node that takes its place."""
    allow_empty_volumes: bool = False
    takes_over: bool = False
    """A take-over follows, so the tasks are not isolated until then."""
    dry_run: bool = False


class NodeSuccessor(Api, kw_only=True):
    old: str
    new: str


class DataPlan(Api, kw_only=True):
    """A volume or a directory."""

    name: str
    services: list[str]
    node: str
    state: str
    snapshot: str = ""
    time: str = ""
    message: str = ""


class SiteRestoreView(Api, kw_only=True):
    """The plan of a restore, or its result."""

    snapshot: SiteSnapshotView
    services: list[str]
    builds: int
    nodes: list[NodeSuccessor]
    data: list[DataPlan]
    notes: list[str]
    """What is not restored, or is restored with a change."""
    blocked: dict[str, str]
    """By name, why a service cannot start."""
    starting: list[str]
    """The services that are expected to start and keep running."""
    suspended: dict[str, str]
    """By name, why a service does not start while the swarm is a rehearsal."""
