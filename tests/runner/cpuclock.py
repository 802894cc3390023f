"""The CPU time of a process and of everything that it starts.

`getrusage` counts only children that were waited for, and labs and containers leave the process's cgroup. A
performance counter is inherited by every new thread and process, wherever it goes (perf_event_open(2)).
"""

import ctypes
import os
import platform
import struct

_PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
_PERF_TYPE_SOFTWARE = 1
_PERF_COUNT_SW_TASK_CLOCK = 1
_PERF_FLAG_FD_CLOEXEC = 8
_INHERIT = 1 << 1
_ATTRIBUTES = struct.Struct("=IIQ24xQ16x")
"""The first version of `struct perf_event_attr`: type, size, config and flags."""


class CpuClock:
    """Stays at 0 where the kernel has no such counters, or allows them only to root."""

    def __init__(self, pid: int = 0) -> None:
        """For this process by default."""
        self._descriptor = -1
        if number := _PERF_EVENT_OPEN.get(platform.machine()):
            attributes = _ATTRIBUTES.pack(_PERF_TYPE_SOFTWARE, _ATTRIBUTES.size, _PERF_COUNT_SW_TASK_CLOCK, _INHERIT)
            any_cpu, no_group = -1, -1
            syscall = ctypes.CDLL(None).syscall
            self._descriptor = syscall(number, attributes, pid, any_cpu, no_group, _PERF_FLAG_FD_CLOEXEC)

    @property
    def is_counting(self) -> bool:
        return self._descriptor >= 0

    def seconds(self) -> float:
        if not self.is_counting:
            return 0.0
        (nanoseconds,) = struct.unpack("=Q", os.read(self._descriptor, 8))
        return float(nanoseconds) / 1e9

    def close(self) -> None:
        if self.is_counting:
            os.close(self._descriptor)
            self._descriptor = -1
