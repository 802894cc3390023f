"""Resets what containers would inherit from the daemon's unit or shell. The zygote calls it once. Standard library
only.

A setting that the kernel does not let this process change stays as it is. The OOM score is set for each process, and
the umask for each monitor.
"""

import contextlib
import ctypes
import os
import resource
import signal

from base import cpus
from base.libc import libc

_UNLIMITED = resource.RLIM_INFINITY
_MIB = 1024 * 1024
_RLIMIT_LOCKS = 10
_IOPRIO_SET = {"x86_64": 251, "aarch64": 30, "riscv64": 30, "ppc64le": 273, "s390x": 282}
_IOPRIO_WHO_PROCESS = 1
_PR_SET_TIMERSLACK, _TIMER_SLACK_NS = 29, 50_000
_PER_LINUX = 0


def reset() -> None:
    """Call before the process installs its own signal handlers."""
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    for number in signal.valid_signals():
        if signal.getsignal(number) == signal.SIG_IGN and number != signal.SIGXFSZ:  # Python wants EFBIG instead
            signal.signal(number, signal.SIG_DFL)
    for limit, floor in _default_limits().items():
        _raise_limit(limit, floor)
    with contextlib.suppress(OSError):
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
    with contextlib.suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, 0, 0)
    # Only where it differs: the kernel remembers a requested mask, and would keep containers off CPUs added later.
    if (wanted := cpus.cpus_for_containers()) != os.sched_getaffinity(0):
        with contextlib.suppress(OSError):
            os.sched_setaffinity(0, wanted)
    if call := _IOPRIO_SET.get(os.uname().machine):
        libc.syscall(call, _IOPRIO_WHO_PROCESS, 0, 0)
    libc.prctl(_PR_SET_TIMERSLACK, ctypes.c_ulong(_TIMER_SLACK_NS), 0, 0, 0)
    libc.personality(_PER_LINUX)


def _default_limits() -> dict[int, int]:
    """The kernel's soft limits for process 1. Higher ones are kept: as with dockerd, `LimitMEMLOCK=infinity` in the
    unit is a common way to configure all containers."""
    unlimited = ("CPU", "FSIZE", "DATA", "AS", "RSS", "RTTIME")
    limits: dict[int, int] = {getattr(resource, f"RLIMIT_{name}"): _UNLIMITED for name in unlimited}
    limits |= {
        _RLIMIT_LOCKS: _UNLIMITED,
        resource.RLIMIT_STACK: 8 * _MIB,
        resource.RLIMIT_MEMLOCK: 8 * _MIB,
        resource.RLIMIT_NOFILE: 1024,
        resource.RLIMIT_MSGQUEUE: 819_200,
    }
    with contextlib.suppress(OSError), open("/proc/sys/kernel/threads-max", "rb") as threads:
        limits |= dict.fromkeys((resource.RLIMIT_NPROC, resource.RLIMIT_SIGPENDING), int(threads.read()) // 2)
    return limits


def _raise_limit(limit: int, floor: int) -> None:
    soft, hard = resource.getrlimit(limit)
    try:
        resource.setrlimit(limit, (_higher_limit(soft, floor), _higher_limit(hard, floor)))
    except OSError, ValueError:  # a higher hard limit needs CAP_SYS_RESOURCE
        resource.setrlimit(limit, (hard, hard))


def _higher_limit(one: int, other: int) -> int:
    return _UNLIMITED if _UNLIMITED in (one, other) else max(one, other)
