"""The Raft log in SQLite: WAL, synchronous=FULL, a single transaction for all changes of a `Ready`.

Invariants: `save` returns after its content is on disk. Each record carries a checksum over its index and content, and
the state record names the last index, so a flipped bit, a lost row and a lost tail are all found by loading. Corruption
is reported, never cut off: the member may have voted or acknowledged by these records. Entries and snapshots are sealed
(raft/storage/encryption.py), each bound to its place; the checksum is over the sealed bytes.
"""

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from hashlib import blake2b
from itertools import chain
from pathlib import Path

import msgspec

from base import decoding
from base.preallocation import Preallocation, release_on_full_disk
from raft.core.messages import Entry, EntryKind, HardState, Snapshot, Stored
from raft.errors import StorageCorrupt
from raft.storage.encryption import Plain, Sealer
from raft.storage.highwater import HighWaterFile, HighWaterMark

FORMAT = 2
_SCHEMA = """
CREATE TABLE IF NOT EXISTS entries (
    idx INTEGER PRIMARY KEY, term INTEGER NOT NULL, kind INTEGER NOT NULL, data BLOB NOT NULL, sum BLOB NOT NULL
);
CREATE TABLE IF NOT EXISTS records (name TEXT PRIMARY KEY, data BLOB NOT NULL, sum BLOB NOT NULL);
"""
SNAPSHOT = "snapshot"
OLD_SNAPSHOT, OLD_SNAPSHOTS = "old-snapshot-{:012}", "old-snapshot-*"
ROWS = 128
"""Rows of a statement: SQLite takes 32,766 values (999 before 3.32)."""
RESERVE_BYTES = 32 << 20
"""Kept free beyond the end of the file, and half as much beyond that of its WAL. That holds the entries between two
snapshots, so a manager with a full disk still accepts the removal of the service that has filled it."""
INDEX_RESERVE_BYTES = 64 << 10
"""For the index of a WAL that has used up its reserve."""
_PUT = "INSERT INTO records VALUES (?, ?, ?) ON CONFLICT (name) DO UPDATE SET data = excluded.data, sum = excluded.sum"


class _State(msgspec.Struct, frozen=True, kw_only=True):
    """A single record: must agree with the entries beside it."""

    format: int = FORMAT
    raft_id: int
    hard_state: HardState = HardState()
    base_index: int = 0
    base_term: int = 0
    last_index: int = 0
    writes: int = 0
    """Number of transactions, as in the mark beside the log (raft/storage/highwater.py); 0 after a write by an older
    release."""


def _encode_position(index: int, term: int, kind: int) -> bytes:
    return b"%d %d %d" % (index, term, kind)


def _checksum(*parts: object) -> bytes:
    digest = blake2b(digest_size=8)
    for part in parts:
        data = part if isinstance(part, bytes) else str(part).encode()
        digest.update(len(data).to_bytes(8, "big"))
        digest.update(data)
    return digest.digest()


