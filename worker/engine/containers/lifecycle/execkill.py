"""Kills an exec together with the processes that it has started.

They share the container's cgroup with all others. But the runtime makes an exec the leader of a session, which also
keeps the processes whose parent has ended.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from pathlib import Path


async def kill_session(leader: int, list_pids: Callable[[], Awaitable[list[int]]], *, has_ended: bool) -> None:
    """`list_pids`: those of the container. `has_ended`: the leader has, so a process with its ID is another one."""
    killed: set[int] = set()
    while True:  # a process may fork between the listing and its signal
        pids = await list_pids()
        if has_ended and leader in pids:
            return
        found = await asyncio.to_thread(_find_members, leader, pids) - killed
        if not found:
            return
        for pid in found:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        killed |= found


def _find_members(leader: int, pids: Iterable[int]) -> set[int]:
    """Also returns their descendants that have a session of their own. Blocking."""
    members, parents = set(), {}
    for pid in pids:
        with suppress(OSError):  # it has ended
            _, parent, _, session = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[:4]
            parents[pid] = int(parent)
            if leader in (pid, int(session)):
                members.add(pid)
    while children := {pid for pid, parent in parents.items() if parent in members} - members:
        members |= children
    return members
