"""This node's audit files, and the queue that keeps requests from waiting for the disk."""

import asyncio
import logging
import threading
from collections.abc import Callable, Iterable, Sequence
from itertools import chain
from pathlib import Path
from typing import Final

from api.errors import Internal
from api.types.audit import UNWRITABLE, AuditEntry, AuditQuery
from base import taskhealth
from daemon.features.audit.files import RotatedLog

log = logging.getLogger(__name__)

DIRECTORY: Final = "audit"
"""Below the data root."""
FILES: Final = {"changes": 8, "denied": 2, "copies": 8}
"""Separate logs, so that neither a reader's denied requests nor another node can push out this node's changes."""
QUEUED_MAX: Final = 10_000
PAUSE_S: Final = 0.1
"""Entries within this time are written together."""
RETRY_S: Final = 2.0


def select_newest(entries: Iterable[AuditEntry], count: int) -> list[AuditEntry]:
    """Each once, the oldest first. Pure."""
    latest: dict[str, AuditEntry] = {}
    for entry in entries:
        latest[entry.id] = entry
        if len(latest) > 2 * count + 1000:
            latest = {entry.id: entry for entry in _take_last(latest.values(), count)}
    return _take_last(latest.values(), count)


def _take_last(entries: Iterable[AuditEntry], count: int) -> list[AuditEntry]:
    return sorted(entries, key=lambda entry: (entry.time, entry.id))[-count:]


class AuditStore:
    def __init__(self, directory: Path, lost: Callable[[int], AuditEntry]) -> None:
        """`lost`: makes the entry that stands for so many dropped ones."""
        self._logs = {name: RotatedLog(directory, name, files) for name, files in FILES.items()}
        self._queues: dict[str, list[AuditEntry]] = {name: [] for name in FILES}
        self._lost_entry = lost
        self._lost = 0
        self._queued = asyncio.Event()
        self._writing = threading.Lock()
        self._failing = False

    def add(self, name: str, entry: AuditEntry) -> None:
        if len(self._queues[name]) < QUEUED_MAX:
            self._queues[name].append(entry)
        else:
            self._lost += 1
        self._queued.set()

    async def run(self) -> None:
        while True:
            if not any(self._queues.values()):
                self._queued.clear()
                await self._queued.wait()
            await asyncio.sleep(RETRY_S if self._failing else PAUSE_S)
            with taskhealth.mark_busy():
                await self.flush()

    async def flush(self) -> None:
        await self._write_queues()
        if self._lost and not self._failing:
            log.error("the audit log has dropped entries count=%d", self._lost)
            self._queues["changes"].append(self._lost_entry(self._lost))
            self._lost = 0
            await self._write_queues()  # when the daemon stops, no later call writes that entry

    async def _write_queues(self) -> None:
        """Entries stay in their queue until they are written."""
        try:
            for name, queue in self._queues.items():
                entries = list(queue)  # requests add to the queue during the write
                if entries:
                    await asyncio.to_thread(self._append, name, entries)
                    del queue[: len(entries)]
        except OSError as error:
            if not self._failing:
                log.error("failed to write the audit log; entries wait in memory error=%s", error)
            self._failing = True
            return
        self._failing = False

    def _append(self, name: str, entries: Sequence[AuditEntry]) -> None:
        with self._writing:
            self._logs[name].append(entries)

    def problems(self) -> list[str]:
        if not self._failing:
            return []
        waiting = sum(map(len, self._queues.values()))
        return [f"{UNWRITABLE}: {waiting} entries wait in memory, and {self._lost} were dropped"]

    async def read(self, query: AuditQuery) -> list[AuditEntry]:
        """One more than `query.tail`, if there are more. Raises Internal."""
        queued = list(chain(*self._queues.values()))
        entries = chain(queued, *(rotated.entries() for rotated in self._logs.values()))
        try:
            return await asyncio.to_thread(select_newest, filter(query.selects, entries), query.tail + 1)
        except OSError as error:
            raise Internal(f"cannot read its audit log: {error.strerror}") from None
