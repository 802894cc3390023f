"""Starts writing a growing file to the disk early: a later sync finds most of the work done."""

import ctypes

from base.libc import libc

_WRITE = 2
LONG = 64 * 1024
"""Shorter files are not worth a call each."""


def begin_writeback(fd: int) -> None:
    """sync_file_range(2) without waiting. On systems without this call the sync does all the work: nothing is
    raised."""
    libc.sync_file_range(ctypes.c_int(fd), ctypes.c_int64(0), ctypes.c_int64(0), ctypes.c_uint(_WRITE))
