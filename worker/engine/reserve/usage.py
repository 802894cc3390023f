"""Reads the capacity and the usage of the host, and of cgroups. All functions block."""

from pathlib import Path
from typing import Final, NamedTuple

from base import smallfiles
from worker.engine.reserve.limits import Capacity
from worker.engine.runtime.cgroups import Groups, find_groups

_UNLIMITED: Final = 1 << 62
"""Cgroup v1 shows a larger number where there is no limit."""


class Usage(NamedTuple):
    used: int
    limit: int
    """0: none."""


def memory_limit_file(groups: Groups) -> Path:
    return groups.directory("memory") / ("memory.max" if groups.version == 2 else "memory.limit_in_bytes")


def cgroup_memory(groups: Groups) -> Usage:
    """In bytes, without the caches that the kernel can free."""
    directory = groups.directory("memory")
    current, prefix = ("memory.current", "") if groups.version == 2 else ("memory.usage_in_bytes", "total_")
    stat = dict(line.split() for line in read_text(directory / "memory.stat").splitlines())
    caches = sum(int(stat.get(prefix + name, 0)) for name in ("active_file", "inactive_file", "slab_reclaimable"))
    limit = read_number(memory_limit_file(groups))
    return Usage(max(read_number(directory / current) - caches, 0), limit if limit < _UNLIMITED else 0)


def cgroup_pids(groups: Groups) -> Usage:
    return Usage(read_number(groups.file("pids", "pids.current")), read_number(groups.file("pids", "pids.max")))


def cgroup_cpu_ns(groups: Groups) -> int:
    """0 for a cgroup that is gone."""
    if groups.version == 1:
        return read_number(groups.file("cpuacct", "cpuacct.usage"))
    return read_entry(groups.file("cpu", "cpu.stat"), "usage_usec") * 1000


def host_memory() -> Usage:
    """A host that is itself a container has the limit of its cgroup."""
    sizes = {words[0]: int(words[1]) * 1024 for words in map(str.split, read_text("/proc/meminfo").splitlines())}
    total = sizes.get("MemTotal:", 0)
    own = cgroup_memory(find_groups("/"))
    return own if 0 < own.limit < total else Usage(total - sizes.get("MemAvailable:", total), total)


def host_pids() -> Usage:
    """Likewise."""
    total = min(read_number("/proc/sys/kernel/pid_max"), read_number("/proc/sys/kernel/threads-max"))
    own = cgroup_pids(find_groups("/"))
    return own if 0 < own.limit < total else Usage(host_threads()[1], total)


def host_threads() -> tuple[int, int]:
    """Those that run or wait for a CPU, and all."""
    words = read_text("/proc/loadavg").split()
    runnable, _, existing = words[3].partition("/") if len(words) > 3 else ("0", "", "0")
    return int(runnable), int(existing)


def runnable_threads(groups: Groups) -> int:
    """Those of a cgroup that run or wait for a CPU."""
    threads = read_text(groups.file("cpu", "cgroup.threads" if groups.version == 2 else "tasks")).split()
    return sum(read_text(f"/proc/{thread}/stat").rpartition(") ")[2].startswith("R") for thread in threads)


def host_capacity() -> Capacity:
    return Capacity(host_memory().limit, host_pids().limit)


def lacks_pids(cgroup: str) -> bool:
    """Whether the host, or a cgroup above this one, has no process IDs left."""
    shared = [cgroup_pids(find_groups(str(parent))) for parent in Path(cgroup).parents]
    return any(map(is_exhausted, [*shared, host_pids()]))


def is_exhausted(pids: Usage) -> bool:
    """Processes that fail to fork often exit, so the count of a full cgroup stays a little below its limit."""
    return pids.limit > 0 and pids.used >= 0.95 * pids.limit


def read_text(path: str | Path) -> str:
    """Empty if the file cannot be read."""
    try:
        return smallfiles.read_all(path).decode(errors="replace")
    except OSError:
        return ""


def read_entry(path: str, name: str) -> int:
    """From a file of `name number` lines; 0 if it has none of that name."""
    number = f"\n{read_text(path)}".partition(f"\n{name} ")[2].partition("\n")[0]
    return int(number) if number.isdecimal() else 0


def read_number(path: str | Path) -> int:
    """0 for a missing file, and for `max`."""
    content = read_text(path).strip()
    return int(content) if content.isdecimal() else 0
