"""A node's history in SQLite. All methods block, belong to one thread, and raise sqlite3.Error.

Commits are not synced: a power loss may cost the last minutes, but does not damage the file.
"""

import sqlite3
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from api.types.event import EventMessage
from api.types.history import (
    ALERT,
    EVENT,
    PROBLEM,
    TASK,
    RatesQuery,
    ServiceRecord,
    TimelineEntry,
    TimelineQuery,
    Usage,
)
from base import decoding
from base.clock import NS
from daemon.features.history.usage import NODE, RESOLUTIONS
from worker.engine.events.bus import HISTORY_MESSAGES

KEPT_NS: Final = 30 * 86400 * NS
KIND_MAX: Final = {EVENT: 20_000, TASK: 20_000, PROBLEM: 5_000, ALERT: 5_000}
OBJECT_MAX: Final = 500
"""Entries of one kind about one object. Of its older entries, the first of each hour stays."""
SERVICES_MAX: Final = 500
_HOUR_NS: Final = 3600 * NS
_SCHEMA: Final = """
PRAGMA auto_vacuum = INCREMENTAL;
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
PRAGMA journal_size_limit = 4194304;
CREATE TABLE IF NOT EXISTS entries (
    key TEXT PRIMARY KEY, time INTEGER, last INTEGER, kind TEXT, type TEXT, id TEXT, name TEXT, node TEXT,
    severity TEXT, ongoing INTEGER, data BLOB
);
CREATE INDEX IF NOT EXISTS entries_by_time ON entries (time);
CREATE INDEX IF NOT EXISTS entries_by_object ON entries (type, id, kind, severity, time, name);
CREATE TABLE IF NOT EXISTS thinned (id TEXT PRIMARY KEY, failures INTEGER, exits INTEGER);
CREATE TABLE IF NOT EXISTS stacks (id TEXT PRIMARY KEY, stack TEXT);
CREATE TABLE IF NOT EXISTS events (number INTEGER PRIMARY KEY, data BLOB);
CREATE TABLE IF NOT EXISTS usage (
    step INTEGER, time INTEGER, subject TEXT, seconds REAL, cpu REAL, memory REAL, requests INTEGER, errors INTEGER,
    PRIMARY KEY (step, time, subject)
) WITHOUT ROWID;
"""
_ADD_USAGE: Final = """
INSERT INTO usage VALUES (?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET
    seconds = seconds + excluded.seconds, cpu = cpu + excluded.cpu, memory = memory + excluded.memory,
    requests = requests + excluded.requests, errors = errors + excluded.errors
"""
_CROWDED: Final = """
SELECT key FROM (
    SELECT key, ongoing,
        row_number() OVER (PARTITION BY kind, id ORDER BY time DESC) AS age,
        row_number() OVER (PARTITION BY kind, id, severity, time / ? ORDER BY time) AS in_hour
    FROM entries WHERE kind != 'alert' AND id IN (SELECT id FROM entries GROUP BY type, id HAVING count(*) > ?)
) WHERE age > ? AND in_hour > 1 AND NOT ongoing
"""
_SERVICES: Final = """
SELECT id, max(name), max(time),
    sum(kind = 'task' AND severity != '') + coalesce(failures, 0),
    sum(kind = 'task' AND severity = '') + coalesce(exits, 0),
    coalesce(max(CASE WHEN kind = 'task' AND severity != '' THEN time END), 0)
FROM entries LEFT JOIN thinned USING (id) WHERE type = 'service' AND ?1 IN ('', id, name)
GROUP BY id ORDER BY 3 DESC LIMIT ?2
"""
_OF_STACK: Final = """
EXISTS (SELECT 1 FROM (SELECT ? AS wanted) WHERE type = 'stack' AND name = wanted OR type = 'service' AND coalesce(
    (SELECT stack = wanted FROM stacks WHERE stacks.id = entries.id), instr(name, wanted || '_') = 1
))
"""
"""The name decides for a service without a stack's label, and for one that was removed before release 0.4.0."""
_FIRST_FAILURE: Final = """
SELECT data FROM entries WHERE type = 'service' AND id = ? AND kind = 'task' AND severity = 'fault'
ORDER BY time LIMIT 1
"""


