"""The engine's durable records: a single SQLite file (WAL, synchronous=FULL), a writer thread, values in MessagePack.

A record is durable before its write returns. Tables are plain key -> struct maps. Changes that belong together are
written together (`write`), so a crash leaves all of them or none.

Invariants: every written value can be read again. Each record has a mirror copy in a file (`mirror.py`). A missing,
damaged or outdated database is rebuilt from these files (`recovery.py`). A single unreadable record is read from its
file. If the file is unreadable, too, the record is left out and stays where it is: all other records are read, and the
daemon starts.
"""

import asyncio
import contextlib
import logging
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from api.errors import Internal
from base import decoding
from base.offload import Pool
from base.supervise import OnFailure, TaskOwner
from worker.engine.database.mirror import Mirror, TableFiles
from worker.engine.database.recovery import Recovery
from worker.engine.database.writer import Writer

log = logging.getLogger(__name__)

_encode = msgspec.msgpack.Encoder().encode
FILED_AFTER_S = 0.25
"""Delay between a change and its mirror copy. A container of a shorter life never gets a file."""
TRIED_AGAIN_AFTER_S = 1.0
_UNREADABLE = (msgspec.MsgspecError, ValueError, TypeError, OverflowError, RecursionError)


class Put(msgspec.Struct, frozen=True):
    """Write `value` under `key` of `table`, over an earlier value."""

    table: str
    key: str
    value: msgspec.Struct


class Delete(msgspec.Struct, frozen=True):
    """Remove `key` from `table`, if the key exists."""

    table: str
    key: str


class Damaged(NamedTuple):
    """An unreadable record."""

    reason: str
    fields: Mapping[str, Any]
    """The readable fields, of any type; nothing if the record is no map."""


