"""The files of kept logs. All functions block, and raise OSError.

Each log has a directory with its container's ID as the name. It begins with hard links to the container's log files, so
that a removal does not wait for compression. A directory whose name has a dot is incomplete.
"""

import errno
import gzip
import os
import shutil
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from api.types.logsearch import LoggedTask
from base import decoding
from base.atomicfile import sync_directory
from worker.tasklogs.retention import KeptLog

DIRECTORY: Final = "task-logs"
ABOUT: Final = "task.json"
PLAIN: Final = "log"
COMPRESSED: Final = "log.gz"
CHUNK_BYTES: Final = 1 << 20
BLOCK_BYTES: Final = 4096


def parts_of(log: Path) -> list[Path]:
    """A log's file and its rotated files, the oldest first."""
    rotated = [path for path in log.parent.glob(f"{log.name}.*") if path.suffix[1:].isdecimal()]
    rotated.sort(key=lambda path: -int(path.suffix[1:]))
    return [*rotated, log] if log.exists() else rotated


def keep_log(root: Path, task: LoggedTask, log: Path, most_bytes: int) -> KeptLog | None:
    """None if the log is empty. Can be repeated after a crash."""
    directory, parts = root / task.container_id, parts_of(log)
    if (known := read(directory)) is not None or not any(part.stat().st_size for part in parts):
        return known
    incomplete = directory.with_suffix(".new")
    root.mkdir(mode=0o700, exist_ok=True)
    for path in (incomplete, directory):
        shutil.rmtree(path, ignore_errors=True)
    incomplete.mkdir()
    try:
        (incomplete / ABOUT).write_bytes(msgspec.json.encode(task))
        try:
            for part in parts:
                os.link(part, incomplete / (PLAIN + part.name.removeprefix(log.name)))
        except OSError as error:
            if error.errno not in (errno.EXDEV, errno.EPERM):  # another file system or quota project
                raise
            _write_parts(parts, incomplete / COMPRESSED, most_bytes, threading.Event())
        incomplete.rename(directory)
    finally:
        shutil.rmtree(incomplete, ignore_errors=True)
    return read(directory)


def compress(directory: Path, most_bytes: int, stop: threading.Event) -> None:
    """Replaces the links by one file, which has the last `most_bytes` of the log."""
    parts = parts_of(directory / PLAIN)
    if parts and ((directory / COMPRESSED).exists() or _write_parts(parts, directory / COMPRESSED, most_bytes, stop)):
        with (directory / ABOUT).open("rb") as about:
            os.fsync(about.fileno())
        for part in parts:
            part.unlink()


def _write_parts(parts: list[Path], target: Path, most_bytes: int, stop: threading.Event) -> bool:
    """False if it was stopped."""
    temporary = target.with_suffix(".new")
    try:
        with temporary.open("wb") as file:
            with gzip.GzipFile("", "wb", 3, file) as compressed:
                for chunk in _last_chunks(parts, most_bytes):
                    if stop.is_set():
                        return False
                    compressed.write(chunk)
            file.flush()
            os.fsync(file.fileno())
        temporary.rename(target)
        sync_directory(target.parent)
    finally:
        temporary.unlink(missing_ok=True)
    return True


def _last_chunks(parts: list[Path], most_bytes: int) -> Iterator[bytes]:
    """The first entry may be cut. Readers skip it like any damaged line."""
    skip = sum(part.stat().st_size for part in parts) - most_bytes
    for part in parts:
        with part.open("rb") as file:
            file.seek(max(0, skip))
            skip -= os.fstat(file.fileno()).st_size
            while chunk := file.read(CHUNK_BYTES):
                yield chunk


def task_of(directory: Path) -> LoggedTask | None:
    """None if the directory is gone, incomplete or damaged."""
    with suppress(FileNotFoundError, NotADirectoryError, msgspec.DecodeError):
        task = decoding.from_json((directory / ABOUT).read_bytes(), LoggedTask)
        return task if task.container_id == directory.name else None
    return None


def read(directory: Path) -> KeptLog | None:
    """As `task_of`."""
    if (task := task_of(directory)) is None:
        return None
    blocks = 1 + sum(-(-path.stat().st_size // BLOCK_BYTES) for path in directory.iterdir())
    return KeptLog(task, (directory / ABOUT).stat().st_mtime_ns, blocks * BLOCK_BYTES)


def list_directories(root: Path) -> list[Path]:
    return list(root.iterdir()) if root.is_dir() else []
