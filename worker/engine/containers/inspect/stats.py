"""GET /containers/{id}/stats: the resource usage of a container, read from its cgroup (v1 or v2) and network namespace.

The document's field names come from cgroup v1; on v2 the existing counters are given under these names.
`api.wire.stats` has the differences of API 1.24.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from api.types.usage import CounterSample
from base.clock import rfc3339nano
from worker.engine.containers.deps import Deps
from worker.engine.containers.store import Container
from worker.engine.reserve import usage
from worker.engine.runtime.cgroups import Groups, find_groups

PERIOD_S = 1.0
_COUNTERS = ("rx_bytes", "rx_packets", "rx_errors", "rx_dropped", "tx_bytes", "tx_packets", "tx_errors", "tx_dropped")
_DEV_COLUMNS = (0, 1, 2, 3, 8, 9, 10, 11)
_UNLIMITED = 1 << 62
_BLKIO = (
    "io_service_bytes_recursive",
    "io_serviced_recursive",
    "io_queue_recursive",
    "io_service_time_recursive",
    "io_wait_time_recursive",
    "io_merged_recursive",
    "io_time_recursive",
    "sectors_recursive",
)


class Stats:
    def __init__(self, deps: Deps) -> None:
        self._deps = deps

    async def read(self, ref: str, *, stream: bool, one_shot: bool = False) -> AsyncIterator[dict[str, Any]]:
        """A single document, or a document each second until the removal of the container. A stopped container has
        empty numbers."""
        container = self._deps.store.get(ref)
        return self._stream_documents(container, stream=stream, one_shot=one_shot)

    async def _stream_documents(
        self, container: Container, *, stream: bool, one_shot: bool
    ) -> AsyncIterator[dict[str, Any]]:
        document = await self._read_sample(container)
        if not stream:
            if container.running and not one_shot:
                # A single answer carries a rate, too: the first reading becomes its precpu_stats.
                await asyncio.sleep(PERIOD_S)
                document = await self._read_sample(container, document)
            yield document
            return
        while True:
            yield document
            try:
                async with asyncio.timeout(PERIOD_S):
                    await container.removed.wait()
                return
            except TimeoutError:
                document = await self._read_sample(container, document)

    async def _read_sample(self, container: Container, before: dict[str, Any] | None = None) -> dict[str, Any]:
        pid = container.record.pid if container.running else 0
        document = {
            "read": rfc3339nano(self._deps.clock.now_ns()),
            "preread": before["read"] if before else rfc3339nano(0),
            "precpu_stats": before["cpu_stats"] if before else _empty_cpu_stats(),
            # Windows' fields, present on Linux too.
            "num_procs": 0,
            "storage_stats": {},
            "id": container.id,
            "name": f"/{container.record.name}",
        }
        cgroup = self._deps.runtime.cgroup(pid)
        numbers = await self._deps.disk.run(read_numbers, pid, cgroup) if cgroup else empty_numbers()
        if container.record.host_config.network_mode == "host":
            numbers.pop("networks", None)  # that is the whole host's traffic
        return document | numbers

    def counters(self, pid: int) -> CounterSample | None:
        """See `read_counters`; `pid` is the container's main process."""
        cgroup = self._deps.runtime.cgroup(pid)
        return read_counters(find_groups(cgroup)) if cgroup else None


def empty_numbers() -> dict[str, Any]:
    """The numbers of a stopped container."""
    return {
        "cpu_stats": _empty_cpu_stats(),
        "memory_stats": {},
        "pids_stats": {},
        "blkio_stats": dict.fromkeys(_BLKIO),
    }


def _empty_cpu_stats() -> dict[str, Any]:
    return {
        "cpu_usage": {"total_usage": 0, "usage_in_kernelmode": 0, "usage_in_usermode": 0},
        "throttling_data": {"periods": 0, "throttled_periods": 0, "throttled_time": 0},
    }


def read_numbers(pid: int, cgroup: str) -> dict[str, Any]:
    """All numbers of the container with main process `pid`; blocking. Empty for an ended process."""
    groups = find_groups(cgroup)
    try:
        device_lines = Path(f"/proc/{pid}/net/dev").read_text()
    except FileNotFoundError, ProcessLookupError:
        return empty_numbers()
    return {
        "cpu_stats": _read_cpu(groups),
        "memory_stats": _read_memory(groups),
        "pids_stats": _read_pids(groups),
        "blkio_stats": _read_blkio(groups),
    } | ({"networks": networks} if (networks := parse_net_dev(device_lines)) else {})


def read_counters(groups: Groups) -> CounterSample | None:
    """CPU time and memory of a container, in a few reads; blocking. None if the container has ended."""
    if groups.version == 1:
        held_file, unneeded_key = "memory.usage_in_bytes", "total_inactive_file"
    else:
        held_file, unneeded_key = "memory.current", "inactive_file"
    unneeded = usage.read_entry(groups.file("memory", "memory.stat"), unneeded_key)
    cpu_ns, held = usage.cgroup_cpu_ns(groups), usage.read_number(groups.file("memory", held_file))
    ended = not any(os.path.isdir(groups.file(controller, "")) for controller in ("memory", "cpuacct"))
    return None if ended else CounterSample(cpu_ns, max(0, held - unneeded))


