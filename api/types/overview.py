"""The content of `GET /swarm/picture`: a few facts about each object, first of all objects, then of changed ones.

api/server/ENDPOINTS.md describes the messages for clients.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec.structs import asdict, replace

from api.types.naming import docker_name

FAULT: Final = "fault"
"""Somebody has to act."""
WARNING: Final = "warning"
"""Planned, passing, or harmless so far."""
DEGRADED: Final = "degraded"
DOWN: Final = "down"


class NodeSummary(msgspec.Struct, kw_only=True, rename=docker_name, omit_defaults=True):
    id: str
    name: str = ""
    state: str = ""
    message: str = ""
    availability: str = "active"
    role: str = "worker"
    addr: str = ""
    nano_cpus: int = 0
    memory_bytes: int = 0


class PortSummary(msgspec.Struct, array_like=True):
    published: int
    target: int
    protocol: str
    mode: str
    """`ingress` or `host`."""


class ServiceSummary(msgspec.Struct, kw_only=True, rename=docker_name, omit_defaults=True):
    id: str
    name: str = ""
    image: str = ""
    stack: str = ""
    mode: str = "replicated"
    """`replicated`, `global`, `replicated-job` or `global-job`."""
    replicas: int = 0
    """Number of tasks that shall run at once; 0 for services with a task on each node."""
    update_state: str = ""
    update_message: str = ""
    update_done: int = 0
    """During an update or a rollback, also a paused one: number of tasks with the service's present spec. 0
    otherwise."""
    update_of: int = 0
    """The number of tasks to be updated in all."""
    nano_cpus: int = 0
    """Reserved by each task; likewise the memory."""
    memory_bytes: int = 0
    ports: list[PortSummary] = []
    urls: list[str] = []
    """Of its HTTP routes."""
    priorities: dict[str, int] = {}
    """By URL, unless it is 0."""
    canary_tasks: list[str] | None = None
    """While a canary waits for its promotion: the IDs of its tasks."""
    scheduled: bool = False
    run_state: str = ""
    """Of the current or last run of a job, a scheduled service, or a service whose tasks are not restarted after they
    have finished: `running`, `completed` or `failed`; `none` before the first. Empty for all other services."""
    run_completed: int = 0
    """The tasks of that run which have finished."""
    stopped: bool = False


class TaskSummary(msgspec.Struct, array_like=True):
    """A list, not an object: there may be 30,000 tasks."""

    id: str
    service_id: str
    node_id: str
    slot: int
    state: str
    desired: str
    since: int
    """Seconds since the epoch."""
    reason: str
    """The reason of a task that does not run."""


class UsageSummary(msgspec.Struct, array_like=True):
    """The resource usage of a node's host, as `api.types.usage.NodeUsage`; a list, because all of them change all the
    time."""

    node_id: str
    cpu: int
    memory_bytes: int
    disk_bytes: int
    disk_size: int


class ProblemEntry(msgspec.Struct, kw_only=True, frozen=True, rename=docker_name, omit_defaults=True):
    """Something that is wrong with the swarm."""

    about: str
    """`managers`, `membership`, `raft`, `nodes`, `overlay`, `disk`, `certificates`, `http`, `updates`, `volumes`,
    `tasks`, `labels`, `ports`, `mtu` or `daemon`."""
    kind: str = ""
    """`node` or `service`; "" for the swarm itself. The next two name the object."""
    id: str = ""
    name: str = ""
    what: str
    """A short sentence, without a full stop."""
    why: str = ""
    hint: str = msgspec.field(name="Cure", default="")
    """A command, or other advice."""
    key: str = ""
    """Unique in a list, and the same for as long as the problem lasts: `CHECK[/ID][/PART]`. Release 0.2.0 sends neither
    this field nor those below."""
    severity: str = ""
    """`FAULT` or `WARNING`."""
    since: str = ""
    """When the managers first saw it, in RFC 3339."""
    level: str = ""
    """`DOWN` if something does not serve at all because of it, otherwise `DEGRADED`. Empty before release 0.5.0."""
    revision: int = 0
    """The last revision of the service's stack, if the problem began with that deployment."""


class Problem(ProblemEntry, kw_only=True, frozen=True):
    consequences: list[ProblemEntry] = []
    """The problems that this one causes."""
    cause: str = ""
    """In a `with_consequence_entries` list: the key of the problem that has this one among its consequences."""


def with_consequence_entries(problems: Iterable[Problem]) -> list[Problem]:
    """A grouped list, with each consequence also as an entry of its own, for programs that read a flat list."""
    entries = []
    for problem in problems:
        entries += [
            problem,
            *(replace(Problem(**asdict(consequence)), cause=problem.key) for consequence in problem.consequences),
        ]
    return entries


def flatten_problems(problems: Iterable[Problem]) -> list[ProblemEntry]:
    """Each problem, followed by its consequences."""
    return [entry for problem in problems for entry in (problem, *problem.consequences)]


class OverviewMessage(msgspec.Struct, kw_only=True, rename=docker_name, omit_defaults=True):
    """A line of the stream. Absent fields have not changed."""

    begins: bool = False
    """Forget everything: all objects follow, until `whole`."""
    whole: bool = False
    leader: str | msgspec.UnsetType = msgspec.UNSET
    """The node of the leading manager; "" without a leader."""
    silent: list[str] | msgspec.UnsetType = msgspec.UNSET
    """All nodes whose managers are silent to the leader."""
    nodes: list[NodeSummary] = []
    services: list[ServiceSummary] = []
    tasks: list[TaskSummary] = []
    """Tasks that run or shall run."""
    ended: list[TaskSummary] = []
    """Tasks that neither run nor shall run, from now on; each is sent once."""
    gone: list[str] = []
    """Ids of removed nodes and services."""
    usages: list[UsageSummary] = msgspec.field(name="Uses", default_factory=list)
    problems: list[Problem] | msgspec.UnsetType = msgspec.field(name="Troubles", default=msgspec.UNSET)
    """All that is wrong now, the worst first."""
