"""What a larger swarm costs, with a real daemon on each host: an idle worker, and a rolling update.

Each size runs on a new swarm with three managers and one global service that has a published port. Packets and CPU
time depend little on the machine's load. The times do, because all hosts share its cores.
"""

import os
import statistics
import time
from collections.abc import Sequence
from pathlib import Path

from benchmarks.results import keep, medians
from lab import cgroups, swarm
from lab.lab import Lab, running
from lab.paths import LabError
from lab.unixhttp import ask
from lab.wait import until

MANAGERS = 3
TIMEOUT_S = 900.0
SETTLE_S = 25.0
"""After the last task has started: each node has then heard from all others which nodes they watch."""
SERVER = "trap 'exit 0' TERM; echo >/index.html; httpd -f -p 80 & wait"
SILENT = "node does not respond to probes, its tasks get no traffic"
PACKETS, CPU = "an idle worker: packets sent a second", "an idle worker: CPU, % of a core"
REPLACED = "the swarm's CPU ms for each replaced task"
Figures = dict[str, float]


class Swarm:
    """One swarm of one size."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self._hosts = list(lab.state().hosts)
        self._workers = self._hosts[MANAGERS:]

    def start(self) -> None:
        swarm.form(self._lab, timeout_s=TIMEOUT_S)
        options = ("--name=web", "--mode=global", "--publish=8080:80", "--update-parallelism=10")
        self._lab.docker("m1", "service", "create", "--detach", *options, "busybox", "sh", "-c", SERVER)
        self._wait_running(other_than=set())

    def idle(self, seconds: float) -> Figures:
        """Medians of all workers."""
        time.sleep(SETTLE_S)
        began = time.monotonic()
        before = [(self._packets(host), self._cpu_s(host)) for host in self._workers]
        time.sleep(seconds)
        took = time.monotonic() - began
        packets = [self._packets(host) - count for host, (count, _) in zip(self._workers, before, strict=True)]
        cpu_s = [self._cpu_s(host) - used for host, (_, used) in zip(self._workers, before, strict=True)]
        return {PACKETS: statistics.median(packets) / took, CPU: 100 * statistics.median(cpu_s) / took}

    def update(self) -> Figures:
        """The CPU time includes what the hosts use when idle."""
        old = self._running()
        began, before = time.monotonic(), {host: self._cpu_s(host) for host in self._hosts}
        self._lab.docker("m1", "service", "update", "--detach", "--env-add=VERSION=2", "web")
        self._wait_running(other_than=old)
        used_ms = {host: 1000 * (self._cpu_s(host) - before[host]) / len(old) for host in self._hosts}
        return {
            REPLACED: sum(used_ms.values()),
            "of that, the managers": sum(used_ms[host] for host in self._hosts[:MANAGERS]),
            "of that, a worker": statistics.median(used_ms[host] for host in self._workers),
            "rolling update, 10 at a time, s": time.monotonic() - began,
        }

    def lose_host(self) -> Figures:
        victim, others = self._hosts[-1], self._hosts[:-1]
        line = f"{SILENT} addr={self._lab.host(victim).address}\n".encode()
        offsets = {host: self._lab.log(host).stat().st_size for host in others}

        def all_have_logged_it() -> bool:
            for host in list(offsets):
                with self._lab.log(host).open("rb") as log:
                    log.seek(offsets[host])
                    if line in log.read():
                        del offsets[host]
            return not offsets

        # The packets stop at once. A power loss would take the lab a moment.
        if self._lab.run(victim, "ip", "link", "set", "eth0", "down").returncode:
            raise LabError(f"failed to disconnect {victim}")
        began = time.monotonic()
        until(all_have_logged_it, timeout_s=120, what=f"all nodes to lose {victim}")
        return {"until all nodes have found a dead host, s": time.monotonic() - began}

    def _running(self) -> set[str]:
        response = ask(self._lab.socket("m1"), "GET", '/v1.44/tasks?filters={"desired-state":["running"]}')
        if response.status != 200:  # an overloaded machine causes elections
            return set()
        return {task["ID"] for task in response.value if task["Status"]["State"] == "running"}

    def _wait_running(self, *, other_than: set[str]) -> None:
        def done() -> bool:
            return len(self._running() - other_than) == len(self._hosts)

        until(done, timeout_s=TIMEOUT_S, what="a new task on each host", interval_s=0.5)

    def _cpu_s(self, host: str) -> float:
        return cgroups.processor_s(self._lab.name, host)

    def _packets(self, host: str) -> int:
        """Sent on the host's link."""
        init = self._lab.host(host).init
        assert init is not None
        for line in Path(f"/proc/{init.pid}/net/dev").read_text().splitlines():
            name, _, counters = line.partition(":")
            if name.strip() == "eth0":
                return int(counters.split()[9])
        raise LabError(f"{host} has no eth0")


def _turn(size: int, idle_s: float) -> Figures:
    name = f"hosts{os.getpid()}"
    with running(name, managers=MANAGERS, workers=size - MANAGERS, timeout_s=TIMEOUT_S) as lab:
        measured = Swarm(lab)
        measured.start()
        figures = measured.idle(idle_s)
        print(f"{size} hosts: {figures[PACKETS]:.1f} packets a second, {figures[CPU]:.2f} % of a core", flush=True)
        figures |= measured.update()
        time.sleep(SETTLE_S)
        return figures | measured.lose_host()


def run(*, sizes: Sequence[int], turns: int, idle_s: float) -> None:
    if min(sizes) <= MANAGERS:
        raise LabError(f"a swarm needs more than {MANAGERS} hosts, to have a worker")
    samples: dict[int, list[Figures]] = {size: [] for size in sorted(sizes)}
    for _ in range(turns):
        for size, found in samples.items():
            found.append(_turn(size, idle_s))
            print(f"{size} hosts: {found[-1]}", flush=True)
    columns = [medians(found) for found in samples.values()]
    print(f"{'hosts':44}" + "".join(f"{size:>9}" for size in samples) + "  largest / smallest")
    for row in columns[0]:
        cells = "".join(f"{column[row]:9.1f}" for column in columns)
        print(f"{row:44}{cells}{columns[-1][row] / columns[0][row]:20.2f}")
    print(keep("hosts", {"idle_s": idle_s, "sizes": {str(size): found for size, found in samples.items()}}))
