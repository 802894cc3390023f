"""Giving up capabilities: what root may do beyond the rights of files and processes that are root's.

Standard library only, for small processes.
"""

import contextlib
import ctypes
import os
import resource
import signal
import struct
from collections.abc import Iterable
from enum import IntEnum

from base.libc import check, libc

_VERSION = 0x20080522
"""The kernel's structures with 64 bits."""
_SET_DEATH_SIGNAL, _SET_NO_NEW_PRIVILEGES, _DROP_FROM_BOUNDING = 1, 38, 24
_LAST = 63


class Capability(IntEnum):
    """The kernel's numbers. The engine, its programs or ordinary containers use each of these."""

    CHOWN = 0
    DAC_OVERRIDE = 1
    FOWNER = 3
    FSETID = 4
    KILL = 5
    SETGID = 6
    SETUID = 7
    SETPCAP = 8
    NET_BIND_SERVICE = 10
    NET_ADMIN = 12
    NET_RAW = 13
    SYS_CHROOT = 18
    SYS_PTRACE = 19
    SYS_ADMIN = 21
    SYS_RESOURCE = 24
    MKNOD = 27
    AUDIT_WRITE = 29
    SETFCAP = 31
    MAC_ADMIN = 33


def keep_only_capabilities(wanted: Iterable[Capability], *, for_good: bool) -> None:
    """Give up all other capabilities. Call before the process has a second thread.

    Args:
        for_good: also for programs that this process starts. Otherwise root's programs have all capabilities again.

    Raises OSError.
    """
    if for_good:
        _limit_bounding_set(wanted)
    _reduce_capabilities(wanted)


def become(user: int) -> None:
    """Go on as `user` and the group of this number, without any capability, also for programs that this process starts.
    Call before the process has a second thread.

    Raises OSError.
    """
    _limit_bounding_set(())
    os.setgroups([])
    os.setresgid(user, user, user)
    os.setresuid(user, user, user)
    _reduce_capabilities(())


def drop_privileges(user: int, root: str, *, network: bool, outlives: bool = False) -> None:
    """Go on as `user` and the group of this number, without any capability, with `root` as the only directory, and
    without new processes or threads. Call before the process has a second thread.

    Args:
        network: new sockets reach what the host reaches. Otherwise they reach nothing; open sockets go on.
        outlives: otherwise the process dies with its parent.

    Raises OSError.
    """
    parent = os.getppid()
    os.unshare(os.CLONE_NEWIPC if network else os.CLONE_NEWIPC | os.CLONE_NEWNET)
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "w", encoding="ascii") as file:
        file.write("0")  # the parent may be spared when memory is short, this process is not
    os.chroot(root)
    os.chdir("/")
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    resource.setrlimit(resource.RLIMIT_NPROC, (0, 0))
    become(user)
    if outlives:
        return
    # Last, because a change of the user clears the signal.
    check(libc.prctl(_SET_DEATH_SIGNAL, signal.SIGKILL, 0, 0, 0), "prctl")
    if os.getppid() != parent:
        raise ProcessLookupError("the parent process has exited")


def _limit_bounding_set(wanted: Iterable[Capability]) -> None:
    """For this process and all that it starts."""
    for number in set(range(_LAST + 1)) - set(wanted):
        libc.prctl(_DROP_FROM_BOUNDING, number, 0, 0, 0)  # fails for numbers that this kernel does not have
    check(libc.prctl(_SET_NO_NEW_PRIVILEGES, 1, 0, 0, 0), "prctl")


def _reduce_capabilities(wanted: Iterable[Capability]) -> None:
    head = struct.pack("Ii", _VERSION, 0)
    now = ctypes.create_string_buffer(24)
    check(libc.capget(head, now), "capget")
    low, _, _, high, _, _ = struct.unpack("6I", now.raw)
    mask = (low | high << 32) & sum(1 << number for number in set(wanted))
    low, high = mask & 0xFFFFFFFF, mask >> 32
    check(libc.capset(head, struct.pack("6I", low, low, 0, high, high, 0)), "capset")
