"""Finds a path in the layers of an image as their overlay would, without a mount. Links are not followed. Blocking."""

from __future__ import annotations

import errno
import os
import posixpath
import stat
from collections.abc import Iterable, Sequence
from pathlib import Path

import msgspec

from api.errors import InvalidArgument
from worker.engine.files import overlayxattrs
from worker.engine.files.root import Root


class Entry(msgspec.Struct, frozen=True):
    """A directory, file or link of an image."""

    path: str
    """In the image."""
    host_path: str
    """On the host, in the topmost layer that has the entry."""
    info: os.stat_result

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.info.st_mode)

    @property
    def is_file(self) -> bool:
        """Neither a directory, nor a link that may lead to a directory."""
        return not self.is_directory and not stat.S_ISLNK(self.info.st_mode)


def find(layers: Sequence[str], path: str) -> Entry | None:
    """The entry at `path`, or the first entry on the way there that is no directory. None if the image has no such
    path. `layers` are lowest first."""
    merged = _find_merged(layers, path)
    return merged[0] if merged else None


def names_in(layers: Sequence[str], path: str) -> set[str]:
    """Return the names that the overlay shows in a directory, and none for a path that is no directory."""
    directories = [entry.host_path for entry in _find_merged(layers, path) if entry.is_directory]
    names = {name for directory in directories for name in Root(Path(directory)).names()}
    return {name for name in names if _visible_entries(directories, name, f"{path}/{name}")}


def _find_merged(layers: Sequence[str], path: str) -> list[Entry]:
    directories = list(reversed(layers))
    walked = ""
    merged: list[Entry] = []
    for name in filter(None, posixpath.normpath(f"/{path}").split("/")):
        walked += f"/{name}"
        merged = _visible_entries(directories, name, walked)
        if not merged or not merged[0].is_directory:
            break
        directories = [entry.host_path for entry in merged]
    return merged


def check_working_directory(layers: Sequence[Path], path: str) -> None:
    """Raises InvalidArgument, in dockerd's words, if the image has a file in its place. A file behind a link is found
    by the start."""
    if (entry := find([os.fspath(layer) for layer in layers], path)) is not None and entry.is_file:
        raise InvalidArgument(f"Cannot mkdir: {entry.path} is not a directory")


def check_volume_targets(layers: Sequence[Path], volumes: Iterable[str]) -> None:
    """As `check_working_directory`, for the mount points of volumes."""
    paths = [os.fspath(layer) for layer in layers]
    for path in volumes:
        if (entry := find(paths, path)) is not None and entry.is_file:
            raise InvalidArgument(f"cannot mount volume over existing file, file exists {entry.path}")


def _visible_entries(directories: Sequence[str], name: str, path: str) -> list[Entry]:
    """The entries of this name that the overlay shows, topmost first: several directories, or a single other entry."""
    entries: list[Entry] = []
    for directory in directories:
        host_path = f"{directory}/{name}"
        try:
            entry = Entry(path, host_path, os.lstat(host_path))
        except ValueError:  # a name that no file can have
            continue
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG):
                raise
            continue
        if not entry.is_directory:
            whiteout = stat.S_ISCHR(entry.info.st_mode) and not entry.info.st_rdev
            return entries if entries or whiteout else [entry]
        entries.append(entry)
        if overlayxattrs.OPAQUE in os.listxattr(host_path):
            break
    return entries
