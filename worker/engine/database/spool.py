"""Spools the changes of records that the disk has refused. They wait in memory until the database takes them, and in a
file on another disk, where the next daemon finds them.
"""

import logging
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

import msgspec

from base import decoding
from worker.engine.database.file import Change

log = logging.getLogger(__name__)


class Waiting(NamedTuple):
    """A change, and whether the change means nothing after a restart of the machine."""

    change: Change
    transient: bool


class _File(msgspec.Struct, frozen=True):
    sequence: int
    """Of the database, when it refused the changes: later changes of a database win."""
    waiting: list[Waiting]


class Spool:
    """For a single database. Blocking. `path`: the file; None: the changes wait in memory only."""

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._waiting: dict[tuple[str, str], Waiting] = {}

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def all(self) -> list[Waiting]:
        return list(self._waiting.values())

    def load(self, sequence: int) -> None:
        """Take up the changes that a former daemon has left for a database in this state."""
        if self._path is None or not self._path.exists():
            return
        try:
            file = decoding.from_msgpack(self._path.read_bytes(), _File)
        except (OSError, msgspec.MsgspecError) as error:
            log.error("late changes of records can't be read path=%s reason=%s", self._path, error)
            return
        if file.sequence == sequence:
            self._add_waiting(file.waiting)

    def add_changes(self, changes: Iterable[Change], sequence: int, *, transient: bool) -> None:
        """Add changes; a later change of the same record replaces an earlier change."""
        self._add_waiting(Waiting(change, transient) for change in changes)
        if self._path is None:
            return
        new = self._path.with_suffix(".new")
        try:
            self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            new.write_bytes(msgspec.msgpack.encode(_File(sequence, self.all())))
            new.replace(self._path)
        except OSError as error:
            log.warning("late changes of records are in memory only path=%s reason=%s", self._path, error)

    def _add_waiting(self, waiting: Iterable[Waiting]) -> None:
        for entry in waiting:
            table, key, _ = entry.change
            self._waiting[table, key] = entry

    def over(self, table: str, rows: list[tuple[str, bytes]]) -> list[tuple[str, bytes]]:
        """The records of a table after the late changes."""
        if not self._waiting:
            return rows
        merged: dict[str, bytes | None] = dict(rows)
        merged |= {key: value for (kind, key, value), _ in self._waiting.values() if kind == table}
        return [(key, value) for key, value in sorted(merged.items()) if value is not None]

    def mark_written(self) -> None:
        """The database has all changes."""
        self._waiting.clear()
        if self._path is not None:
            self._path.unlink(missing_ok=True)
