"""Tells a process that waits for a CPU or a disk from one that hangs.

Killing a starved process drops its connections, and its successor starts even more slowly.
"""

import os
import time
from pathlib import Path
from typing import Final

PATIENCE_S: Final = 120.0
"""After this, even a starved process counts as hung."""
_BUSY_SHARE: Final = 0.5
"""A process that gets this much of a CPU, and still does not respond, is in an endless loop."""


class Silence:
    """The time for which a process has not responded."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._began = time.monotonic()
        self._cpu_s = _cpu_s(pid)

    def is_starvation(self) -> bool:
        elapsed_s = time.monotonic() - self._began
        if elapsed_s > PATIENCE_S:
            return False
        states = [_read_stat(path)[:1] for path in Path(f"/proc/{self._pid}/task").glob("*/stat")]
        if ["D"] in states:
            return True
        return ["R"] in states and _cpu_s(self._pid) - self._cpu_s < _BUSY_SHARE * elapsed_s


def _cpu_s(pid: int) -> float:
    user_and_system = _read_stat(Path(f"/proc/{pid}/stat"))[11:13]
    return sum(map(int, user_and_system)) / os.sysconf("SC_CLK_TCK")


def _read_stat(path: Path) -> list[str]:
    """The fields from the state on; none if the process has ended."""
    try:
        return path.read_text(errors="replace").rpartition(")")[2].split()
    except OSError:
        return []
