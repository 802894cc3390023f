"""The lock and the history of a stack's deployments: stored records, and the bodies of `/swarm/stacks`."""

from __future__ import annotations

import enum
from typing import Final

from api.types.base import Api, Record, Spec
from api.types.dataplan import DataRequest
from api.types.datarecords import DataRecord
from api.types.objects import Meta
from api.types.swarm import ServiceSpec
from api.types.takeover import PendingVerdict, Restoration, VerdictOptions
from api.types.values import ServiceUses
from base.clock import NS

ONE_OFF_LABEL: Final = "com.docker.compose.oneoff"
"""On the temporary services of `shoal run`."""
LOCK_S: Final = 30
"""A lock expires this long after its last renewal."""
TIMEOUT_S: Final = 600
"""The default time limit of a rollout."""


class Result(enum.StrEnum):
    RUNNING = "running"
    INTERRUPTED = "interrupted"
    """Its client has gone without reporting a result."""
    SUCCEEDED = "succeeded"
    SUBMITTED = "submitted"
    """Live, without evidence of a success: its client did not wait, or it has a failure and is live but broken."""
    FAILED = "failed"
    REVERTED = "reverted"
    """It failed, and `--atomic` restored the earlier services."""
    FOUND = "found"
    """Not a deployment: the services as a deployment found them, after other commands had created or changed them."""

    @property
    def is_good(self) -> bool:
        """Whether a rollback without a number may choose the revision."""
        return self in (Result.SUCCEEDED, Result.SUBMITTED, Result.FOUND)


class StackLock(Record, frozen=True, kw_only=True):
    id: str
    """The stack's name."""
    meta: Meta = Meta()
    token: str
    """Chosen by the holder, so that it can repeat a request whose response was lost."""
    holder: str = ""
    since: int = 0
    expires_at: int = 0
    revision: int = 0
    """The revision that the holder has begun."""
    records: dict[str, DataRecord] = {}
    """By name, the records of the services that this revision creates."""
    accepting: list[str] = []
    """The services whose data this revision changes."""
    allows_closed_ports: bool = False
    """A new task need not open the routed ports that its predecessor has open."""
    ignores_majority: bool = False
    """Members of a replicated service may be stopped, however few serve."""
    may_complete: list[str] | None = None
    """The services that are not restarted if they exit with 0 now. None: those that have completed before."""
    is_leaders: bool = False
    """The leader holds it to give a verdict, and gives way to any client."""

    def is_live(self, now: int) -> bool:
        """An expiry too far ahead was set by a wrong clock, and must not block the stack."""
        return now < self.expires_at <= now + 10 * LOCK_S * NS


class SetVariable(Api, kw_only=True):
    """A variable that had a value when a Compose file was read. The value is not stored."""

    name: str
    file: str = ""
    """The env file that has set it, relative to the project's directory. Empty: the client's environment has."""
    service: str = ""
    """The service whose `env_file` that is. Empty: the Compose file itself refers to the variable."""


class Failure(Api, kw_only=True):
    """Why a deployment has failed."""

    reason: list[str] = []
    """The lines of the command's error."""
    public_reason: list[str] = []
    """The same lines for readers, without what they quote. Empty if release 0.9.0 has recorded the failure."""
    log: list[str] = []
    """The last output of the tasks that have failed."""
    not_deployed: list[str] = []
    """The services that it would have changed next."""


class ValueSpan(Spec, frozen=True, kw_only=True):
    """Where a variable's value is in a field of `Origin.private_fields`. A digest could give a weak password away."""

    service: str
    field: str
    variable: str
    start: int = 0
    end: int = 0


