"""A mirror copy of each record, in a small file. A lost database is rebuilt from these files (`recovery.py`).

A container's file lies in the container's own directory. The files of all other records lie in `records/<table>/`, next
to the database.

Files are written in place, after the database has the record, and are not synced: a sync would cost milliseconds. A
crash or a power failure may tear a file, which its checksum shows. The database is whole then, and the next start
writes the file again. Everything here blocks; callers run it in threads.
"""

import hashlib
import os
import re
import stat
import zlib
from base64 import b64decode, b64encode
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from base import decoding

_PLAIN_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,199}")
_SUFFIX = ".json"


class TableFiles(msgspec.Struct, frozen=True):
    """The files of a table."""

    root: Path
    inside: str = ""
    """Name of the file in the directory `<root>/<key>/`, which other packages make and remove. Empty: the files are
    `<root>/<key>.json`."""
    transient: bool = False
    """The directory is empty after a restart of the machine, and so are the records."""


class Copy(NamedTuple):
    """A readable file."""

    table: str
    key: str
    value: bytes
    """The record in MessagePack."""


class MirrorPosition(msgspec.Struct, frozen=True, kw_only=True):
    """How far the files are."""

    sequence: int = 0
    """Of the database, when all files were written."""
    count: int = 0
    """So many lasting records have a file."""
    complete: bool = False
    """No file is missing or behind."""


