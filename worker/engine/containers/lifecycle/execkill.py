"""Kills an exec together with the processes that it has started.

They share the container's cgroup with all others. While the exec runs, its session identifies them. A variable also
identifies those that outlive it, or have made themselves daemons.
"""

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from pathlib import Path


def marker_of(certificate: str) -> str:
    """Returns the variable for the execs of a certificate."""
    return f"SHOAL_CERTIFICATE={certificate}"


async def kill_processes(
    certificates: Iterable[str], running: Iterable[int], list_pids: Callable[[], Awaitable[list[int]]]
) -> None:
    """For one container. `running`: the processes of the certificates' execs. `list_pids`: all of the container."""
    markers, sessions = {marker_of(certificate).encode() for certificate in certificates}, set()
    for pid in running:
        with suppress(ProcessLookupError):
            sessions.add(os.getsid(pid))
    killed: set[int] = set()
    while True:  # a process may fork between the listing and its signal
        found = await asyncio.to_thread(_find_processes, markers, sessions, await list_pids()) - killed
        if not found:
            return
        for member in found:
            with suppress(ProcessLookupError):
                os.kill(member, signal.SIGKILL)
        killed |= found


def _find_processes(markers: set[bytes], sessions: set[int], pids: Iterable[int]) -> set[int]:
    """With their descendants. Blocking."""
    found, parents = set(), {}
    for pid in pids:
        with suppress(OSError):  # it has ended
            _, parent, _, session = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[:4]
            parents[pid] = int(parent)
            if int(session) in sessions or markers & set(Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")):
                found.add(pid)
    while children := {pid for pid, parent in parents.items() if parent in found} - found:
        found |= children
    return found
