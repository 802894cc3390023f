"""Error messages for a full, read-only or failing disk."""

import errno
import os
import sqlite3
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

_FULL = {errno.ENOSPC, errno.EDQUOT}
_FAILS = {*_FULL, errno.EROFS, errno.EIO}
_PATH_TYPES = (str, bytes, os.PathLike)
_SQLITE_FAILS = {sqlite3.SQLITE_FULL, sqlite3.SQLITE_READONLY, sqlite3.SQLITE_IOERR, sqlite3.SQLITE_CANTOPEN}

NO_SPACE: Final = "no space left on"
"""Words in every message about a full disk. Managers know a full node by them."""

_data_root = Path("/")


def set_data_root(path: Path) -> None:
    """Name the directory that errors without a path are about: the daemon's data root."""
    global _data_root
    _data_root = path


def is_disk_failure(error: BaseException) -> bool:
    """Whether the error comes from the disk, not from what was asked for."""
    if isinstance(error, sqlite3.Error):
        return getattr(error, "sqlite_errorcode", 0) & 0xFF in _SQLITE_FAILS
    return isinstance(error, OSError) and error.errno in _FAILS


def is_caused_by_full_disk(error: BaseException) -> bool:
    """Whether the error, or one of its causes, comes from a disk of this host that is full."""
    # With the context, because an error that quotes another one often suppresses it as its cause.
    failures = filter(is_disk_failure, _iter_causes(error, with_context=True))
    return any(_reports_full_disk(failure) or _has_no_free_block(_path_of(failure)) for failure in failures)


def _has_no_free_block(path: Path) -> bool:
    """SQLite also reports a full disk as an I/O error, or as a file that it cannot open."""
    try:
        return _read_usage(path).f_bavail == 0
    except OSError:
        return False


def _path_of(error: BaseException) -> Path:
    named = getattr(error, "filename", None)
    path = Path(os.fsdecode(named)) if isinstance(named, str | bytes) else _data_root
    return path if path.is_absolute() and not path.is_relative_to(_data_root) else _data_root


def _read_usage(path: Path) -> os.statvfs_result:
    return os.statvfs(path if path.exists() else path.parent)


def _reports_full_disk(error: BaseException) -> bool:
    return getattr(error, "errno", 0) in _FULL or _sqlite_code(error) == sqlite3.SQLITE_FULL


def refuses(directory: Path, size: int) -> OSError | None:
    """Why the disk of a directory does not take a file of this size; None: it does. Blocking."""
    try:
        with tempfile.TemporaryFile(dir=directory) as file:
            os.posix_fallocate(file.fileno(), 0, size)
            os.fsync(file.fileno())
    except OSError as error:
        return error
    return None


def describe(error: BaseException) -> str:
    """A sentence for an error that `is_disk_failure` accepts. The sentence names the directory and its free space."""
    path = _path_of(error)
    try:
        usage = _read_usage(path)
    except OSError as other:
        return f"disk error on {path}: {other.strerror}"
    if usage.f_flag & os.ST_RDONLY or getattr(error, "errno", 0) == errno.EROFS:
        return f"the disk of {path} is read-only"
    free, size = usage.f_bavail * usage.f_frsize, usage.f_blocks * usage.f_frsize
    if _reports_full_disk(error) or free == 0:
        if free and not usage.f_favail:
            return f"{NO_SPACE} {path} (no file can be added: all {usage.f_files} inodes are in use)"
        unit, name = (1e9, "GB") if size >= 1e9 else (1e6, "MB")
        left = f"{round(free / unit, 1):g} of {round(size / unit, 1):g} {name} free"
        needed = getattr(error, "needed", 0)
        more = f", {round(needed / unit, 1):g} {name} needed" if needed else ""
        return f"{NO_SPACE} {path} ({left}{more})"
    return f"disk error on {path}: {getattr(error, 'strerror', None) or error}"


def explain_message(message: str, cause: BaseException | None) -> str:
    """The message. The bare words of a failing disk among its causes are replaced by a sentence, and Python's
    `[Errno 2] text: 'path'` of any other OSError by `path: text`."""
    for error in _iter_causes(cause):
        if is_disk_failure(error) and str(error) in message:
            return message.replace(str(error), describe(error))
    for error in _iter_causes(cause):
        if isinstance(error, OSError) and error.strerror and str(error).startswith("[Errno "):
            paths = [
                os.fsdecode(filename)
                for filename in (error.filename, error.filename2)
                if isinstance(filename, _PATH_TYPES)
            ]
            message = message.replace(str(error), ": ".join([*paths, error.strerror]))
    return message


def _iter_causes(error: BaseException | None, *, with_context: bool = False) -> Iterator[BaseException]:
    seen: list[BaseException] = []
    while error is not None and error not in seen:  # an error may be its own cause
        yield error
        seen.append(error)
        error = error.__cause__ or (error.__context__ if with_context else None)


def _sqlite_code(error: BaseException) -> int:
    return int(getattr(error, "sqlite_errorcode", 0)) & 0xFF
