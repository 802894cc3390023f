"""The SQLite file of an engine's records: a single table of MessagePack values by kind and key. Everything here
blocks."""

import shutil
import sqlite3
import tempfile
from collections.abc import Iterable, Sequence
from contextlib import closing, suppress
from pathlib import Path

Change = tuple[str, str, bytes | None]
"""Table, key and value; None removes the record."""

COMPANIONS = ("", "-wal", "-shm")
"""Endings of the files of an SQLite database."""
_OWN, _SEQUENCE = "database", "sequence"
"""Table and key of the number of the last lasting write. Earlier releases leave this record alone."""
_DAMAGE = {sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB}
_CREATE = (
    "CREATE TABLE IF NOT EXISTS record (kind TEXT, key TEXT, value BLOB NOT NULL, PRIMARY KEY (kind, key))"
    " WITHOUT ROWID"
)


def connect(path: Path) -> sqlite3.Connection:
    """Open or create the file. Raises sqlite3.Error; see `is_damage`.

    Only root reads the file. Containers of a user namespace may reach the data root, and records have the passwords of
    other containers.
    """
    db = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
    try:
        db.execute("PRAGMA journal_mode=WAL")
        db.execute("PRAGMA synchronous=FULL")
        db.execute(_CREATE)
        for end in COMPANIONS:
            with suppress(OSError):  # a disk that can't be written
                path.with_name(path.name + end).chmod(0o600)
    except BaseException:
        db.close()
        raise
    return db


def copy_to_memory(path: Path, spare: Path) -> sqlite3.Connection:
    """A copy of a database on a disk that can't be written, where SQLite opens no file. `spare`: a directory on another
    disk. Raises sqlite3.Error, OSError."""
    spare.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=spare) as directory:
        for end in ("", "-wal"):
            with suppress(FileNotFoundError):
                shutil.copyfile(path.with_name(path.name + end), Path(directory, path.name + end))
        with closing(connect(Path(directory, path.name))) as source:
            copy = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
            source.backup(copy)
            return copy


def is_damage(error: sqlite3.Error) -> bool:
    """Whether the file itself is broken. Otherwise the disk is full, read-only or the like."""
    return getattr(error, "sqlite_errorcode", 0) & 0xFF in _DAMAGE


def check_integrity(db: sqlite3.Connection) -> str:
    """The fault in the file's structure; empty: none. Raises sqlite3.Error."""
    [(verdict,)] = db.execute("PRAGMA quick_check(1)").fetchall()
    return "" if verdict == "ok" else str(verdict)


def read_sequence(db: sqlite3.Connection) -> int:
    """The number of the last lasting write; 0 for a file of an earlier release."""
    row = db.execute("SELECT value FROM record WHERE kind=? AND key=?", (_OWN, _SEQUENCE)).fetchone()
    return int(row[0]) if row is not None else 0


def write(db: sqlite3.Connection, changes: Iterable[Change], number: int, *, synced: bool) -> None:
    """Make all changes in a single transaction, or none, and raise sqlite3.Error."""
    try:
        db.execute(f"PRAGMA synchronous={'FULL' if synced else 'NORMAL'}")
        db.execute("BEGIN IMMEDIATE")
        for table, key, value in changes:
            if value is None:
                db.execute("DELETE FROM record WHERE kind=? AND key=?", (table, key))
            else:
                db.execute("INSERT OR REPLACE INTO record VALUES (?,?,?)", (table, key, value))
        if synced:
            db.execute("INSERT OR REPLACE INTO record VALUES (?,?,?)", (_OWN, _SEQUENCE, b"%d" % number))
        db.execute("COMMIT")
    except sqlite3.Error:
        if db.in_transaction:  # a full disk has ended the transaction already
            db.execute("ROLLBACK")
        raise


def read_rows(db: sqlite3.Connection, table: str) -> list[tuple[str, bytes]]:
    """Key and value of every record of a table."""
    return db.execute("SELECT key, value FROM record WHERE kind=? ORDER BY key", (table,)).fetchall()


def read_keys(db: sqlite3.Connection, table: str) -> set[str]:
    return {key for (key,) in db.execute("SELECT key FROM record WHERE kind=?", (table,))}


def read_page(db: sqlite3.Connection, table: str, after: str, most: int) -> list[tuple[str, bytes]]:
    """The next records of a table after a key, in order."""
    return db.execute(
        "SELECT key, value FROM record WHERE kind=? AND key>? ORDER BY key LIMIT ?", (table, after, most)
    ).fetchall()


def list_tables(db: sqlite3.Connection) -> set[str]:
    """Every table with a record."""
    return {kind for (kind,) in db.execute("SELECT DISTINCT kind FROM record WHERE kind<>?", (_OWN,))}


def salvage(path: Path) -> list[tuple[str, str, bytes]]:
    """The readable records of a damaged file: all before the damage, and all after the damage."""
    salvaged: dict[tuple[str, str], bytes] = {}
    for order in ("kind, key", "kind DESC, key DESC"):
        with suppress(sqlite3.Error), closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as db:
            for kind, key, value in db.execute(f"SELECT kind, key, value FROM record ORDER BY {order}"):
                if isinstance(kind, str) and isinstance(key, str) and isinstance(value, bytes) and kind != _OWN:
                    salvaged[kind, key] = value
    return [(kind, key, value) for (kind, key), value in salvaged.items()]


def set_aside(path: Path, name: str) -> Sequence[Path]:
    """Rename all files of a database; SQLite can open the database by the new name. Returns the new paths."""
    moved = []
    for end in COMPANIONS:
        old, new = path.with_name(path.name + end), path.with_name(name + end)
        with suppress(FileNotFoundError):
            old.rename(new)
            moved.append(new)
    return moved
