"""Reads the facts for `shortages.py`. Single containers are measured only when the host is short of something, so that
an idle node does little work."""

import time
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from api.types.usage import HostFinding
from base import cpus
from base.clock import NS
from daemon.features.hostchecks import shortages
from worker.engine.containers.lifecycle.supervisor import HostKill
from worker.engine.containers.model import ContainerRecord
from worker.engine.reserve import usage
from worker.engine.reserve.reserve import HostReserve
from worker.engine.runtime.cgroups import Groups, find_groups

KILL_MEMORY_S: Final = 120.0
"""For how long a kill is reported. The shortage itself ends with the kill, and an alert needs time to be sent."""

Running = Sequence[tuple[ContainerRecord, Groups]]


class Meter:
    def __init__(self, reserve: HostReserve, cgroup_of: Callable[[int], str]) -> None:
        """`cgroup_of`: by the main process of a container; empty if it has ended."""
        self._reserve = reserve
        self._cgroup_of = cgroup_of
        self._cpu_ns: dict[str, int] = {}
        """By container, at the last reading, if the CPUs were contended then."""
        self._cpu_read_at = 0.0

    def collect_findings(self, records: Sequence[ContainerRecord], kills: Sequence[HostKill]) -> list[HostFinding]:
        """Blocks."""
        cgroups = [(record, self._cgroup_of(record.pid)) for record in records]
        running = [(record, find_groups(cgroup)) for record, cgroup in cgroups if cgroup]
        return [*self._check_memory(running, kills), *self._check_pids(running), *self._check_cpu(running)]

    def _read_shared_usage(self, read: Callable[[Groups], usage.Usage]) -> list[usage.Usage]:
        return [read(find_groups(self._reserve.cgroup))] if self._reserve.cgroup else []

    def _check_memory(self, running: Running, kills: Sequence[HostKill]) -> Iterator[HostFinding]:
        recent = [kill for kill in kills if time.monotonic() - kill.at < KILL_MEMORY_S]
        full = shortages.find_fullest(
            [usage.host_memory(), *self._read_shared_usage(usage.cgroup_memory)], shortages.MEMORY
        )
        if recent or full is not None:
            users = shortages.sum_by_user((record, usage.cgroup_memory(groups).used) for record, groups in running)
            victims = [(shortages.user_of(kill.record), kill.peak_bytes) for kill in recent]
            yield from shortages.check_memory(full, users, victims)

    def _check_pids(self, running: Running) -> Iterator[HostFinding]:
        host, task_limit = usage.host_pids(), self._reserve.task_pids_limit
        full = shortages.find_fullest([host, *self._read_shared_usage(usage.cgroup_pids)], shortages.PIDS)
        if full is None and not 0 < shortages.PIDS * task_limit <= host.used:
            return
        counts = [(record, usage.cgroup_pids(groups)) for record, groups in running]
        at_limit = {
            shortages.user_of(record)
            for record, count in counts
            if record.host_config.pids_limit == task_limit
            and shortages.find_fullest([count], shortages.PIDS) is not None
        }
        users = shortages.sum_by_user((record, count.used) for record, count in counts)
        yield from shortages.check_pids(full, users, sorted(at_limit))

    def _check_cpu(self, running: Running) -> Iterator[HostFinding]:
        before, self._cpu_ns = self._cpu_ns, {}
        count = len(cpus.cpus_for_containers())
        if not shortages.is_contended(usage.host_threads()[0], count):
            return
        now = time.monotonic()
        elapsed_ns, self._cpu_read_at = (now - self._cpu_read_at) * NS, now
        shares = []
        for record, groups in running:
            if cpu_ns := usage.cgroup_cpu_ns(groups):
                self._cpu_ns[record.id] = cpu_ns
                shares.append((record, (cpu_ns - before.get(record.id, cpu_ns)) / elapsed_ns))
        competing = [groups for record, groups in running if shortages.competes_for_cpus(record)]
        runnable = sum(map(usage.runnable_threads, competing))
        yield from shortages.check_cpu(count, runnable, shortages.sum_by_user(shares))
