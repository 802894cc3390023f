"""Judges the memory, CPUs and process IDs of a host, and names those who use the most. Pure."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from api.types.usage import HostFinding
from base.hostsocket import DOCKER
from base.text import human_size
from worker.engine.containers.model import BUILD_LABEL, ContainerRecord
from worker.engine.reserve.usage import Usage

MEMORY: Final = 0.95
PIDS: Final = 0.9
WAITING_PER_CPU: Final = 3
"""Runnable threads. A busy host with fewer still serves each of them soon."""
STARVED: Final = 0.25
"""If waiting containers get less of the CPUs than this, a limit for one of them would not help."""
NAMED: Final = 3
BUILDS: Final = "build steps"
PLAIN: Final = "container "
SERVICE_NAME_LABEL: Final = "com.docker.swarm.service.name"

Amounts = Mapping[str, float]
"""By `user_of`."""


def user_of(record: ContainerRecord) -> str:
    """The name by which a person knows a container. The tasks of a service count together."""
    labels = record.config.labels or {}
    if BUILD_LABEL in labels:
        return BUILDS
    return labels.get(SERVICE_NAME_LABEL, record.name) if record.is_task else PLAIN + record.name


def sum_by_user(amounts: Iterable[tuple[ContainerRecord, float]]) -> dict[str, float]:
    sums: dict[str, float] = {}
    for record, amount in amounts:
        sums[user_of(record)] = sums.get(user_of(record), 0) + amount
    return sums


def find_largest(amounts: Amounts) -> list[tuple[str, float]]:
    used = [(user, amount) for user, amount in amounts.items() if amount > 0]
    return sorted(used, key=lambda pair: -pair[1])[:NAMED]


def find_fullest(usages: Iterable[Usage], share: float) -> Usage | None:
    """The usage that is nearest to its limit, if it has reached this share of it."""
    full = [usage for usage in usages if usage.limit and usage.used >= share * usage.limit]
    return max(full, key=lambda usage: usage.used / usage.limit, default=None)


def check_memory(full: Usage | None, users: Amounts, kills: Sequence[tuple[str, int]]) -> Iterator[HostFinding]:
    """`kills`: the user and its peak usage, for each recent kill by the host."""
    if kills:
        victims = [user for user, _ in Counter(user for user, _ in kills).most_common(NAMED)]
        what = f"the memory ran out, and the kernel killed processes of {', '.join(victims)}"
    elif full is not None:
        share = full.used / full.limit
        what = f"{share:.0%} of the memory ({human_size(full.limit)}) is in use: processes will be killed"
    else:
        return
    # A kill frees the memory, so the present usage alone would name only the survivors.
    peaks = dict(users)
    for user, peak_bytes in kills:
        peaks[user] = max(peaks.get(user, 0), peak_bytes)
    hint = "give a service that grows --limit-memory, and one that must stay --reserve-memory; or add memory"
    first = next((user for user, _ in find_largest(peaks)), "")
    if first.startswith(PLAIN):  # its score is that of a database, so the kernel may well spare it
        name = first.removeprefix(PLAIN)
        hint = f"{DOCKER} stop {name}, or {DOCKER} update --memory SIZE --memory-swap SIZE {name}; or add memory"
    yield HostFinding(
        check="memory",
        what=what,
        why=describe_largest_users(f"{user} ({human_size(amount)})" for user, amount in find_largest(peaks)),
        hint=hint,
    )


def check_pids(full: Usage | None, users: Amounts, at_limit: Sequence[str]) -> Iterator[HostFinding]:
    """`at_limit`: the users that have reached the default limit of a task."""
    if full is not None:
        what = f"{full.used} of {full.limit} process IDs are in use: containers cannot start processes"
    elif at_limit:
        what = f"{', '.join(at_limit[:NAMED])} has used up its process IDs"
    else:
        return
    yield HostFinding(
        check="pids",
        what=what,
        why=describe_largest_users(f"{user} ({amount:.0f})" for user, amount in find_largest(users)),
        hint="look for a program that starts processes without end; --limit-pids sets a service's own limit",
    )


def is_contended(runnable: int, cpus: int) -> bool:
    return runnable > WAITING_PER_CPU * cpus


def competes_for_cpus(record: ContainerRecord) -> bool:
    """Builds are ordinary work, and give way to other containers. The threads of a container with a limit wait for that
    limit."""
    return user_of(record) != BUILDS and not record.host_config.nano_cpus and record.host_config.cpu_quota <= 0


def check_cpu(cpus: int, runnable: int, users: Amounts) -> Iterator[HostFinding]:
    """Waiting threads decide, and not the time that they get, which a provider may cut.

    Args:
        runnable: the threads of competing containers that run or wait for a CPU.
        users: in CPUs.
    """
    if not is_contended(runnable, cpus) or not find_largest(users):
        return
    what = "all CPUs are in use, and containers wait for them"
    hint = "give the largest service --limit-cpu, or spread its tasks over more nodes"
    if (share := sum(users.values()) / cpus) < STARVED:
        what = f"containers wait for the CPUs, and get only {share:.0%} of them"
        hint = "top shows whether other programs of the host take the rest, or the provider does (st)"
    why = describe_largest_users(f"{user} ({amount / cpus:.0%})" for user, amount in find_largest(users))
    yield HostFinding(check="cpu", what=what, why=why, hint=hint)


def describe_largest_users(texts: Iterable[str]) -> str:
    listed = ", ".join(texts)
    return f"the largest users are {listed}" if listed else ""
