"""What `decide.py` knows of a deployment, what it observes, and what it orders. Pure.

Times are in seconds, by the clock of the process that runs the loop.
"""

import copy
import enum
from collections.abc import Mapping, Sequence

import msgspec

from api.rules.rollout.addresses import Address
from api.rules.rollout.reasons import Code, Reason
from api.types.progress import Phase, Progress
from api.types.swarm_views import TaskView
from api.types.takeover import Restoration


class Service(msgspec.Struct, frozen=True, kw_only=True):
    """What the plan says about a service."""

    is_new: bool = False
    is_changed: bool = False
    """By this deployment, or by an earlier one whose verdict it takes over."""
    is_inherited: bool = False
    """Such an earlier deployment has changed it, so its present tasks may not be the first new ones on its data."""
    is_replaced: bool = False
    """It gets other tasks."""
    is_suspect: bool = False
    """It gets other tasks or routes, so its change can break an address."""
    is_job: bool = False
    is_scheduled: bool = False
    has_route: bool = False
    has_data: bool = False
    may_upgrade_files: bool = False
    """It has data and another image. The old version of a database may damage what the new one has written."""
    upgraded_predecessors: frozenset[str] = frozenset()
    """Of a renamed database: the removed services on whose data it runs with another image."""
    has_database_image: bool = False
    failure_action: str = "rollback"
    max_failure_ratio: float = 0.0
    replicas: int = 1
    starts_first: bool = False
    has_canary: bool = False
    monitor_s: float = 5.0
    start_period_s: float = 0.0
    counts_crashes: bool = False
    """A crash after the managers' watch fails the deployment."""
    may_be_worker: bool = False
    """Its file has no port, route, health check or `monitor`."""
    dependencies: frozenset[str] = frozenset()

    @property
    def is_server(self) -> bool:
        return not self.is_job and not self.is_scheduled

    @property
    def has_earlier_version(self) -> bool:
        """Also under another name, if that version may not be able to read the data any more."""
        return not self.is_new or bool(self.upgraded_predecessors)

    @property
    def is_new_server(self) -> bool:
        return self.is_new and self.is_server


class Terms(msgspec.Struct, frozen=True, kw_only=True):
    """What a deployment is judged by. The leader derives the same terms from the revision."""

    services: Mapping[str, Service]
    timeout_s: float
    is_atomic: bool = False
    removed: frozenset[str] = frozenset()
    worked: Mapping[str, str] = {}
    """The addresses that worked before, each with its service."""
    pages: frozenset[str] = frozenset()
    """Those of them that led to a page, or are HTTP ports."""
    renamed: frozenset[str] = frozenset()
    """Those of them that stand for an address with another host name."""
    broken_before: frozenset[str] = frozenset()
    checked: frozenset[str] = frozenset()
    """The services whose addresses must give no 5xx, whatever they gave before."""
    unrepaired: frozenset[str] = frozenset()
    """The same for single addresses: those that the repeated deployment has left broken."""
    judges_early: bool = True
    """False if an error proves nothing before all tasks have been watched."""

    @property
    def tries_addresses(self) -> bool:
        return bool(self.worked or self.broken_before or self.checked or self.unrepaired)


class Stage(enum.Enum):
    ROLLOUT = enum.auto()
    WORKERS = enum.auto()
    """The managers have completed all updates, and only a crash can show that a worker is broken."""
    OLD_TASKS = enum.auto()
    ADDRESSES = enum.auto()
    RESTORATION = enum.auto()
    RECHECK = enum.auto()
    """The addresses are tried after a restoration."""


class ServiceState(msgspec.Struct, kw_only=True):
    """Of a service that has been sent, or needs no change."""

    sent_at: float
    since: float
    """When its running tasks last changed, or a task began to lack a node."""
    phase: Phase = Phase.WORKING
    fault: Code | None = None
    """Why it has failed, if the managers do not say so."""
    is_finished: bool = False
    running: Sequence[str] = ()
    """As `Progress.fresh`."""
    started: frozenset[str] = frozenset()
    started_at: float | None = None
    """When its newest task was first seen with a container."""
    live_at: float | None = None
    """When it was first live."""
    extra_watch_s: int = 0
    most_running: int = 0
    seen_crashes: frozenset[str] = frozenset()
    crashes: Mapping[object, TaskView] = {}
    """By slot, the failed tasks that count against the new version."""
    needs_watch: bool = False
    """Its tasks must keep running for as long as those of a background worker, unless it turns out to listen."""
    watched_since: float | None = None
    is_held: bool = False
    """Its new version listens, and has got no traffic, because it fails the readiness probe. The old one serves."""
    is_quiet: bool = False
    """Its data has stopped changing once, so any later write comes from a request."""

    @property
    def is_live(self) -> bool:
        return self.phase in (Phase.READY, Phase.DONE)


