"""The process's one handle of the C library, and the system calls that some builds of Python lack.

Python has a function such as `os.pidfd_open` only if the C library and kernel headers on its build machine had it.
conda-forge's and uv's builds target old systems, so they lack functions that the running kernel has.

Standard library only, and no other module of the project: the zygote, monitors and other helper processes import it.
Do not set `argtypes` or `restype` on the shared handle; pass `ctypes` values instead.
"""

import ctypes
import os

libc = ctypes.CDLL(None, use_errno=True)

MFD_CLOEXEC, MFD_ALLOW_SEALING = 1, 2
_M_ARENA_MAX = -8
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN, _PIDFD_GETFD = 424, 434, 438  # numbers from 424 on are the same on every architecture


def last_error(what: str = "", path: str | os.PathLike[str] | None = None) -> OSError:
    """The error of the last call in this thread. Its text starts with `what` and `path`."""
    number = ctypes.get_errno()
    if path is not None:
        return OSError(number, f"{what} {path}: {os.strerror(number)}", os.fspath(path))
    return OSError(number, f"{what}: {os.strerror(number)}" if what else os.strerror(number))


def check(result: int, what: str = "") -> int:
    """Return the result of a call, or raise OSError if it is negative."""
    if result < 0:
        raise last_error(what)
    return result


def syscall(what: str, number: int, *arguments: object) -> int:
    """Make a system call by its number. Raises OSError."""
    return check(libc.syscall(ctypes.c_long(number), *arguments), what)


def limit_arenas(count: int) -> None:
    """Make the threads share `count` heaps of malloc. Call before the first thread starts.

    glibc gives each thread a heap, up to eight for each core, and what is free in one is of no use to the others.
    """
    if hasattr(libc, "mallopt"):  # musl has neither the function nor such heaps
        libc.mallopt(_M_ARENA_MAX, count)


def trim_heaps() -> None:
    """Return free pages to the kernel. By itself glibc returns only those at the end of a heap."""
    if hasattr(libc, "malloc_trim"):
        libc.malloc_trim(ctypes.c_size_t(0))


def memfd_create(name: str, flags: int = MFD_CLOEXEC) -> int:
    """memfd_create(2). Raises OSError."""
    return check(libc.memfd_create(os.fsencode(name), ctypes.c_uint(flags)), "memfd_create")


def pidfd_open(pid: int) -> int:
    """pidfd_open(2). Raises OSError: ProcessLookupError if there is no such process."""
    return syscall("pidfd_open", _PIDFD_OPEN, pid, 0)


def pidfd_getfd(pidfd: int, fd: int) -> int:
    """pidfd_getfd(2): a copy of another process's descriptor. Raises OSError."""
    return syscall("pidfd_getfd", _PIDFD_GETFD, pidfd, fd, 0)


def pidfd_send_signal(pidfd: int, signal: int) -> None:
    """pidfd_send_signal(2). Raises OSError: ProcessLookupError if the process has been reaped."""
    syscall("pidfd_send_signal", _PIDFD_SEND_SIGNAL, pidfd, int(signal), None, 0)
