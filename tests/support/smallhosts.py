"""Lab hosts with little memory and few process IDs, and programs that exhaust them."""

from __future__ import annotations

from lab import cgroups
from lab.paths import CGROUP

MEMORY_BYTES = 1 << 30
PIDS = 1500
FORK_BOMB = "while :; do (while :; do sleep 1d & done) 2>/dev/null; done & exec sleep 1d"
"""A shell exits when it cannot fork, so the outer loop ends only when no process ID is left."""


def hold_memory(megabytes, processes=1):
    """A script whose processes each fill a buffer of this size, and keep it."""
    return f"for _ in $(seq {processes}); do dd if=/dev/zero bs={megabytes}M count=1 | sleep 1d & done; wait"


def shrink(lab, host):
    """The daemon starts again, because it reads the host's size once."""
    lab.stop(host)
    for hierarchy in cgroups.hierarchies():
        directory = hierarchy.mount / CGROUP / lab.name / host
        limits = {"memory.max": MEMORY_BYTES, "memory.limit_in_bytes": MEMORY_BYTES, "pids.max": PIDS}
        for name, value in limits.items():
            if (directory / name).exists():
                (directory / name).write_text(str(value))
    lab.start(host)
