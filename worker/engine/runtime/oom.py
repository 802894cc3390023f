"""Detects whether the kernel's OOM killer killed a process of the container.

Standard library only.
"""

from __future__ import annotations

from base import smallfiles

ROOT = "/sys/fs/cgroup"


class Oom:
    """Reads the kernel's count of out-of-memory kills; must be made while the process lives."""

    def __init__(self, pid: int, root: str = ROOT) -> None:
        self._path = ""
        try:
            self._path = _counter_file(smallfiles.read(f"/proc/{pid}/cgroup"), root)
        except OSError:
            return  # the process has ended already: no cgroup, no count
        self._before = self._count()

    def happened(self) -> bool:
        """True if the kernel killed a process here since this object was made; must be asked before the cgroup goes."""
        return bool(self._path) and self._count() > self._before

    def _count(self) -> int:
        try:
            for line in smallfiles.read(self._path).split("\n"):
                name, _, value = line.partition(" ")
                if name == "oom_kill":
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
