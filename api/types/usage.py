"""The resource usage of a node's host: its CPUs, memory and disk; and of single tasks on it."""

from __future__ import annotations

from typing import Final, NamedTuple

from api.types.base import Record

BACKGROUND_PROBLEMS_MAX: Final = 20
FINDINGS_MAX: Final = 30
TIGHT_SHARE: Final = 0.1
TIGHT_BYTES: Final = 5 * 2**30
"""A disk with less free space than both is nearly full."""
FEW_INODES: Final = 50_000
WAITS_S: Final = (2, 4, 8, 15, 30, 45, 70, 100, 150, 200, 300, 450, 600)
"""The waits of requests are rounded down to these."""
HELD_S: Final = (1, 2, 5, 10, 20, 40, 80)
"""The waits of requests for a route without a task are rounded up to these."""


def is_tight(used_bytes: int, size: int) -> bool:
    """Whether a disk is nearly full."""
    return size - used_bytes < min(TIGHT_SHARE * size, TIGHT_BYTES)


class RequestCounts(NamedTuple):
    requests: int
    errors: int
    """Responses with a status of 500 or above."""


class RouteTraffic(Record, frozen=True, kw_only=True):
    """The requests for a route's tasks, since the start of the node's daemon. The proxy's refusals are left out."""

    service_id: str
    route: str = ""
    answered: int = 0
    """Responses with a status below 500."""
    errors: int = 0
    slow: dict[int, int] = {}
    """By wait (`WAITS_S`), as are the next two: those that got a response after it."""
    abandoned: dict[int, int] = {}
    """Those whose clients gave up. 0 has the shorter waits, but only of times without any response."""
    waiting: dict[int, int] = {}
    """Those that wait now."""


class HeldRequests(Record, frozen=True, kw_only=True):
    """The requests that came while a route had just lost its last task. They count when their wait ends."""

    by_wait: dict[int, int] = {}
    """By `HELD_S`: those that have waited."""
    total_ms: int = 0
    refused: int = 0
    """Those that got a 503, with or without a wait."""


class ProxyUsage(Record, frozen=True, kw_only=True):
    """The state of a node's HTTP proxy."""

    error: str = ""
    services: dict[str, RequestCounts] = {}
    """By service id, since the start of the proxy's process."""
    unreachable: list[str] = []
    """The ids of the services whose tasks accepted no connection for the latest requests."""
    routes: list[RouteTraffic] = []
    held: dict[str, HeldRequests] = {}
    """By service id, since the start of the proxy's process."""
    task_errors: dict[str, int] = {}
    """See `RouteReport`."""
    holding: list[str] = []
    """The ids of the services whose requests now wait for a task."""


class BackgroundProblem(Record, frozen=True, kw_only=True):
    """A failing or stalled background task of a node's daemon."""

    message: str
    object_id: str = ""
    """If set, a loop of the leader skips this object."""


class HostFinding(Record, frozen=True, kw_only=True):
    """Something that a node finds wrong with its own host."""

    check: str
    """One of `manager.spec.checks.HOST_CHECKS`."""
    part: str = ""
    """Tells several findings of one check apart."""
    service_id: str = ""
    """Set if it concerns only this service."""
    what: str
    why: str = ""
    hint: str = ""


class NetworkUsage(Record, frozen=True, kw_only=True):
    """What only a node knows about its published ports and its paths to other nodes."""

    shared_ports: dict[str, list[str]] = {}
    """By service id: its published ports, as `8080/tcp`, that another program of the host has bound."""
    absent_addresses: dict[str, list[str]] = {}
    """By service id: the words of its `shoal.publish.*` labels that stand for no address of the host."""
    narrowest: list[str] = []
    """The underlay addresses of the nodes with the smallest path MTU, if other paths have a larger one."""
    node_addresses_digest: int | None = None
    """Of the addresses of all nodes, as this one knows them (`api.rules.network.nodeaddresses`). None: it has no
    firewall."""


class NodeUsage(Record, frozen=True, kw_only=True):
    """The usage of the whole host, by any program. Reported with heartbeats, and kept in the leader's memory alone."""

    cpu: int = 0
    """Thousandths of all CPUs, since the last heartbeat."""
    memory_bytes: int = 0
    """Memory unavailable to further programs."""
    disk_bytes: int = 0
    """Of the file system with the engine's data; so is the next."""
    disk_size: int = 0
    http_proxy: ProxyUsage | None = None
    """None: the node should run no HTTP proxy."""
    unreachable: list[str] = []
    """The underlay addresses of the nodes that have backends for this one, and do not respond to its probes."""
    background: list[BackgroundProblem] = []
    network: NetworkUsage = NetworkUsage()
    findings: list[HostFinding] = []

    @property
    def tight(self) -> bool:
        """Whether the disk is nearly full."""
        return is_tight(self.disk_bytes, self.disk_size)


class TaskUsage(Record, frozen=True, kw_only=True):
    """The resource usage of a task's container. Reported with heartbeats for services that ask for it
    (`manager.autoscaler.decide`)."""

    nano_cpus: int = 0
    """10^9 is a whole CPU, since the last heartbeat."""
    memory_bytes: int = 0
    """Without what the kernel would free at once."""


class CounterSample(NamedTuple):
    """A reading of a container's counters."""

    cpu_ns: int
    memory_bytes: int