class DeploymentState(msgspec.Struct, kw_only=True):
    terms: Terms
    began_at: float
    rollout_deadline: float
    """Each stage sets the deadline of the next one."""
    workers_deadline: float = 0.0
    old_tasks_deadline: float = 0.0
    addresses_deadline: float = 0.0
    recheck_deadline: float = 0.0
    """For all restorations together."""
    restorable: frozenset[str]
    """The services whose change or removal can still be undone."""
    stage: Stage = Stage.ROLLOUT
    services: dict[str, ServiceState] = {}
    read_at: float = 0.0
    """When the finished services were last observed."""
    live_at: float | None = None
    """From when only the new version has traffic."""
    pending: dict[str, Address] | None = None
    """The last try of each address that has not passed yet. None before the first try."""
    passes: dict[str, int] = {}
    """By address, its last tries that have passed in a row."""
    failures: dict[str, int] = {}
    """By address, all its failed tries, so that errors which alternate with good responses count too."""
    streaks: Mapping[str, Sequence[float]] = {}
    """By address, the times of its last tries in a row that count for `pagestatus.QUICK_TRIES`."""
    since: dict[str, float] = {}
    """For an address whose time for errors does not begin at `live_at`."""
    next_try_at: float = 0.0
    silent_until: float = 0.0
    """No request is sent until then, to see whether `writers` stop."""
    writers: frozenset[str] = frozenset()
    still_broken: Sequence[Address] = ()
    """Those of `Terms.broken_before` that still failed when all addresses were last tried."""
    reports_at: float = 0.0
    """Until then, a restored version may be starting."""
    returning: frozenset[str] = frozenset()
    """Those of the last failure. None returns twice, so the restorations end."""

    @property
    def broken(self) -> list[Address]:
        """The pending addresses whose last try has failed."""
        return [address for name, address in (self.pending or {}).items() if not self.passes[name]]

    def begin_tries(self) -> None:
        self.pending, self.passes, self.failures = None, {}, {}

    def copy(self) -> DeploymentState:
        """Shares only the values that are never changed in place."""
        services = {name: copy.copy(service) for name, service in self.services.items()}
        return msgspec.structs.replace(self, services=services, passes=dict(self.passes), failures=dict(self.failures))


class Seen(msgspec.Struct, frozen=True, kw_only=True):
    """The last observation of a service."""

    progress: Progress
    is_awaited: bool = True
    """False for a service that the deployment leaves as it is. It holds nothing back, and cannot fail."""
    has_listened: bool = False
    """Before the deployment, its tasks had opened a port."""
    is_superseded: bool = False
    """Another command has replaced its spec."""


class Question(enum.Enum):
    """About a service. Its answer costs a request, or a search of a volume."""

    LISTENS = enum.auto()
    CHANGES_DATA = enum.auto()
    UNTOUCHED_DATA = enum.auto()


class Observations(msgspec.Struct, frozen=True, kw_only=True):
    services: Mapping[str, Seen] = {}
    """All that have been sent, or need no change."""
    is_all_sent: bool = True
    has_read_all: bool = False
    """Also the finished services were observed just now."""
    addresses: Sequence[Address] | None = None
    """None unless they were tried just now."""
    answers: Mapping[tuple[Question, str], bool] = {}
    error: Reason | None = None
    """A step has failed, as when the managers refuse a change."""
    restorable: frozenset[str] = frozenset()
    """After a restoration: as in `DeploymentState`."""
    has_restored: bool = False
    """After a restoration: it, or the managers, have rolled a service back."""


class Wait(msgspec.Struct, frozen=True, kw_only=True):
    """Pause, send the services whose dependencies are ready, and observe."""

    pause_s: float = 0.0
    reads_all: bool = False
    tries_addresses: bool = False


class Ask(msgspec.Struct, frozen=True):
    """Repeat the observations with this answer."""

    question: Question
    service: str


class Complete(msgspec.Struct, frozen=True):
    """All tasks have passed: check the stored specs, and remove the services that go last."""


class Succeed(msgspec.Struct, frozen=True):
    still_broken: Sequence[Address] = ()
    """Those of unchanged services that still give a 5xx."""


class LiveButBroken(msgspec.Struct, frozen=True):
    """The new version stays, because nothing shows that the earlier one was better."""

    reasons: Sequence[Reason]
    addresses: Sequence[Address] = ()


class Fail(msgspec.Struct, frozen=True, kw_only=True):
    """Restore, and observe what is left."""

    reasons: Sequence[Reason]
    restoration: Restoration
    addresses: Mapping[str, str] = {}
    """The states of the broken ones."""
    steady: frozenset[str] = frozenset()
    """The services that have passed their watch."""
    is_late: bool = False
    """The rollout has reached its time limit."""


class Report(msgspec.Struct, frozen=True, kw_only=True):
    """After a failure, nothing more can be restored."""

    broken: Sequence[Address] = ()
    still_broken: Sequence[Address] = ()
    staying: Mapping[str, Code] = {}
    """Why each service keeps its new version."""


Verdict = Succeed | LiveButBroken | Fail | Report
Step = Wait | Ask | Complete | Verdict