class Database:
    def __init__(self, path: Path) -> None:
        """Also raises OSError."""
        path.parent.mkdir(mode=0o700, exist_ok=True)
        self._db = sqlite3.connect(path)
        try:
            self._db.executescript(_SCHEMA)
        except sqlite3.Error:
            self._db.close()
            raise

    def close(self) -> None:
        self._db.close()

    def write(
        self,
        entries: Iterable[TimelineEntry] = (),
        events: Iterable[EventMessage] = (),
        samples: Iterable[tuple[int, Mapping[str, Usage]]] = (),
    ) -> None:
        """In one transaction. An entry that is known stays as it is, unless it is a problem. `samples`: each with a
        second within it."""
        with self._db:
            for entry in entries:
                self._insert_entry(entry)
            rows = ((msgspec.json.encode(event),) for event in events)
            self._db.executemany("INSERT INTO events (data) VALUES (?)", rows)
            self._db.executemany(
                _ADD_USAGE,
                (
                    (step, second - second % step, subject, *usage)
                    for second, usages in samples
                    for step in RESOLUTIONS
                    for subject, usage in usages.items()
                ),
            )

    def _insert_entry(self, entry: TimelineEntry) -> None:
        conflict = "REPLACE" if entry.kind == PROBLEM else "IGNORE"
        times = (entry.time_ns, max(entry.time_ns, entry.last_seen_ns))
        about = (entry.kind, entry.type, entry.id, entry.name, entry.node_id, entry.severity, entry.ongoing)
        self._db.execute(
            f"INSERT OR {conflict} INTO entries VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
            (entry.key, *times, *about, msgspec.msgpack.encode(entry)),
        )
        if entry.stack:
            self._db.execute("INSERT OR REPLACE INTO stacks VALUES (?, ?)", (entry.id, entry.stack))

    def end_problems(self) -> None:
        """Those that an earlier run of the manager has left open."""
        self.write(
            replace(entry, ongoing=False) for entry in self._query_entries("SELECT data FROM entries WHERE ongoing")
        )

    def trim(self, now_ns: int) -> None:
        """Deletes what is beyond the limits. Counts of tasks include those that were thinned out."""
        with self._db:
            execute = self._db.execute
            for step, kept_s in RESOLUTIONS.items():
                execute("DELETE FROM usage WHERE step = ? AND time < ?", (step, now_ns // NS - kept_s - 2 * step))
            execute("DELETE FROM events WHERE number <= (SELECT max(number) FROM events) - ?", (HISTORY_MESSAGES,))
            execute("DELETE FROM entries WHERE time < ?1 AND last < ?1", (now_ns - KEPT_NS,))
            crowded = execute(_CROWDED, (_HOUR_NS, OBJECT_MAX, OBJECT_MAX)).fetchall()
            self._db.executemany(
                "INSERT INTO thinned SELECT id, severity != '', severity = '' FROM entries "
                "WHERE key = ? AND kind = 'task' "
                "ON CONFLICT DO UPDATE SET failures = failures + excluded.failures, exits = exits + excluded.exits",
                crowded,
            )
            self._db.executemany("DELETE FROM entries WHERE key = ?", crowded)
            for kind, most in KIND_MAX.items():
                oldest = "SELECT key FROM entries WHERE kind = ? ORDER BY last DESC LIMIT -1 OFFSET ?"
                execute(f"DELETE FROM entries WHERE key IN ({oldest})", (kind, most))
            execute("DELETE FROM stacks WHERE id NOT IN (SELECT id FROM entries)")
            execute("DELETE FROM thinned WHERE id NOT IN (SELECT id FROM entries WHERE kind = 'task')")
        self._db.executescript("PRAGMA incremental_vacuum")

    def entries(self, query: TimelineQuery) -> list[TimelineEntry]:
        """The newest first, and one more than the limit if there are more."""
        conditions: list[tuple[str, object]] = [
            ("type = 'service' AND ? IN (id, name)", query.service),
            (_OF_STACK, query.stack),
            ("node = ?", query.node_id),
            ("key = ?", query.task_id),
            ("instr(?, kind)", " ".join(query.kinds)),
            ("(last >= ? OR ongoing)", query.since_ns),
            ("time <= ?", query.until_ns),
        ]
        used = {text: value for text, value in conditions if value}
        statement = f"SELECT data FROM entries WHERE {' AND '.join(used) or 1} ORDER BY time DESC LIMIT ?"
        return self._query_entries(statement, *used.values(), query.limit + 1)

    def list_services(self, service: str) -> list[ServiceRecord]:
        """Those with the latest entries. `service`: a name or ID, or empty for all."""
        rows = self._db.execute(_SERVICES, (service, SERVICES_MAX)).fetchall()
        return [
            ServiceRecord(
                id=service_id,
                name=name,
                last_ns=last_ns,
                failures=failures,
                exits=exits,
                first_failure=next(iter(self._query_entries(_FIRST_FAILURE, service_id)), None) if failures else None,
                last_failure_ns=last_failure_ns,
            )
            for service_id, name, last_ns, failures, exits, last_failure_ns in rows
        ]

    def events(self) -> list[EventMessage]:
        """The oldest first."""
        rows = self._db.execute("SELECT data FROM events ORDER BY number DESC LIMIT ?", (HISTORY_MESSAGES,)).fetchall()
        events = []
        for (data,) in reversed(rows):
            with suppress(msgspec.DecodeError):
                events.append(decoding.from_json(data, EventMessage))
        return events

    def usages(self, query: RatesQuery) -> dict[int, Usage]:
        """For every step in which the node has measured, even if the service did not run here."""
        rows = self._db.execute(
            "SELECT time, subject, seconds, cpu, memory, requests, errors FROM usage "
            "WHERE step = ? AND time >= ? AND subject IN (?, ?) ORDER BY time, subject",
            (query.step_s, query.start_s, NODE, query.service_id),
        )
        usages: dict[int, Usage] = {}
        for time, subject, seconds, *totals in rows:
            measured_s = usages[time].seconds if time in usages else seconds
            usages[time] = Usage(measured_s, *totals) if subject == query.service_id else Usage(measured_s)
        return usages

    def _query_entries(self, statement: str, *values: object) -> list[TimelineEntry]:
        entries = []
        for (data,) in self._db.execute(statement, values).fetchall():
            with suppress(msgspec.DecodeError):
                entries.append(decoding.from_msgpack(data, TimelineEntry))
        return entries