class Records:
    """`engine.db`. Parts of the engine own their tables by name: `containers`, `images`, `networks`, ..."""

    def __init__(
        self,
        path: Path,
        table_files: Mapping[str, TableFiles | None] | None = None,
        traces: Sequence[Path] = (),
        spare: Path | None = None,
    ) -> None:
        """`table_files`: see `Mirror`. `traces`: directories with content only while there are records. `spare`: a
        directory on another disk, for changes that a full disk refuses."""
        self._pool = Pool("engine-db", 1)
        self._owner = TaskOwner("records")
        self._path = path
        self._writer = Writer(path, Mirror(path.parent / "records", table_files), traces, spare)
        self._flushing = False
        """A flush of mirror copies is about to come."""
        self._catching_up = False
        """Late changes are tried again and again."""
        self._read: set[str] = set()
        """Tables read since the start."""

    async def open(self) -> None:
        """Open, create or rebuild the file. Raises Internal when the disk refuses."""
        await self._pool.run(self._writer.open)

    @property
    def recovery(self) -> Recovery | None:
        """The last rebuild; None without any."""
        return self._writer.recovery

    @property
    def whole(self) -> bool:
        """Whether no record was lost. After a loss, callers must not remove anything only for lack of a record."""
        return self.recovery is None or self.recovery.whole

    async def accept_record_loss(self) -> None:
        """An operator accepts the loss of records: `whole` is True from now on. Raises Internal."""
        if not self.whole:
            await self._pool.run(self._writer.accept_record_loss)

    async def write(self, *changes: Put | Delete, transient: bool = False, deferrable: bool = False) -> None:
        """Make all changes in a single transaction; on return they are on disk.

        `transient`: the changes mean nothing after a restart of the machine, so the disk gets them later, at the latest
        with the next other write. `deferrable`: the changes record what has happened already, and a failure to write
        would change nothing about that. Removals and transient changes always do. A full or failing disk gets such
        changes as soon as it takes them.

        Raises Internal with the reason of the disk or the file, or for a value that could not be read again. Nothing is
        changed then.
        """
        encoded = [
            (change.table, change.key, _encode_and_verify(change) if isinstance(change, Put) else None)
            for change in changes
        ]
        late = deferrable or transient or all(isinstance(change, Delete) for change in changes)
        try:
            written = await self._pool.run(self._writer.write, encoded, transient=transient, late=late)
        finally:
            if not self._flushing:
                self._flushing = True
                self._owner.spawn(self._flush_soon(), name="mirror")
        if not written and not self._catching_up:
            self._catching_up = True
            self._owner.supervise(self._catch_up, name="late-records", on_failure=OnFailure.RESTART)

    async def _flush_soon(self) -> None:
        await asyncio.sleep(FILED_AFTER_S)
        self._flushing = False
        await self._pool.run(self._writer.flush)

    async def _catch_up(self) -> None:
        while not await self._pool.run(self._writer.catch_up):
            await asyncio.sleep(TRIED_AGAIN_AFTER_S)
        self._catching_up = False

    # --- reading ---

    async def all[T: msgspec.Struct](self, table: str, kind: type[T]) -> dict[str, T]:
        """Every readable record of a table, by key. Packages read once at start and keep their own view."""
        return (await self.partition_readable(table, kind))[0]

    async def partition_readable[T: msgspec.Struct](
        self, table: str, kind: type[T]
    ) -> tuple[dict[str, T], dict[str, Damaged]]:
        """The readable records of a table, and the unreadable ones, by key. A record is unreadable only together with
        its mirror copy. Unreadable records stay in the file until their key is written or removed."""
        decode = decoding.msgpack_decoder(kind).decode
        good: dict[str, T] = {}
        bad: dict[str, Damaged] = {}
        for key, value in await self._pool.run(self._writer.rows, table):
            try:
                good[key] = decode(value)
            except _UNREADABLE as error:
                copy = await self._pool.run(self._writer.copy, table, key)
                try:
                    good[key] = decode(copy or b"")
                except _UNREADABLE:
                    log.error("record can't be read and is set aside table=%s key=%r reason=%s", table, key, error)
                    bad[key] = Damaged(str(error), _fields_of(value))
                else:
                    log.warning("record was damaged, its second copy is used table=%s key=%r", table, key)
                    with contextlib.suppress(Internal):  # the disk may be full; the next start tries again
                        await self.write(Put(table, key, good[key]))
        if table not in self._read:
            self._read.add(table)
            self._owner.spawn(self._look_at_files(table, bad.keys()), name=f"check-mirror {table}")
        return good, bad

    async def _look_at_files(self, table: str, damaged: Collection[str]) -> None:
        """In small steps: other callers want to write, too."""
        after = ""
        while last := await self._pool.run(self._writer.repair_next_mirror_files, table, after, damaged):
            after = last

    async def strays[T: msgspec.Struct](self, table: str, kind: type[T]) -> dict[str, T]:
        """Records found only in files of the records' own directories, by key. An operator may have put such a
        directory back, or a crash has interrupted its removal."""
        strays: dict[str, T] = {}
        for copy in await self._pool.run(self._writer.strays, table):
            with contextlib.suppress(*_UNREADABLE):
                strays[copy.key] = decoding.msgpack_decoder(kind).decode(copy.value)
        return strays

    async def close(self) -> None:
        """Close the file; later calls fail."""
        self._flushing = True  # the last flush is part of closing
        await self._owner.close()
        await self._pool.run(self._writer.close)
        self._pool.close()


def _encode_and_verify(change: Put) -> bytes:
    """The record's bytes, read back as a test: a value of a wrong type would otherwise be noticed only at the next
    start."""
    try:
        encoded = _encode(change.value)
        decoding.msgpack_decoder(type(change.value)).decode(encoded)
    except _UNREADABLE as error:
        raise Internal(f"{change.table} {change.key!r} can't be written down: {error}") from error
    return encoded


def _fields_of(value: bytes) -> Mapping[str, Any]:
    try:
        plain = msgspec.msgpack.decode(value)
    except _UNREADABLE:
        return {}
    return plain if isinstance(plain, dict) else {}