class _File(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The content of a file. `packed`: in place of `value`, for a record beyond JSON's means."""

    table: str
    key: str
    value: Any = None
    packed: str = ""


class Mirror:
    """All files of a database. `table_files` names the tables with a directory of their own; None: the table has no
    files, because other records determine its content."""

    def __init__(self, root: Path, table_files: Mapping[str, TableFiles | None] | None = None) -> None:
        self._root = root
        self._table_files = dict(table_files or {})

    def files_of(self, table: str) -> TableFiles | None:
        """The files of a table; None for a table without files."""
        return self._table_files[table] if table in self._table_files else TableFiles(self._root / table)

    def put(self, table: str, key: str, value: bytes) -> None:
        """Write a record's file. Raises OSError. A record whose directory is missing gets no file.

        An abandoned directory with a file is being removed, and stays as it is; a new directory has no file yet.
        """
        table_files = self.files_of(table)
        if table_files is None:
            return
        path, document = _path_of(table_files, key), _encode_document(table, key, value)
        if table_files.inside:
            with suppress(FileNotFoundError):
                if is_abandoned(path.parent):
                    if path.exists():
                        return
                    path.parent.chmod(path.parent.stat().st_mode & ~stat.S_ISVTX)
                _write_in_place(path, document)
            return
        try:
            _write_in_place(path, document)
        except FileNotFoundError:
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            _write_in_place(path, document)

    def drop(self, table: str, key: str) -> None:
        """The record is gone. Raises OSError."""
        table_files = self.files_of(table)
        if table_files is None:
            return
        if table_files.inside:
            abandon(table_files.root / key)
        else:
            _path_of(table_files, key).unlink(missing_ok=True)

    def is_up_to_date(self, table: str, key: str, value: bytes) -> bool:
        """Whether the record's file is up to date; True for a record without a file."""
        table_files = self.files_of(table)
        if table_files is None or (table_files.inside and not (table_files.root / key).is_dir()):
            return True
        if table_files.inside and is_abandoned(table_files.root / key):
            return False
        try:
            return _path_of(table_files, key).read_bytes() == _encode_document(table, key, value)
        except OSError:
            return False

    def get(self, table: str, key: str) -> bytes | None:
        """The record in its file; None if the file can't be read."""
        table_files = self.files_of(table)
        document = None if table_files is None else read(_path_of(table_files, key))
        return document.value if document is not None and (document.table, document.key) == (table, key) else None

    def tables(self) -> list[str]:
        """Every table with a location for files."""
        names = {entry.name for entry in self._root.iterdir() if entry.is_dir()} if self._root.is_dir() else set()
        return sorted(names | {table for table, table_files in self._table_files.items() if table_files is not None})

    def every(self) -> Iterator[Copy | Path]:
        """All records with a file; the path of an unreadable file."""
        for table in self.tables():
            yield from self.of(table)

    def of(self, table: str) -> Iterator[Copy | Path]:
        """The records of a table with a file; the path of an unreadable file."""
        for path in self._list_files(table):
            document = read(path)
            yield path if document is None or document.table != table else document

    def _list_files(self, table: str) -> list[Path]:
        table_files = self.files_of(table)
        if table_files is None or not table_files.root.is_dir():
            return []
        if not table_files.inside:
            return sorted(path for path in table_files.root.iterdir() if path.suffix == _SUFFIX)
        files = [entry / table_files.inside for entry in table_files.root.iterdir() if not is_abandoned(entry)]
        return sorted(path for path in files if path.is_file())

    def remove_stale_files(self, table: str, keys: set[str]) -> None:
        """Remove the files of records that are gone. Files inside directories of records stay."""
        table_files = self.files_of(table)
        if table_files is not None and not table_files.inside:
            known = {_path_of(table_files, key) for key in keys}
            for path in self._list_files(table):
                if path not in known:
                    path.unlink(missing_ok=True)

    def has_files(self) -> bool:
        """Whether there is a file of any record."""
        return next(self.every(), None) is not None

    def is_persistent(self, table: str) -> bool:
        """Whether the table's records have files, and mean something after a restart of the machine."""
        table_files = self.files_of(table)
        return table_files is not None and not table_files.transient

    def mark(self) -> MirrorPosition | None:
        """The state of the files when the last of them was written; None if the state is unknown."""
        return self.mirror_file("mark").read(MirrorPosition)

    def mirror_file(self, name: str) -> MirrorFile:
        """A file about all other files."""
        return MirrorFile(self._root / f"{name}{_SUFFIX}")


class MirrorFile(msgspec.Struct, frozen=True):
    """A small file of JSON with a checksum, written in place."""

    path: Path

    def read[T](self, kind: type[T]) -> T | None:
        """None for a missing, torn or damaged file."""
        line = _checked_line(self.path)
        with suppress(msgspec.MsgspecError):
            return decoding.from_json(line, kind) if line is not None else None
        return None

    def write(self, line: bytes) -> None:
        """Raises OSError."""
        self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        _write_in_place(self.path, _append_checksum(line))


def read(path: Path) -> Copy | None:
    """The content of a file; None for a missing, torn or damaged file."""
    line = _checked_line(path)
    if line is None:
        return None
    try:
        file = decoding.from_json(line, _File)
        if file.packed:
            return Copy(file.table, file.key, b64decode(file.packed))
        return Copy(file.table, file.key, msgspec.msgpack.encode(file.value))
    except msgspec.MsgspecError, ValueError, RecursionError:
        return None


def abandon(directory: Path) -> None:
    """Mark the directory of a record as abandoned: no user counts on the directory, because its record is not written
    yet or is being removed. The next start removes abandoned directories. Writing the record takes the mark away.

    The mark is the sticky bit: a single call sets the bit, and no crash leaves half of it. A missing directory is
    ignored; other failures raise OSError.
    """
    with suppress(FileNotFoundError):
        directory.chmod(directory.stat().st_mode | stat.S_ISVTX)


def is_abandoned(directory: Path) -> bool:
    try:
        return bool(directory.stat().st_mode & stat.S_ISVTX)
    except OSError:
        return False


def _path_of(table_files: TableFiles, key: str) -> Path:
    if table_files.inside:
        return table_files.root / key / table_files.inside
    name = key.removeprefix("sha256:")
    if not _PLAIN_NAME.fullmatch(name):
        name = "=" + hashlib.sha256(key.encode()).hexdigest()
    return table_files.root / f"{name}{_SUFFIX}"


def _encode_document(table: str, key: str, value: bytes) -> bytes:
    plain = msgspec.msgpack.decode(value)
    file = _File(table=table, key=key, value=plain)
    line = msgspec.json.encode(file)
    if decoding.from_json(line, _File).value != plain:  # the record has bytes, or keys of another type
        line = msgspec.json.encode(_File(table=table, key=key, packed=b64encode(value).decode()))
    return _append_checksum(line)


def _append_checksum(line: bytes) -> bytes:
    """Two lines: a JSON document and its checksum, in JSON too."""
    return b"%s\n%d\n" % (line, zlib.crc32(line))


def _checked_line(path: Path) -> bytes | None:
    """The JSON document of a file, if its checksum is right."""
    try:
        line, _, rest = path.read_bytes().partition(b"\n")
    except OSError:
        return None
    return line if rest == b"%d\n" % zlib.crc32(line) else None


def _write_in_place(path: Path, data: bytes) -> None:
    """In place, because a rename over the old file would wait for the disk."""
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
    try:
        done = 0
        while done < len(data):
            done += os.pwrite(file, data[done:], done)
        os.ftruncate(file, len(data))
    finally:
        os.close(file)
