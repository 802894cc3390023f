"""What all containers together may use. Pure."""

from collections.abc import Sequence
from typing import Final, NamedTuple

MIB: Final = 1 << 20
DEFAULT_BYTES: Final = 400 * MIB
"""What a small manager with the HTTP proxy and firewalld needs for Shoal, the kernel and the system's services."""
DEFAULT_SHARE: Final = 0.04
"""A large host runs more monitors, and its kernel has larger tables."""
RESERVED_PIDS_MAX: Final = 4096
TASK_PIDS_MIN: Final = 2048
"""Enough for servers with large thread pools. An idle ClickHouse has about 800 threads."""
SERVICE_PIDS_SHARE: Final = 0.75
"""What the replicas of one service may use together, of the containers' process IDs."""
REPLICA_PIDS_MIN: Final = 64
"""Lets a repaired version start beside replicas that have used up their service's share."""


class Capacity(NamedTuple):
    """Of a host, or of its containers."""

    memory_bytes: int
    pids: int
    """Each thread has one."""


def default_reserve(host: Capacity) -> int:
    """In bytes. Even the smallest host keeps two thirds for containers."""
    return min(max(DEFAULT_BYTES, int(host.memory_bytes * DEFAULT_SHARE)), host.memory_bytes // 3)


def capacity_for_containers(host: Capacity, reserve_bytes: int) -> Capacity:
    """The memory is in whole mebibytes, so that the kernel does not round it."""
    memory_bytes = max(host.memory_bytes - reserve_bytes, 0) // MIB * MIB
    return Capacity(memory_bytes, host.pids - min(host.pids // 5, RESERVED_PIDS_MAX))


def task_pids_limit(containers: Capacity) -> int:
    """Tasks that took all process IDs of the containers would keep a database from accepting connections."""
    return max(containers.pids // 8, min(containers.pids // 3, TASK_PIDS_MIN))


def must_share_pids(containers: Capacity, replicas: int) -> bool:
    """Whether so many tasks with the default limit could exceed the share of their service."""
    return replicas * task_pids_limit(containers) > SERVICE_PIDS_SHARE * containers.pids


def replica_pids_limits(containers: Capacity, used: Sequence[int]) -> list[int]:
    """Returns the limit of each replica of a service on this host, given how many process IDs each one has.

    Replicas have the same faults, so they share a limit. Each keeps what it has, and gets an equal part of the rest.
    """
    default = task_pids_limit(containers)
    if not must_share_pids(containers, len(used)):
        return [default] * len(used)
    free = max(int(SERVICE_PIDS_SHARE * containers.pids) - sum(used), 0)
    return [min(max(count + free // len(used), REPLICA_PIDS_MIN), default) for count in used]
