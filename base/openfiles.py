"""The daemon's limit of open files. Each container takes two of them."""

import os
import resource
from pathlib import Path

_inherited = 0


def raise_limit() -> None:
    """Let this process open as many files as it may allow itself."""
    global _inherited
    _inherited, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def inherited_limit() -> int:
    """The limit with which this process was started: containers get this one."""
    return _inherited or resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def read_usage(pid: int) -> tuple[int, int]:
    """The open files of a process, and its limit; zeros for a process that is gone."""
    try:
        return len(os.listdir(f"/proc/{pid}/fd")), _parse_soft_limit(Path(f"/proc/{pid}/limits").read_text())
    except OSError:
        return 0, 0


def _parse_soft_limit(limits: str) -> int:
    """The soft limit, from the kernel's table."""
    line = next(line for line in limits.splitlines() if line.startswith("Max open files"))
    return int(line.split()[3])
