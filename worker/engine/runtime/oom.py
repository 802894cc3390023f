"""Detects whether the kernel's OOM killer killed a process of the container.

Standard library only.
"""

import os
import select
import time
from collections.abc import Callable

from base import smallfiles
from worker.engine.runtime.reactor import IN, Reactor

ROOT = "/sys/fs/cgroup"
KILL_SECONDS = 2.0
"""Cgroup v1 notifies before it kills, so the count is polled for this time."""


class Oom:
    """Reads the kernel's count of out-of-memory kills; must be made while the process lives."""

    def __init__(self, pid: int, root: str = ROOT) -> None:
        self._path = ""
        self._before = self._seen = 0
        self._poll_until = 0.0
        self._killed: Callable[[], None] = lambda: None
        try:
            self._path = _counter_file(smallfiles.read(f"/proc/{pid}/cgroup"), root)
        except OSError:
            return  # the process has ended already: no cgroup, no count
        self._before = self._seen = self._read_kill_count()

    def has_happened(self) -> bool:
        """True if the kernel killed a process here since this object was made; must be asked before the cgroup goes."""
        return max(self._seen, self._read_kill_count()) > self._before

    def watch(self, reactor: Reactor, killed: Callable[[], None]) -> None:
        """Call `killed` whenever the count grows. Does nothing without a memory controller."""
        self._killed = killed
        try:
            counter = os.open(self._path, os.O_RDONLY | os.O_CLOEXEC)
        except OSError:
            return
        if self._path.endswith("memory.events"):
            self._watch_v2(reactor, counter)
        else:
            self._watch_v1(reactor, counter)

    def _watch_v2(self, reactor: Reactor, counter: int) -> None:
        def on_changed(_: int) -> None:
            try:
                os.pread(counter, 4096, 0)  # acknowledges the notification
            except OSError:  # the cgroup is gone
                reactor.drop(counter)
            self.check()

        reactor.add(counter, select.EPOLLPRI, on_changed)

    def _watch_v1(self, reactor: Reactor, counter: int) -> None:
        def on_notified(_: int) -> None:
            os.read(event, 8)
            self._poll_until = time.monotonic() + KILL_SECONDS

        try:
            event = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
            smallfiles.write(f"{os.path.dirname(self._path)}/cgroup.event_control", f"{event} {counter}")
        except OSError:
            return  # real-time kernels have no such notifications: the kill is reported at the container's end
        finally:
            os.close(counter)
        reactor.add(event, IN, on_notified)

    def poll(self) -> bool:
        """Look at the count if a kill is expected. Returns whether to call again soon."""
        if not self._poll_until:
            return False
        if time.monotonic() > self._poll_until:
            self._poll_until = 0.0
        self.check()
        return True

    def check(self) -> None:
        """Report the kills since the last check."""
        if (count := self._read_kill_count()) > self._seen:
            self._seen = count
            self._killed()

    def details(self) -> dict[str, int]:
        """The fields of `interfaces.OomKill`."""
        if self._path.endswith("memory.events"):
            # `oom` counts only how often this cgroup's own limit was the cause.
            return {"by_host": not self._read_kill_count("oom"), "peak_bytes": self._read_number("memory.peak")}
        peak, limit = self._read_number("memory.max_usage_in_bytes"), self._read_number("memory.limit_in_bytes")
        return {"by_host": peak < 0.98 * limit, "peak_bytes": peak}

    def _read_number(self, name: str) -> int:
        try:
            return int(smallfiles.read(f"{os.path.dirname(self._path)}/{name}"))
        except OSError, ValueError:
            return 0

    def _read_kill_count(self, counter: str = "oom_kill") -> int:
        try:
            for line in smallfiles.read(self._path).split("\n"):
                name, _, value = line.partition(" ")
                if name == counter:
                    return int(value)
        except OSError:
            pass
        return 0


def _counter_file(membership: str, root: str) -> str:
    """The file with an `oom_kill` line, from the text of /proc/<pid>/cgroup: v1 memory controller, else v2."""
    unified = ""
    for line in membership.splitlines():
        _, controllers, path = line.split(":", 2)
        if "memory" in controllers.split(","):
            return f"{root}/memory{path}/memory.oom_control"
        if not controllers:
            unified = f"{root}{path}/memory.events"
    return unified