class Origin(Spec, frozen=True, kw_only=True):
    """Where a deployment comes from, beside its commit. Clients before 0.7.0 send none."""

    subject: str = ""
    """Of the commit."""
    files: list[str] = []
    """The Compose files."""
    env_files: list[str] = []
    """The local files that gave the variables."""
    has_stored_values: bool = False
    images_from: str = ""
    """The stack whose images it has taken."""
    changed_values: list[str] = []
    """For `shoal env set` and `unset`: the names."""
    commit_time: int = 0
    """In seconds since 1970. With it, a clone without the history can tell which of two commits is newer."""
    writable_copies: list[str] = []
    """The project's paths that the services have as copies, although the Compose file mounts them without `:ro`."""
    committed_files: dict[str, str] = {}
    """By their paths in the repository, git's IDs of the Compose files. Empty unless the checkout was clean, and the
    commit has them all. With them, a clone without the history can tell whether a later commit has changed them."""
    empty_variables: list[str] | None = None
    """The variables that may be unset, because they were empty or the user has allowed it. None before 0.10.0."""
    job_files: dict[str, str] = {}
    """By awaited job, a digest of the tracked files in its bind mounts."""
    root_commits: list[str] = []
    """Of its git repository."""
    checkout: str = ""
    """A digest of the client's certificate, or else of its user, host and directory. Not with stored values."""
    private_fields: dict[str, list[str]] = {}
    """By service, the names of the variables and secrets that have values from untracked files."""
    value_spans: list[ValueSpan] = []
    """A field has those of all its private variables, or none."""


class StackRevision(Record, frozen=True, kw_only=True):
    id: str
    meta: Meta = Meta()
    stack: str
    number: int
    time: int = 0
    user: str = ""
    commit: str = ""
    rollback_to: int = 0
    result: Result = Result.RUNNING
    services: list[ServiceSpec] = []
    """All of the stack, with their pinned images, and with networks by name."""
    size: int = 0
    """Of `services`, in bytes."""
    unpromoted: list[str] = []
    """The services whose spec ran only as a canary, as far as the next revision found (`unpromoted_by_revision`)."""
    declared: dict[str, int] = {}
    """The services of its file, each with the count there; empty if a release before 0.5.0 has made it."""
    replaces: dict[str, str] = {}
    """By service: the one whose data it has continued since this revision."""
    warnings: list[str] | None = None
    """A digest of each warning that applied to its file. None if no file was read, as for a rollback."""
    variables: list[SetVariable] | None = None
    """None if no file was read, or a release before 0.6.0 has made it."""
    addresses: dict[str, str] = {}
    """Its URLs and published ports, each with the state in which the deployment has left it."""
    planned: list[str] = []
    """The services that it was to create, update or remove."""
    worked: dict[str, str] = {}
    """The addresses that worked before it, each with its service; once it has a result, only those that it has
    broken. A deployment that completes or repeats it compares with them."""
    statuses: dict[str, int] = {}
    """Of those addresses: the final status of each working page, and the status of each working HTTP port."""
    http_ports: dict[str, list[int]] = {}
    """By service, the target ports with `app_protocol: http`, for the later changes that read no file."""
    failure: Failure | None = None
    origin: Origin = Origin()
    uses: dict[str, ServiceUses] | None = None
    """By service, where it has the stack's stored values. None if the stack stored none."""
    builds: dict[str, dict[str, str]] = {}
    """By the ID of each image that a deployment has built for these services, a digest of each build argument."""
    other_commits: dict[str, str] = {}
    """By service, its commit if that is not `commit`, as after a deployment of only some services. Empty if it is
    unknown."""
    pending: PendingVerdict | None = None
    """None if it has a result, or if the leader would not give its verdict."""
    judged_by_leader: bool = False
    failed_canaries: list[str] = []
    """The services whose canary, or its promotion, the managers have rolled back after the deployment had ended."""
    removed_stopped: list[str] = []
    """The services that it was to remove, and that were stopped."""
    is_unreleased: bool = False
    """Its client has neither reported a result nor released the lock, as it does when a user cancels it."""

    def commit_of(self, service: str) -> str:
        return self.other_commits.get(service, self.commit)


class LockBody(Api, kw_only=True):
    token: str = ""
    holder: str = ""
    renew: bool = False
    """Fail if the stack has had another holder since the last request."""