def parse_net_dev(text: str) -> dict[str, dict[str, int]]:
    """/proc/<pid>/net/dev by interface, loopback left out."""
    by_interface: dict[str, dict[str, int]] = {}
    for line in text.splitlines()[2:]:
        name, _, rest = line.partition(":")
        numbers = rest.split()
        if name.strip() != "lo":
            values = (int(numbers[column]) for column in _DEV_COLUMNS)
            by_interface[name.strip()] = dict(zip(_COUNTERS, values, strict=True))
    return by_interface


def _read_cpu(groups: Groups) -> dict[str, Any]:
    if groups.version == 1:
        directory = groups.directory("cpuacct")
        total = usage.read_number(directory / "cpuacct.usage")
        ticks = 1_000_000_000 // os.sysconf("SC_CLK_TCK")
        split = _read_pairs(directory / "cpuacct.stat")
        user, kernel = split.get("user", 0) * ticks, split.get("system", 0) * ticks
        percpu = [int(word) for word in usage.read_text(directory / "cpuacct.usage_percpu").split()]
        throttling = _read_pairs(groups.directory("cpu") / "cpu.stat")
        throttled_ns = throttling.get("throttled_time", 0)
    else:
        throttling = _read_pairs(groups.directory("cpu") / "cpu.stat")
        total = throttling.get("usage_usec", 0) * 1000
        user, kernel = throttling.get("user_usec", 0) * 1000, throttling.get("system_usec", 0) * 1000
        percpu = []
        throttled_ns = throttling.get("throttled_usec", 0) * 1000
    return {
        "cpu_usage": {
            "total_usage": total,
            "usage_in_kernelmode": kernel,
            "usage_in_usermode": user,
            **({"percpu_usage": percpu} if percpu else {}),
        },
        "system_cpu_usage": system_cpu_ns(usage.read_text(Path("/proc/stat"))),
        "online_cpus": os.cpu_count() or 1,
        "throttling_data": {
            "periods": throttling.get("nr_periods", 0),
            "throttled_periods": throttling.get("nr_throttled", 0),
            "throttled_time": throttled_ns,
        },
    }


def system_cpu_ns(stat: str) -> int:
    """All CPU time of the machine since boot (user, nice, system, idle, iowait, irq, softirq), in nanoseconds."""
    words = stat.splitlines()[0].split()
    return sum(int(word) for word in words[1:8]) * (1_000_000_000 // os.sysconf("SC_CLK_TCK"))


def _read_memory(groups: Groups) -> dict[str, Any]:
    directory = groups.directory("memory")
    details = _read_pairs(directory / "memory.stat")
    if groups.version == 1:
        used, largest = (
            usage.read_number(directory / "memory.usage_in_bytes"),
            usage.read_number(directory / "memory.max_usage_in_bytes"),
        )
        failures = usage.read_number(directory / "memory.failcnt")
        limit = usage.read_number(directory / "memory.limit_in_bytes")
    else:
        used, largest = usage.read_number(directory / "memory.current"), usage.read_number(directory / "memory.peak")
        failures = _read_pairs(directory / "memory.events").get("max", 0)
        limit = usage.read_number(directory / "memory.max") or _UNLIMITED
    if limit >= _UNLIMITED:
        limit = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    stats = {"usage": used, "max_usage": largest, "limit": limit, "stats": details}
    return stats | ({"failcnt": failures} if failures else {})


def _read_blkio(groups: Groups) -> dict[str, Any]:
    if groups.version == 1:
        directory = groups.directory("blkio")
        bytes_, count = (
            parse_blkio(usage.read_text(directory / f"blkio.throttle.{name}_recursive"))
            for name in ("io_service_bytes", "io_serviced")
        )
    else:
        bytes_, count = parse_io_stat(usage.read_text(groups.directory("") / "io.stat"))
    # The other lists belong to schedulers of older kernels.
    return dict.fromkeys(_BLKIO, ()) | {"io_service_bytes_recursive": bytes_, "io_serviced_recursive": count}


def parse_blkio(text: str) -> list[dict[str, Any]]:
    """Lines of `MAJOR:MINOR OPERATION NUMBER`."""
    entries = []
    for line in text.splitlines():
        words = line.replace(":", " ").split()
        if len(words) == 4:
            entries.append({"major": int(words[0]), "minor": int(words[1]), "op": words[2], "value": int(words[3])})
    return entries


def parse_io_stat(text: str) -> tuple[list[dict[str, Any]], list[dict[str, Any]]]:
    """(bytes, operations) of lines of `MAJOR:MINOR rbytes=N wbytes=N rios=N wios=N ...`."""
    sums: tuple[list[dict[str, Any]], list[dict[str, Any]]] = ([], [])
    for line in text.splitlines():
        device, *words = line.split()
        values = dict(word.split("=", 1) for word in words if "=" in word)
        major, minor = (int(part) for part in device.split(":"))
        for rows, names in zip(sums, (("rbytes", "wbytes"), ("rios", "wios")), strict=True):
            for operation, name in zip(("read", "write"), names, strict=True):
                rows.append({"major": major, "minor": minor, "op": operation, "value": int(values.get(name, 0))})
    return sums


def _read_pids(groups: Groups) -> dict[str, int]:
    directory = groups.directory("pids")
    stats = {"current": usage.read_number(directory / "pids.current")}
    limit = usage.read_number(directory / "pids.max")
    return stats | ({"limit": limit} if limit else {})


def _read_pairs(path: Path) -> dict[str, int]:
    """A file of `name number` lines."""
    rows = (line.split() for line in usage.read_text(path).splitlines())
    return {row[0]: int(row[1]) for row in rows if len(row) == 2 and row[1].isdecimal()}
