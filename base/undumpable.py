"""No core dumps of processes with other people's secrets."""

from base.libc import libc

PR_SET_DUMPABLE = 4


def leave_no_core() -> None:
    """From now on. Programs started by this process are not affected."""
    libc.prctl(PR_SET_DUMPABLE, 0, 0, 0, 0)
