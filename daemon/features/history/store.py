"""A node's history for the event loop: collects writes in memory, and runs the database in its own thread.

History is never a reason for the daemon to fail. What a full disk refuses is tried again, within bounds, and a damaged
file is set aside.
"""

import asyncio
import logging
import shutil
import sqlite3
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from api.errors import Internal
from api.types.event import EventMessage
from api.types.history import HistoryPage, HistoryQuery, TimelineEntry, Usage
from base.clock import Clock
from base.offload import Pool
from base.supervise import to_its_end
from daemon.features.history.database import Database

log = logging.getLogger(__name__)

DIRECTORY: Final = "history"
FILE: Final = "history.db"
WRITE_S: Final = 60.0
"""Samples wait this long, to spare the disk."""
PAUSE_S: Final = 1.0
"""Entries that arrive within this time share a transaction."""
TRIM_S: Final = 600.0
TRIM_ENTRIES: Final = 2000
PENDING_MAX: Final = 10_000
SAMPLES_MAX: Final = 240
_DAMAGE: Final = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)


class HistoryStore:
    """One per daemon. The file is opened on first use."""

    def __init__(self, data_root: Path, clock: Clock) -> None:
        self._path = data_root / DIRECTORY / FILE
        self._clock = clock
        self._thread = Pool("history", 1)
        self._database: Database | None = None
        self._entries = deque[TimelineEntry](maxlen=PENDING_MAX)
        self._events = deque[EventMessage](maxlen=PENDING_MAX)
        self._samples = deque[tuple[int, Mapping[str, Usage]]](maxlen=SAMPLES_MAX)
        self._latest: dict[str, Usage] = {}
        self._untrimmed = 0
        self._added = asyncio.Event()
        self._writing = asyncio.Lock()
        self._failing = False

    def add_entries(self, entries: Iterable[TimelineEntry]) -> None:
        for entry in entries:
            self._entries.append(entry)
            self._untrimmed += 1
            self._added.set()

    def add_event(self, event: EventMessage) -> None:
        self._events.append(event)
        self._untrimmed += 1
        self._added.set()

    def add_sample(self, second: int, usages: Mapping[str, Usage]) -> None:
        self._samples.append((second, usages))
        self._latest = dict(usages)

    async def run(self) -> None:
        """Writes and trims until cancelled."""
        trimmed_s = self._clock.monotonic() - TRIM_S
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(WRITE_S):
                    await self._added.wait()
            await asyncio.sleep(PAUSE_S)
            await self.flush()
            if self._clock.monotonic() - trimmed_s >= TRIM_S or self._untrimmed >= TRIM_ENTRIES:
                trimmed_s, self._untrimmed = self._clock.monotonic(), 0
                await self._try_database_call(lambda database: database.trim(self._clock.now_ns()))

    async def flush(self) -> None:
        await to_its_end(self._flush())

    async def _flush(self) -> None:
        async with self._writing:
            self._added.clear()
            entries, events, samples = self._entries.copy(), self._events.copy(), self._samples.copy()
            for pending in (self._entries, self._events, self._samples):
                pending.clear()
            if (entries or events or samples) and not await self._try_database_call(
                lambda db: db.write(entries, events, samples)
            ):
                self._entries = entries + self._entries
                self._events = events + self._events
                self._samples = samples + self._samples

    async def end_problems(self) -> None:
        await self.flush()
        await self._try_database_call(Database.end_problems)

    async def events(self) -> list[EventMessage]:
        """Empty if there are none, or they cannot be read."""
        events: list[EventMessage] = []
        if self._path.exists():
            await self._try_database_call(lambda database: events.extend(database.events()))
        return events

    async def read(self, query: HistoryQuery) -> HistoryPage:
        """Raises Internal."""
        if query.latest:
            return HistoryPage(latest=self._latest)

        def read(database: Database) -> HistoryPage:
            timeline, rates = query.timeline, query.rates
            return HistoryPage(
                entries=database.entries(timeline) if timeline else [],
                services=database.list_services(timeline.service) if timeline else [],
                usages=database.usages(rates) if rates else {},
            )

        await self.flush()
        return await self._thread.run(self._call_database, read)

    async def clear(self) -> None:
        """The node has left its swarm."""
        async with self._writing:
            for pending in (self._entries, self._events, self._samples):
                pending.clear()
            await self._thread.run(self._close)
            await self._thread.run(shutil.rmtree, self._path.parent, ignore_errors=True)

    async def close(self) -> None:
        await self.flush()
        await self._thread.run(self._close)
        self._thread.close()

    async def _try_database_call(self, work: Callable[[Database], None]) -> bool:
        try:
            await self._thread.run(self._call_database, work)
        except Internal as error:
            if not self._failing:
                log.warning("%s", error.message)
            self._failing = True
        else:
            self._failing = False
        return not self._failing

    def _call_database[T](self, work: Callable[[Database], T]) -> T:
        try:
            self._database = self._database or Database(self._path)
            return work(self._database)
        except (sqlite3.Error, OSError) as error:
            if getattr(error, "sqlite_errorcode", 0) & 0xFF in _DAMAGE:
                self._set_aside()
            raise Internal(f"cannot use the history in {self._path}: {error}") from None

    def _set_aside(self) -> None:
        self._close()
        with suppress(OSError):
            self._path.rename(self._path.with_suffix(".damaged"))
            for suffix in ("-wal", "-shm"):
                Path(f"{self._path}{suffix}").unlink(missing_ok=True)
            log.error("the history is damaged, and starts again path=%s", self._path.with_suffix(".damaged"))

    def _close(self) -> None:
        if self._database is not None:
            self._database.close()
            self._database = None
