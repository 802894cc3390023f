"""The resource usage of the host, from the kernel's counters."""

import os
from collections.abc import Callable
from pathlib import Path

from api.types.usage import BACKGROUND_PROBLEMS_MAX, BackgroundProblem, HostFinding, NetworkUsage, NodeUsage, ProxyUsage
from base import taskhealth

STAT, MEMINFO = Path("/proc/stat"), Path("/proc/meminfo")
BETWEEN_TICKS = 50
"""Ticks of all CPUs together. Fewer ticks are chance: heartbeats soon after another heartbeat repeat the last
response."""
IDLE = (3, 4)
"""Columns of a CPU's line for time without work: at rest, and waiting for a disk."""
COUNTED = 8
"""Later columns are parts of the first columns."""


class HostStats:
    """Each call returns the usage since the call before."""

    def __init__(
        self,
        directory: Path,
        http_proxy: Callable[[], ProxyUsage | None] = lambda: None,
        unreachable: Callable[[], list[str]] = list,
        network: Callable[[], NetworkUsage] = NetworkUsage,
        findings: Callable[[], list[HostFinding]] = list,
    ) -> None:
        """`directory`: on the measured disk."""
        self._directory = directory
        self._http_proxy = http_proxy
        self._unreachable = unreachable
        self._network = network
        self._findings = findings
        self._ticks = parse_cpu_ticks(STAT.read_text())
        self._last: NodeUsage | None = None

    def __call__(self) -> NodeUsage | None:
        """None until there are two readings to compare."""
        now = parse_cpu_ticks(STAT.read_text())
        if now[1] - self._ticks[1] < BETWEEN_TICKS:
            return self._last
        used, size = read_disk_usage(self._directory)
        memory = memory_used(MEMINFO.read_text())
        self._last = NodeUsage(
            cpu=busy_permille(self._ticks, now),
            memory_bytes=memory,
            disk_bytes=used,
            disk_size=size,
            http_proxy=self._http_proxy(),
            unreachable=self._unreachable(),
            network=self._network(),
            findings=self._findings(),
            background=[
                BackgroundProblem(message=problem.message)
                for problem in taskhealth.list_problems()
                if not problem.object_id
            ][:BACKGROUND_PROBLEMS_MAX],
        )
        self._ticks = now
        return self._last


def read_disk_usage(directory: Path) -> tuple[int, int]:
    """Bytes (in use, in all) of the directory's file system, without root's reserve, as `df` counts; 0 if unknown."""
    try:
        stats = os.statvfs(directory)
    except OSError:
        return 0, 0
    used = stats.f_blocks - stats.f_bfree
    return used * stats.f_frsize, (used + stats.f_bavail) * stats.f_frsize


def parse_cpu_ticks(stat: str) -> tuple[int, int]:
    """(ticks with work, all ticks) since the host's start, of all CPUs together."""
    counted = [int(field) for field in stat.partition("\n")[0].split()[1 : COUNTED + 1]]
    return sum(counted) - sum(counted[at] for at in IDLE), sum(counted)


def busy_permille(before: tuple[int, int], now: tuple[int, int]) -> int:
    """Thousandths. The kernel's count of time at rest may go back a little."""
    return min(1000, max(0, 1000 * (now[0] - before[0]) // max(1, now[1] - before[1])))


def memory_used(meminfo: str) -> int:
    """Bytes. Caches do not count."""
    sizes = {name: int(rest.split()[0]) for name, _, rest in (line.partition(":") for line in meminfo.splitlines())}
    return max(0, sizes.get("MemTotal", 0) - sizes.get("MemAvailable", 0)) * 1024
