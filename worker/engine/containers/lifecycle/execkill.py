"""Kills an exec together with the processes that it has started.

They share the container's cgroup with all others. But each exec has a session of its own: that of its monitor, or with
a terminal its own. A session also keeps the processes whose parent has ended.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable, Collection, Iterable
from contextlib import suppress
from pathlib import Path


async def kill_sessions(
    sessions: Collection[int], list_pids: Callable[[], Awaitable[list[int]]], *, has_ended: bool
) -> None:
    """`list_pids`: those of the container. `has_ended`: the exec has, so a process with a session's ID is another."""
    if has_ended:
        sessions = [leader for leader in sessions if not _exists(leader)]
    killed: set[int] = set()
    while True:  # a process may fork between the listing and its signal
        found = await asyncio.to_thread(_find_members, sessions, await list_pids()) - killed
        if not found:
            return
        for pid in found:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        killed |= found


def _exists(pid: int) -> bool:
    return Path(f"/proc/{pid}").exists()


def _find_members(sessions: Collection[int], pids: Iterable[int]) -> set[int]:
    """Also returns their descendants that have a session of their own. Blocking."""
    members, parents = set(), {}
    for pid in pids:
        with suppress(OSError):  # it has ended
            _, parent, _, session = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[:4]
            parents[pid] = int(parent)
            if pid in sessions or int(session) in sessions:
                members.add(pid)
    while children := {pid for pid, parent in parents.items() if parent in members} - members:
        members |= children
    return members
