"""The blocking side of an engine's records: the database, the mirror copies, and changes that came too early for a full
disk. Only a single thread calls it."""

import hashlib
import logging
import os
import sqlite3
from collections.abc import Collection, Sequence
from pathlib import Path

from api.errors import Internal
from base import diskerrors, faultpoint
from worker.engine.database import file as database
from worker.engine.database.mirror import Copy, Mirror
from worker.engine.database.mirrorsync import MirrorSync
from worker.engine.database.recovery import Recovery, accept_loss, last_recovery, open_or_rebuild
from worker.engine.database.spool import Spool

log = logging.getLogger(__name__)


class Writer:
    """For a single database."""

    def __init__(self, path: Path, copies: Mirror, traces: Sequence[Path], spare: Path | None) -> None:
        self._path = path
        self._db: sqlite3.Connection | None = None
        self._copies = copies
        self._filing = MirrorSync(copies)
        self._traces = traces
        self._late = Spool(spare / hashlib.sha256(os.fsencode(path)).hexdigest()[:12] if spare is not None else None)
        self._spare = spare
        self._aside = False
        """`db` is a copy in memory, for the disk can't be written."""
        self._sequence = 0
        self.recovery: Recovery | None = None
        """The last rebuild; None without any."""

    @property
    def db(self) -> sqlite3.Connection:
        assert self._db is not None, "records are not open"
        return self._db

    def open(self) -> None:
        """Open, create or rebuild the file. Raises Internal when the disk refuses."""
        self._connect()
        self._late.load(self._sequence)
        self.catch_up()

    def _connect(self) -> None:
        try:
            self._db, self.recovery = open_or_rebuild(self._path, self._copies, self._traces)
        except (sqlite3.Error, OSError) as error:
            message = diskerrors.describe(error) if diskerrors.is_disk_failure(error) else f"{self._path}: {error}"
            if not diskerrors.is_disk_failure(error) or self._spare is None or not self._path.exists():
                raise Internal(message) from error
            log.error("records are read, and written later path=%s reason=%s", self._path, message)
            self._db, self._aside = self._open_memory_copy(self._spare), True
            self.recovery = last_recovery(self._copies)
        self._sequence = database.read_sequence(self._db)

    def _open_memory_copy(self, spare: Path) -> sqlite3.Connection:
        try:
            return database.copy_to_memory(self._path, spare)
        except (sqlite3.Error, OSError) as error:
            raise Internal(f"{self._path}: {error}") from error

    def _return_to_file(self) -> None:
        """Use the file again. Raises sqlite3.Error."""
        file = database.connect(self._path)
        self.db.close()
        self._db, self._aside = file, False

    def accept_record_loss(self) -> None:
        """An operator accepts the loss of records. Raises Internal."""
        if self.recovery is not None:
            try:
                self.recovery = accept_loss(self._copies, self.recovery)
            except OSError as error:
                raise Internal(f"{self._path}: {error}") from error

    def write(self, changes: Sequence[database.Change], *, transient: bool, late: bool) -> bool:
        """Make all changes in a single transaction, together with all late changes.

        Returns:
            False if a failing disk gets the changes later, which `late` allows.

        Raises Internal: nothing was changed.
        """
        tables = [table for table, _, _ in changes]
        faultpoint.reach_records(tables, "before")
        waiting = self._late.all()
        try:
            faultpoint.fail_record()
            synced = not transient or not all(entry.transient for entry in waiting)
            self._commit([*(entry.change for entry in waiting), *changes], synced=synced)
        except sqlite3.Error as error:
            if not late or not diskerrors.is_disk_failure(error):
                message = diskerrors.describe(error) if diskerrors.is_disk_failure(error) else f"{self._path}: {error}"
                raise Internal(message) from error
            if not waiting and not self._aside:
                log.error("records are written later, for the disk refuses them reason=%s", diskerrors.describe(error))
            self._late.add_changes(changes, self._sequence, transient=transient)
            return False
        faultpoint.reach_records(tables, "after")
        for entry in waiting:
            self._filing.queue_changes([entry.change], transient=entry.transient)
        self._filing.queue_changes(changes, transient=transient)
        if waiting:
            self._late.mark_written()
            log.info("all records are written again path=%s", self._path)
        return True

    def catch_up(self) -> bool:
        """Try to write all late changes. Returns whether none is left."""
        return not self._late or self.write([], transient=True, late=True)

    def _commit(self, changes: Sequence[database.Change], *, synced: bool) -> None:
        """Write the changes. A damaged file is rebuilt first."""
        if self._aside:
            self._return_to_file()
        try:
            database.write(self.db, changes, self._sequence + 1, synced=synced)
        except sqlite3.Error as error:
            if not database.is_damage(error):
                raise
            self.flush()  # the rebuild reads the mirror copies
            self.db.close()
            self._connect()
            database.write(self.db, changes, self._sequence + 1, synced=synced)
        self._sequence += synced

    def flush(self) -> None:
        """Write all due mirror copies."""
        self._filing.flush(self._sequence)

    def repair_next_mirror_files(self, table: str, after: str, damaged: Collection[str]) -> str:
        """See `MirrorSync.repair_next_files`."""
        return self._filing.repair_next_files(self.db, table, after, damaged)

    def copy(self, table: str, key: str) -> bytes | None:
        """The mirror copy of a record; None for an unreadable copy."""
        return self._copies.get(table, key)

    def rows(self, table: str) -> list[tuple[str, bytes]]:
        """Key and value of each record of a table."""
        return self._late.over(table, database.read_rows(self.db, table))

    def strays(self, table: str) -> list[Copy]:
        """Mirror copies without a record."""
        known = {key for key, _ in self.rows(table)}
        return [copy for copy in self._copies.of(table) if isinstance(copy, Copy) and copy.key not in known]

    def close(self) -> None:
        """Write what can be written, and close the file."""
        if self._db is not None:
            self.catch_up()
            self.flush()
            self._db.close()
            self._db = None
