"""Keeps the mirror copies of records (`mirror.py`) up to date: after each write, and once after each start.

Nobody waits for the files, and changes in quick succession are filed together. A failed write is tried again with the
next change.
"""

import logging
import sqlite3
from collections.abc import Collection, Iterable

import msgspec

from worker.engine.database import file as database
from worker.engine.database.file import Change
from worker.engine.database.mirror import Mirror, MirrorPosition

log = logging.getLogger(__name__)

FILED_AT_ONCE = 100
"""Files looked at in one go, which takes a millisecond or two."""


class MirrorSync:
    """For a single database. Blocking, and only for the thread of the database's writer."""

    def __init__(self, copies: Mirror) -> None:
        self._copies = copies
        self._filed: set[tuple[str, str]] = set()
        """Table and key of each lasting record with a file."""
        self._due: dict[tuple[str, str], bytes | None] = {}
        """Changed records without an up-to-date file."""
        self._tables: set[str] = set()
        """Tables whose files were all looked at since the start."""
        self._complete = False
        """All tables were."""
        self._failing = False
        self._mark_fails = False

    def queue_changes(self, changes: Iterable[Change], *, transient: bool) -> None:
        """The database has these changes; `flush` writes their files."""
        for table, key, value in changes:
            table_files = self._copies.files_of(table)
            if table_files is not None and (table_files.transient or not transient):
                self._due[table, key] = value

    def flush(self, sequence: int) -> None:
        """Write all due files. `sequence`: of the database."""
        due, self._due = self._due, {}
        for (table, key), value in due.items():
            self._write_file(table, key, value)
        if due and self._complete:
            self._save_position(sequence)
        self._failing = bool(self._due)

    def _write_file(self, table: str, key: str, value: bytes | None) -> None:
        try:
            if value is None:
                self._copies.drop(table, key)
            else:
                self._copies.put(table, key, value)
        except OSError as error:
            if not (self._due or self._failing):
                log.warning("second copy of a record is late table=%s key=%r reason=%s", table, key, error)
            self._due[table, key] = value
        self._track_file(table, key, there=value is not None)

    def _track_file(self, table: str, key: str, *, there: bool) -> None:
        if self._copies.is_persistent(table):
            (self._filed.add if there else self._filed.discard)((table, key))

    def _save_position(self, sequence: int) -> None:
        try:
            position = MirrorPosition(sequence=sequence, count=len(self._filed), complete=not self._due)
            self._copies.mirror_file("mark").write(msgspec.json.encode(position))
            self._mark_fails = False
        except OSError as error:
            if not self._mark_fails:
                log.warning("the mark of the second copies is late reason=%s", error)
            self._mark_fails = True

    def repair_next_files(self, db: sqlite3.Connection, table: str, after: str, damaged: Collection[str]) -> str:
        """Write missing and outdated files for the next records after a key. A crash, a power failure or an earlier
        release leaves such files. Files of `damaged` records stay: they may be the only copy left.

        Returns the last key of this step; an empty string at the end of the table.
        """
        rows = database.read_page(db, table, after, FILED_AT_ONCE)
        for key, value in rows:
            if key not in damaged and not self._copies.is_up_to_date(table, key, value):
                self._write_file(table, key, value)
            self._track_file(table, key, there=True)
        if rows:
            return rows[-1][0]
        self._finish_table(db, table)
        return ""

    def _finish_table(self, db: sqlite3.Connection, table: str) -> None:
        try:
            self._copies.remove_stale_files(table, database.read_keys(db, table))
        except OSError as error:
            log.warning("second copies of removed records stay table=%s reason=%s", table, error)
        self._tables.add(table)
        self._complete = database.list_tables(db) <= self._tables
        if self._complete:
            self._save_position(database.read_sequence(db))