class RevisionBody(Api, kw_only=True):
    token: str = ""
    commit: str = ""
    rollback_to: int = 0
    services: list[ServiceSpec] = []
    """Those that the deployment creates or updates."""
    removed: list[str] = []
    data: DataRequest | None = None
    """As sent for the plan. Clients before 0.5.0 send none."""
    allow_closed_ports: bool = False
    worked: dict[str, str] = {}
    """This and the next two are as in `StackRevision`."""
    statuses: dict[str, int] = {}
    http_ports: dict[str, list[int]] = {}
    ignore_majority: bool = False
    origin: Origin = Origin()
    uses: dict[str, ServiceUses] = {}
    """This and the builds are as in `StackRevision`, but only for the services that the client has read from a file."""
    builds: dict[str, dict[str, str]] = {}
    verdict: VerdictOptions | None = None
    """Asks the leader to give the verdict if this client goes."""
    stopped: list[str] = []
    """The services that the plan leaves stopped."""
    may_complete: list[str] | None = None
    """As in `StackLock`."""


class ResultBody(Api, kw_only=True):
    token: str = ""
    result: str = ""
    warnings: list[str] | None = None
    """This and the following are as in `StackRevision`."""
    variables: list[SetVariable] | None = None
    addresses: dict[str, str] = {}
    failure: Failure | None = None
    restoration: Restoration | None = None
    """With the result `running`: the deployment has failed, and its restoration begins."""


class RevisionNumber(Api, kw_only=True):
    number: int = 0
    """0: the deployment has changed nothing, and is not kept."""
    has_takeover: bool = False
    """For a revision that has begun: the leader gives its verdict if the client goes."""


class LockView(Api, kw_only=True):
    holder: str
    since: str
    expires_at: str


class RevisionView(Api, kw_only=True):
    number: int
    time: str
    user: str = ""
    commit: str = ""
    rollback_to: int = 0
    result: Result
    changed: list[str] = []
    """The services that differ from the good revision before it."""
    unpromoted: list[str] = []
    """The services whose spec in this revision has run only as a canary."""
    taken_hosts: list[str] = []
    """Its host names that the stack has given up, and that other services have now. Only on request."""
    services: list[ServiceSpec] = []
    """Only on request."""
    planned: list[str] = []
    """This and the following are as in `StackRevision`."""
    worked: dict[str, str] = {}
    statuses: dict[str, int] = {}
    http_ports: dict[str, list[int]] = {}
    addresses: dict[str, str] = {}
    failure: Failure | None = None
    origin: Origin = Origin()
    other_commits: dict[str, str] = {}
    judged_by_leader: bool = False
    awaits_leader: bool = False
    """It is interrupted, and the leader has yet to give its verdict."""
    check_failed: bool = False
    """It is interrupted, and the leader could not run its check."""

    failed_canaries: list[str] = []
    """As in `StackRevision`."""

    @property
    def is_live_but_broken(self) -> bool:
        return self.result is Result.SUBMITTED and self.failure is not None

    def commit_of(self, service: str) -> str:
        return self.other_commits.get(service, self.commit)


class StackHistory(Api, kw_only=True):
    lock: LockView | None = None
    revisions: list[RevisionView] = []
    """The oldest first."""
    present: list[ServiceSpec] = []
    """The stack's services now, in the form of a revision. Only on request."""
    promoted: list[ServiceSpec] = []
    """As `present`, for the services whose canary waits: the specs of their other tasks."""
    before_interruption: list[ServiceSpec] = []
    """As `present`, if the last revision waits for a verdict: its services as they were before it."""
    warnings: list[str] = []
    """The latest `StackRevision.warnings`."""
    variables: list[SetVariable] | None = None
    """The latest `StackRevision.variables`."""
    commits: dict[str, list[str]] = {}
    """By service, `ServiceReport.commits`. Without the jobs that run only once, because no rollback changes them."""
    has_values: bool = False
    """The swarm stores the stack's values."""
    builds: dict[str, dict[str, str]] = {}
    """The `StackRevision.builds` of all revisions. Only on request."""
    isolated: list[str] = []
    """In a rehearsal: the services whose tasks a deployment has to replace, to give them outbound traffic."""
    others_with_values: list[str] = []
    """For a stack without services or values: the stacks with stored values whose history the client may read."""
