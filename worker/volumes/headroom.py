"""Keeps a default backup from raising the alert of a disk. Nobody has asked for it, so it leaves more space than a copy
that a user has ordered."""

import asyncio
import os
import socket
from collections.abc import Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from api.errors import Unavailable
from api.types.usage import FEW_INODES, TIGHT_BYTES, TIGHT_SHARE
from base.supervise import run_alongside
from base.text import human_size
from worker.engine.files import pathcalls

MARGIN: Final = 1.2
"""Times the alert's threshold. A copy goes on writing between two looks, and until its programs have ended."""
POLL_S: Final = 0.1


def spare_bytes(disk: os.statvfs_result) -> float:
    """What may still be written; negative if nothing may. Pure."""
    if disk.f_files and disk.f_favail < MARGIN * min(TIGHT_SHARE * disk.f_files, FEW_INODES):
        return -1
    if not disk.f_blocks:  # some file systems don't know their size
        return float("inf")
    size = (disk.f_blocks - disk.f_bfree + disk.f_bavail) * disk.f_frsize  # as the alert, without root's reserve
    return disk.f_bavail * disk.f_frsize - MARGIN * min(TIGHT_SHARE * size, TIGHT_BYTES)


async def measure(directory: Path) -> float:
    return spare_bytes(await pathcalls.run(str(directory), partial(os.statvfs, directory)))


async def require(directory: Path, what: str, needed: int = 0) -> None:
    """Raises Unavailable. `what`: the user of the space, in words."""
    if (spare := await measure(directory)) >= max(needed, 0):
        return
    reason = "would leave its disk nearly full"
    if needed > 0:
        reason = f"needs {human_size(needed)}, and its disk is nearly full after {human_size(int(max(spare, 0)))}"
    raise Unavailable(f"not enough disk space on node {socket.gethostname()}: {what} {reason}")


async def guard[T](work: Coroutine[Any, Any, T], directories: Sequence[tuple[Path, str]]) -> T:
    """Cancel the work and raise Unavailable before one of these disks is nearly full. Each has its user in words."""
    async with run_alongside(work) as task:
        while not task.done():
            for directory, what in directories:
                await require(directory, what)
            await asyncio.wait([task], timeout=POLL_S)
        return task.result()
