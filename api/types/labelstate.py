"""What a service stores for its `shoal.*` labels, beside its spec. Times are nanoseconds since the epoch."""

from __future__ import annotations

import msgspec

from api.types.base import Record
from api.types.swarm import ServiceSpec
from api.types.volumeidentity import EmptyStart


class CanaryStatus(Record, frozen=True, kw_only=True):
    """The state of `shoal.canary` (`manager.updates.canary`)."""

    promoted_spec: ServiceSpec | None = None
    """The last promoted spec, while the current one waits for its promotion. None: the current one is promoted."""
    promoted_version: int = 0
    """The `spec_version` of tasks of the promoted spec."""
    count: int = 0
    """The number of slots that may have an unpromoted spec."""
    after_version: int = 0
    """Tasks of this canary have a higher `spec_version`."""
    first_token: str | None = None
    """The value of `shoal.promote` that came with the unpromoted spec."""
    is_self_promoted: bool = False
    """The canaries were all replicas, so the swarm has promoted the current spec. No user has done so yet."""
    tokens: list[str] = []
    """The recent values of `shoal.promote`, oldest first."""


class ScheduledRun(Record, frozen=True, kw_only=True):
    scheduled_at: int = 0
    """0: a user started the run."""
    started_at: int = 0
    finished_at: int = 0
    """0 while the run goes on."""
    tasks: int = 0
    """The size of the run, for a replicated service that is no job."""


class ScheduleStatus(Record, frozen=True, kw_only=True):
    """The state of `shoal.schedule` (`manager.cron.runs`)."""

    handled_until: int = 0
    """Each scheduled time up to this one has started a run, or was queued or skipped."""
    queued: int = 0
    """The scheduled time that waits for the end of the current run; 0: none."""
    skipped_at: int = 0
    """The last scheduled time that was skipped."""
    declared_replicas: int = 0
    """The replica count to which `docker stack deploy` resets the service."""
    run: ScheduledRun | None = None
    """The current or last run."""
    missed: tuple[int, int] | None = None
    """The last interval whose scheduled times have had no run of their own, as after a step of the clock."""


class Relabeling(Record, frozen=True, kw_only=True):
    """Tasks whose protection has changed since they were created (`manager.spec.protection`)."""

    task_ids: list[str]
    labels: dict[str, str]


class ScalingStep(Record, frozen=True, kw_only=True):
    """A change of a service's replica count by the autoscaler (`manager.autoscaler.decide`)."""

    at: int
    before: int
    after: int
    reason: str


class BackupStatus(Record, frozen=True, kw_only=True):
    """The state of the backups of one slot (`manager.volumes.backups`)."""

    since: int = 0
    """When the slot got the label, or the default."""
    run_id: str = ""
    """Of the backup that is under way."""
    node_id: str = ""
    started_at: int = 0
    copied_bytes: int = 0
    total_bytes: int = 0
    snapshot: str = ""
    """The ID of the last snapshot; the next two fields describe it."""
    taken_at: int = 0
    freeze_ns: int = 0
    error: str = ""
    """Why the last backup failed."""
    failed_at: int = 0
    has_copied: bool = False
    """The last run has got as far as the local copy, so a repetition would load the node and freeze the service."""
    attempts: int = 0
    """How many backups in a row have failed after that point, or lack data (`defaultbackups.ATTEMPTS_MAX`)."""
    freeze_timed_out: bool = False
    """Of a default backup, since the last snapshot or request. The next one freezes only with a wide margin."""
    served_request: int = 0
    """The last `SiteBackup.requested_at` that the slot has answered."""
    served_stop: int = 0
    """The last `Service.stopped_at` that has made a backup due."""
    owes_snapshot: bool = False
    """A request or a stop has made a backup due, or the last one has failed, and no snapshot has followed."""
    is_extra: bool = False
    """As in `BackupOrder`, for the run that is under way or due at once, and its retries."""
    left_out: list[str] = []
    """This and the next two fields are as in the last `VolumeReport`."""
    lacking: dict[str, str] = {}
    shares_disk: bool = False
    copied_at: int = 0
    """When the run became ready for its turn at the repository; 0: not yet."""
    waiting: str = ""
    """For a lock in the repository."""
    notice: str = ""
    """A warning about the last snapshot."""
    repository: str = ""
    """The location of the last snapshot."""
    repository_id: str = ""
    new_repository: bool = False
    """A user has allowed this run to use another repository at that location."""
    checking: bool = False
    """The run checks the repository, and makes no snapshot."""
    checked_at: int = 0
    """When the last check ended."""
    check_error: str = ""
    damaged: bool = False
    """A check has found damage in the repository, and none has passed since."""
    checked_shares: int = 0
    """As in `SiteBackup`."""
    volumes: list[str] = []
    """The slot's volumes at the last snapshot. Empty for a snapshot of an earlier release."""
    origins: dict[str, str] = {}
    """As `Snapshot.origins`."""


class SlotStatus(Record, frozen=True, kw_only=True):
    """What a slot remembers beyond its tasks (`manager.data.homes`)."""

    created_at: int = 0
    removed_at: int = 0
    """When the slot was scaled away; 0 while it exists."""
    home: str = ""
    """The node on which a task of the slot started last."""
    home_since: int = 0
    """The creation time of the first task that started there."""
    backup: BackupStatus | None = None
    hostname: str = ""
    """As `Task.hostname`, of the slot's first task."""
    upgraded: bool = False
    """False for a slot from the time when a node ran release 0.3.1 or an earlier one."""
    dropped_volumes: dict[str, str] = {}
    """The node of each protected volume that the slot no longer mounts, so that a rollback returns there.
    Empty once the volume is gone."""
    left_volumes: dict[str, list[str]] = {}
    """By unprotected volume: the other nodes that have data which the slot's home lacks, the oldest first."""
    stranded_volumes: list[str] = []
    """The slot was added to a single replica, and scaled away again. These volumes at its home have what it wrote."""
    seed: int = 0
    """The slot that a restore has given the data of a replicated service. This one starts empty."""
    empty_start: EmptyStart | None = None
    """Of a replicated service's member, until it serves. Its tasks get it while the slot has no home."""
    always_stays: bool = msgspec.field(name="always_pinned", default=False)
    """Whether the slot has had a label that keeps it with its volumes since its creation."""
    has_shared_node: bool = False
    """Release 0.4.0's form of `DataRecord.replicas_share`. It is kept for a manager that goes back to that release."""
