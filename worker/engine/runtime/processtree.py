"""Ends a process together with all that it has started. Standard library only."""

import contextlib
import os
import signal
from collections.abc import Iterable, Mapping
from typing import NamedTuple

ROUND_S = 0.05
"""The time for all threads of a process to stop."""
_ROUNDS_MAX = 20
"""Processes that are continued from outside could start new ones for ever."""


class ProcessEntry(NamedTuple):
    parent: int
    session: int


def read_processes() -> dict[int, ProcessEntry]:
    """All processes of the host, by ID."""
    processes = {}
    for name in filter(str.isdecimal, os.listdir("/proc")):
        with contextlib.suppress(OSError, ValueError), open(f"/proc/{name}/stat", "rb", buffering=0) as file:
            _state, parent, _group, session = file.read(1024).rpartition(b") ")[2].split()[:4]
            processes[int(name)] = ProcessEntry(int(parent), int(session))
    return processes


class ProcessTree:
    """A child of this process, its descendants, and the orphans in its session.

    All are stopped before any is killed, so that none reacts to another's end, as the shell of `check || kill 1` would.
    So they cannot reap each other either, which is left to the container's first process.
    """

    def __init__(self, root: int) -> None:
        """`root` must not be reaped yet, so that the ID is still its own."""
        self.root: int | None = root
        """The owner clears it when it has reaped the process."""
        session = os.getsid(root)
        # An OCI runtime gives the process a new session. If one does not, the session has other processes too.
        self._session = session if session != os.getsid(0) else None
        self._stopped: set[int] = set()
        self._rounds = 0

    def kill_next(self, processes: Mapping[int, ProcessEntry]) -> bool:
        """One round. Returns whether another one must follow."""
        members = self._list_members(processes)
        self._rounds += 1
        if self._stopped.issuperset(members) or self._rounds >= _ROUNDS_MAX:
            # Children first: the kernel continues a stopped process group that loses its parent.
            _send(signal.SIGKILL, reversed(members))
            return False
        # Parents first: a shell with job control takes a stopped child for a failed one.
        _send(signal.SIGSTOP, members)
        self._stopped = set(members)
        return True

    def _list_members(self, processes: Mapping[int, ProcessEntry]) -> list[int]:
        """Parents come before their children."""
        known = self._stopped | {self.root}
        members = {pid for pid, entry in processes.items() if pid in known or entry.session == self._session}
        while children := {pid for pid, entry in processes.items() if entry.parent in members} - members:
            members |= children
        ordered: list[int] = []
        while eldest := {pid for pid in members if processes[pid].parent not in members}:
            ordered += eldest
            members -= eldest
        return ordered


def _send(number: signal.Signals, pids: Iterable[int]) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)