class SqliteStorage:
    """A member's log in a single file. Satisfies `raft.storage.interfaces.Storage`; used by a single thread at a
    time."""

    def __init__(self, path: Path, sealer: Sealer | None = None, *, use_reserve: bool = False) -> None:
        """Open or make the file (its folder must exist). Raises StorageCorrupt for any other kind of file.

        `sealer` encrypts entries and snapshots; without a sealer they are plain. With `use_reserve`, a full disk
        gets the files that SQLite creates at each start from the log's reserve; nobody else may have the log open.
        """
        self.path = path
        self._sealer = sealer or Plain()
        self._reserves: list[Preallocation] = []
        self._mark_file = HighWaterFile(path)
        self._mark = self._mark_file.read()
        os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
        released = release_on_full_disk(path) if use_reserve else 0
        self._db = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        try:
            with self._translate_read_errors():
                self._db.execute("PRAGMA journal_mode=WAL").close()
                self._db.execute("PRAGMA synchronous=FULL").close()
                self._db.executescript(_SCHEMA).close()
                if released:  # at once, before the program that fills the disk takes it
                    self.reserve_space(wal_bytes=released // 2)
                self._state = self._load_state()
        except BaseException:
            self.close()
            raise

    def reserve_space(self, wal_bytes: int | None = None) -> None:
        """From now on. `wal_bytes`: the most that the WAL gets of the space that is free now."""
        if self._reserves:
            return
        log = Preallocation(self.path, RESERVE_BYTES)
        wal = Preallocation(Path(f"{self.path}-wal"), RESERVE_BYTES // 2)
        index = Preallocation(Path(f"{self.path}-shm"), INDEX_RESERVE_BYTES)
        self._reserves = [log, wal, index]
        index.fill_holes()
        wal.refill(at_most=wal_bytes)
        log.refill()

    def _refill_reserves(self) -> None:
        for reserve in self._reserves:
            reserve.refill()

    def raft_id(self) -> int | None:
        return None if self._state is None else self._state.raft_id

    @property
    def was_rolled_back(self) -> bool:
        """Whether this log has been further than now: its owner has forgotten promises."""
        state, mark = self._state, self._mark
        if state is None or mark is None:
            return False
        if mark.raft_id != state.raft_id:
            return True  # the mark of an earlier member on this node
        if state.writes:
            return state.writes < mark.writes
        return state.hard_state.term < mark.term or state.last_index < mark.commit

    def create(self, raft_id: int, stored: Stored) -> None:
        assert self._state is None, "the log has an owner"
        assert stored.snapshot.index == 0
        state = _State(raft_id=raft_id)
        with self._transaction():
            self._save(state, stored.hard_state, None, stored.entries)

    def load(self) -> Stored:
        with self._translate_read_errors():
            self._state = state = self._load_state()
            assert state is not None, "load comes after create"
            snapshot = self._load_record(SNAPSHOT, Snapshot, self._sealer) or Snapshot()
            entries = tuple(self._load_entries(state))
        if not state.base_index <= snapshot.index <= state.last_index:
            raise StorageCorrupt(f"{self.path}: the snapshot at {snapshot.index} does not belong to the log")
        if state.hard_state.commit > state.last_index:
            raise StorageCorrupt(f"{self.path}: committed up to {state.hard_state.commit}, past the log's end")
        return Stored(
            hard_state=state.hard_state,
            snapshot=snapshot,
            base_index=state.base_index,
            base_term=state.base_term,
            entries=entries,
        )

    def save(self, hard_state: HardState, snapshot: Snapshot | None, entries: tuple[Entry, ...]) -> None:
        assert self._state is not None
        with self._transaction():
            self._save(self._state, hard_state, snapshot, entries)

    def save_snapshot(self, snapshot: Snapshot, base_index: int, base_term: int, keep_old: int = 0) -> None:
        assert self._state is not None
        with self._transaction():
            self._db.execute("DELETE FROM entries WHERE idx <= ?", (base_index,)).close()
            self._keep_old(keep_old)
            self._write_value(SNAPSHOT, snapshot, self._sealer)
            self._put_state(msgspec.structs.replace(self._state, base_index=base_index, base_term=base_term))

    def close(self) -> None:
        self._db.close()
        while self._reserves:  # only now, or SQLite would lose its locks
            reserve = self._reserves.pop()
            if not self._reserves:
                reserve.refill()  # the log takes the space of its WAL, which SQLite has deleted
            reserve.close()
        self._mark_file.close()

    def _save(
        self, state: _State, hard_state: HardState, snapshot: Snapshot | None, entries: tuple[Entry, ...]
    ) -> None:
        if snapshot is not None:
            self._db.execute("DELETE FROM entries").close()
            self._write_value(SNAPSHOT, snapshot, self._sealer)
            state = msgspec.structs.replace(
                state, base_index=snapshot.index, base_term=snapshot.term, last_index=snapshot.index
            )
        last = state.last_index
        if entries:
            assert entries[0].index <= last + 1, "a gap in the log"
            if entries[0].index <= last:
                self._db.execute("DELETE FROM entries WHERE idx >= ?", (entries[0].index,)).close()
            for start in range(0, len(entries), ROWS):
                self._insert_entries(entries[start : start + ROWS])
            last = entries[-1].index
        self._put_state(msgspec.structs.replace(state, hard_state=hard_state, last_index=last))

    def _insert_entries(self, entries: tuple[Entry, ...]) -> None:
        """In a single statement: each statement gives Python's lock away, and waits for a busy event loop to get it
        back."""
        placeholders = ", ".join(["(?, ?, ?, ?, ?)"] * len(entries))
        values = [*chain.from_iterable(map(self._to_row, entries))]
        self._db.execute(f"INSERT INTO entries VALUES {placeholders}", values).close()

    def _to_row(self, entry: Entry) -> tuple[int, int, int, bytes, bytes]:
        index, term, kind = entry.index, entry.term, int(entry.kind)
        data = self._sealer.seal(entry.data, _encode_position(index, term, kind))
        return index, term, kind, data, _checksum(index, term, kind, data)

    def _keep_old(self, count: int) -> None:
        """Lay the present snapshot aside, and forget all but the `count` newest of these."""
        old = OLD_SNAPSHOT.format(self._snapshot_number())
        if count:
            # Sealed for its first name, and never read by the daemon: an operator's copy, at the cost of its bytes.
            self._db.execute(
                "INSERT OR REPLACE INTO records SELECT ?, data, sum FROM records WHERE name = ?", (old, SNAPSHOT)
            ).close()
        keep = "SELECT name FROM records WHERE name GLOB ? ORDER BY name DESC LIMIT ?"
        self._db.execute(
            f"DELETE FROM records WHERE name GLOB ? AND name NOT IN ({keep})", (OLD_SNAPSHOTS, OLD_SNAPSHOTS, count)
        ).close()

    def _snapshot_number(self) -> int:
        """The next number after the newest snapshot laid aside."""
        query = "SELECT name FROM records WHERE name GLOB ? ORDER BY name DESC LIMIT 1"
        with closing(self._db.execute(query, (OLD_SNAPSHOTS,))) as rows:
            row = rows.fetchone()
        return int(row[0].rpartition("-")[2]) + 1 if row else 1

    def _put_state(self, state: _State) -> None:
        # Not sealed: a file's owner must be known before its key; terms and votes are no secrets.
        before = self._mark.writes if self._mark is not None and self._mark.raft_id == state.raft_id else 0
        state = msgspec.structs.replace(state, writes=max(before, state.writes) + 1)
        self._write_value("state", state, None)
        self._next_state = state

    def _write_value(self, name: str, value: msgspec.Struct, sealer: Sealer | None) -> None:
        data = msgspec.msgpack.encode(value)
        if sealer is not None:
            data = sealer.seal(data, name.encode())
        self._db.execute(_PUT, (name, data, _checksum(name, data))).close()

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        """All or nothing; `_state` follows only committed changes."""
        self._db.execute("BEGIN IMMEDIATE").close()
        try:
            yield
            self._db.execute("COMMIT").close()
        except BaseException:
            if self._db.in_transaction:
                self._db.execute("ROLLBACK").close()
            raise
        self._state = state = self._next_state
        self._mark = HighWaterMark(state.raft_id, state.writes, state.hard_state.term, state.hard_state.commit)
        self._mark_file.write(self._mark)
        self._refill_reserves()

    @contextmanager
    def _translate_read_errors(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.OperationalError:
            raise  # full disk, permissions, lock: not a matter of the content
        except sqlite3.DatabaseError as error:
            raise StorageCorrupt(f"{self.path}: {error}") from error

    def _load_state(self) -> _State | None:
        state = self._load_record("state", _State, None)
        if state is None:
            with closing(self._db.execute("SELECT 1 FROM entries UNION ALL SELECT 1 FROM records LIMIT 1")) as rows:
                if rows.fetchone() is not None:
                    raise StorageCorrupt(f"{self.path}: the raft state record is missing")
            return None
        if state.format != FORMAT:
            raise StorageCorrupt(f"{self.path}: format {state.format} is not known to this version")
        return state

    def _load_record[T](self, name: str, kind: type[T], sealer: Sealer | None) -> T | None:
        with closing(self._db.execute("SELECT data, sum FROM records WHERE name = ?", (name,))) as rows:
            row = rows.fetchone()
        if row is None:
            return None
        data, checksum = row
        if _checksum(name, data) != checksum:
            raise StorageCorrupt(f"{self.path}: the raft {name} record fails its checksum")
        if sealer is not None:
            data = sealer.open(data, name.encode())
        return decoding.from_msgpack(data, kind)

    def _load_entries(self, state: _State) -> Iterator[Entry]:
        expected = state.base_index
        with closing(self._db.execute("SELECT idx, term, kind, data, sum FROM entries ORDER BY idx")) as rows:
            for index, term, kind, data, checksum in rows:
                expected += 1
                if index != expected:
                    raise StorageCorrupt(f"{self.path}: raft entry {expected} is missing")
                if _checksum(index, term, kind, data) != checksum or kind not in set(EntryKind):
                    raise StorageCorrupt(f"{self.path}: raft entry {index} fails its checksum")
                yield Entry(index, term, EntryKind(kind), self._sealer.open(data, _encode_position(index, term, kind)))
        if expected != state.last_index:
            raise StorageCorrupt(f"{self.path}: raft entry {expected + 1} is missing")
