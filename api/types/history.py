"""The timeline and the rates: what nodes store, how a manager asks for it, and what the API returns."""

from __future__ import annotations

from typing import Final, NamedTuple

from api.types.base import Api, Record
from api.types.peers import MissingNode

HISTORY_SERVICE: Final = "history"
"""On the peer channel: a `HistoryQuery`, then a `HistoryPage`."""
EVENT: Final = "event"
TASK: Final = "task"
PROBLEM: Final = "problem"
ALERT: Final = "alert"
KINDS: Final = (EVENT, TASK, PROBLEM, ALERT)
ENTRIES_MAX: Final = 1000
"""Of one response."""


class TimelineEntry(Record, frozen=True, kw_only=True):
    key: str
    """The same on all managers, except for problems."""
    time_ns: int
    kind: str
    type: str = ""
    """`service`, `node`, `network`, `secret`, `config` or `stack`; empty for the swarm itself. The next two name the
    object."""
    id: str = ""
    name: str = ""
    action: str = ""
    """What happened to the object, the last state of a task, or the key of a problem."""
    text: str = ""
    reason: str = ""
    severity: str = ""
    task_id: str = ""
    node_id: str = ""
    exit_code: int = 0
    last_seen_ns: int = 0
    """Of a problem; so is the next."""
    ongoing: bool = False
    stack: str | None = None
    """On the events of a service: its stack, if it has one."""


class ServiceRecord(Record, frozen=True, kw_only=True):
    """What a manager's timeline has of one service."""

    id: str
    name: str
    last_ns: int
    failures: int = 0
    exits: int = 0
    """Tasks that exited with status 0, and were restarted."""
    first_failure: TimelineEntry | None = None
    last_failure_ns: int = 0


class TimelineQuery(Record, frozen=True, kw_only=True):
    service: str = ""
    """A name or a whole ID."""
    stack: str = ""
    """Selects the stack and its services."""
    node_id: str = ""
    task_id: str = ""
    kinds: list[str] = []
    since_ns: int = 0
    until_ns: int = 0
    limit: int = 100


class RatesQuery(Record, frozen=True, kw_only=True):
    service_id: str = ""
    """Empty: the whole node."""
    step_s: int
    start_s: int


class Usage(NamedTuple):
    """Totals over a span of time."""

    seconds: float = 0.0
    """How much of the span the node has measured."""
    cpu_s: float = 0.0
    memory_byte_s: float = 0.0
    requests: int = 0
    errors: int = 0


class HistoryQuery(Record, frozen=True, kw_only=True):
    timeline: TimelineQuery | None = None
    rates: RatesQuery | None = None
    latest: bool = False


class HistoryPage(Record, frozen=True, kw_only=True):
    entries: list[TimelineEntry] = []
    services: list[ServiceRecord] = []
    usages: dict[int, Usage] = {}
    """By the start of the step, in seconds."""
    latest: dict[str, Usage] = {}
    """The node's last sample, by service ID, and for the whole host under the empty name."""


class TimelineEntryView(Api, kw_only=True):
    time: str
    kind: str
    type: str
    id: str
    name: str
    action: str
    text: str
    reason: str
    severity: str
    task_id: str
    node_id: str
    exit_code: int
    ongoing: bool
    ended: str


class ServiceHistory(Api, kw_only=True):
    id: str
    name: str
    removed: bool
    last_entry: str
    failures: int
    exits: int
    first_failure: TimelineEntryView | None
    last_failure: str


class Timeline(Api, kw_only=True):
    entries: list[TimelineEntryView]
    """The newest first."""
    more: bool
    services: list[ServiceHistory]
    """Those that were removed, or whose tasks have failed or exited."""
    missing: list[MissingNode]


class Rates(Api, kw_only=True):
    """A value for each step, the oldest first. None: nothing was measured."""

    start: str
    step_seconds: int
    cpus: list[float | None]
    memory_bytes: list[float | None]
    requests_per_second: list[float | None]
    errors_per_second: list[float | None]
    missing: list[MissingNode]


class ServiceStats(Api, kw_only=True):
    id: str
    name: str
    stopped: bool
    running_tasks: int
    cpus: float | None
    """Cores. None, as for the memory: no task was measured."""
    memory_bytes: int | None


class NodeStats(Api, kw_only=True):
    id: str
    name: str
    cpus: float | None
    memory_bytes: int | None
    total_cpus: float
    total_memory_bytes: int


class Stats(Api, kw_only=True):
    services: list[ServiceStats]
    nodes: list[NodeStats]
    missing: list[MissingNode]
