"""Ends a process together with all that it has started. Standard library only."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Mapping
from typing import NamedTuple

ROUND_S = 0.05
"""The time for parents to reap their children."""
_ORDERLY_ROUNDS = 20
"""A script can start new children for ever, so all that are left are then killed at once."""
_ROUNDS_MAX = 2 * _ORDERLY_ROUNDS
"""A process in an uninterruptible sleep ends when it wakes."""


class ProcessEntry(NamedTuple):
    parent: int
    session: int
    is_zombie: bool


def read_processes() -> dict[int, ProcessEntry]:
    """All processes of the host, by ID."""
    processes = {}
    for name in filter(str.isdecimal, os.listdir("/proc")):
        with contextlib.suppress(OSError, ValueError), open(f"/proc/{name}/stat", "rb", buffering=0) as file:
            state, parent, _group, session = file.read(1024).rpartition(b") ")[2].split()[:4]
            processes[int(name)] = ProcessEntry(int(parent), int(session), state == b"Z")
    return processes


class ProcessTree:
    """A child of this process, its descendants, and the orphans in its session.

    Children are killed before their parents, which then reap them. An orphan would go to the container's first process.
    Most of those reap nothing, so the zombies would use up the container's limit on processes.
    """

    def __init__(self, root: int) -> None:
        """`root` must not be reaped yet, so that the ID is still its own."""
        self.root: int | None = root
        """The owner clears it when it has reaped the process."""
        session = os.getsid(root)
        # An OCI runtime gives the process a new session. If one does not, the session has other processes too.
        self._session = session if session != os.getsid(0) else None
        self._rounds = 0

    def kill_next(self, processes: Mapping[int, ProcessEntry]) -> bool:
        """One round. Returns whether another one must follow."""
        members = {pid for pid, entry in processes.items() if pid == self.root or entry.session == self._session}
        while children := {pid for pid, entry in processes.items() if entry.parent in members} - members:
            members |= children
        alive = {pid for pid in members if not processes[pid].is_zombie}
        parents = {processes[pid].parent for pid in members} if self._rounds < _ORDERLY_ROUNDS else set()
        for pid in alive - parents:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self._rounds += 1
        return bool(alive) and self._rounds < _ROUNDS_MAX
