"""Whether a run sets up new data: it fills a volume or a bound directory that was empty at its start.

The images of PostgreSQL, MySQL and MongoDB do that with a temporary server, which passes the usual health checks but
accepts no client from the network. An early check would let the services that wait for it start too soon. A check can
also harm a first start: as root, `rabbitmq-diagnostics ping` creates a cookie file that the server cannot read.
"""

import os
import posixpath
from collections.abc import Iterable
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Final

from api.errors import Unavailable
from worker.engine.files import pathcalls
from worker.engine.files.descriptors import closing_fd
from worker.engine.files.openat2 import open_beneath
from worker.engine.files.root import Root

ENTRIES_MAX: Final = 256
"""Bounds the work of a start. Nobody prepares so many directories, so they count as data."""
_RUNTIME_SUFFIXES: Final = (".pid", ".lock", ".sock", ".socket")
"""Of files that a program removes at its stop. A volume with only these is empty at every start."""
_RUNTIME_DIRECTORIES: Final = ("/run", "/var/run")


def covers_volume(destination: str, volumes: Iterable[str]) -> bool:
    """Whether a mount is at or above one of the image's volumes, where its program keeps its data."""
    paths = (PurePosixPath("/", volume) for volume in volumes)
    return any(path.is_relative_to(destination) and not _is_for_runtime(path) for path in paths)


def _is_for_runtime(path: PurePosixPath) -> bool:
    """Some images also declare the directory of their socket or PID file as a volume."""
    return any(path.is_relative_to(directory) for directory in _RUNTIME_DIRECTORIES)


class NewData:
    """A directory that cannot be read counts as filled by the run, because the regular checks are the safe choice."""

    def __init__(self, image_volumes: Iterable[str]) -> None:
        self._image_volumes = tuple(image_volumes)
        self._were_empty: list[tuple[Path, str]] = []
        self.is_expected = False
        """A volume of the image was empty, so no early check may run at all."""

    async def record_mount(self, path: Path, destination: str, subpath: str = "") -> None:
        """For each writable mount, before the image or the program writes to it."""
        if await _is_empty(path, subpath, on_error=True):
            self._were_empty.append((path, subpath))
            self.is_expected |= covers_volume(destination, self._image_volumes)

    async def has_appeared(self) -> bool:
        """A directory that stays empty, such as one for uploads, must not delay every deployment. Nor must one that
        gets only a PID file or a socket."""
        for path, subpath in self._were_empty:
            if not await _is_empty(path, subpath, on_error=False, ignored=_RUNTIME_SUFFIXES):
                return True
        return False


async def _is_empty(path: Path, subpath: str, *, on_error: bool, ignored: tuple[str, ...] = ()) -> bool:
    """`ignored`: the endings of names that do not count."""
    try:
        return await pathcalls.run(path, partial(_has_no_data, path, posixpath.normpath(subpath), ignored))
    except NotADirectoryError:
        return False  # a bound file or socket
    except OSError, Unavailable:
        return on_error


def _has_no_data(path: Path, subpath: str, ignored: tuple[str, ...]) -> bool:
    """A new file system has `lost+found`, a directory from a repository has a file such as `.gitkeep`, and an
    administrator may have prepared empty directories, such as PostgreSQL's `PGDATA`."""
    with Root(path).open_top() as whole, closing_fd(open_beneath(whole, subpath, os.O_PATH | os.O_DIRECTORY)) as part:
        return _has_only_placeholders(Root(part), ignored)


def _has_only_placeholders(root: Root, ignored: tuple[str, ...]) -> bool:
    seen = 0
    for directory in root.walk():
        for entry in directory.entries():
            seen += 1
            if seen > ENTRIES_MAX:
                return False
            if entry.name == "lost+found" or entry.name.startswith("."):
                continue
            if entry.is_directory:
                directory.descend(entry)
            elif not entry.name.endswith(ignored):
                return False
    return True
