"""Finds a path in the layers of an image as their overlay would, without a mount. Blocking.

Only `resolve` follows links. The kernel follows none, so no path leads out of the layers.
"""

import errno
import os
import posixpath
import stat
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec

from api.errors import InvalidArgument
from worker.engine.files import overlayxattrs
from worker.engine.files.root import Root

_LINKS_MAX: Final = 40
"""As many as the kernel follows."""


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
    return {name for name, _ in iter_entries(layers, path)}


def iter_entries(layers: Sequence[str], path: str) -> Iterator[tuple[str, Entry]]:
    """Yield the names of `names_in`, sorted and with their entries."""
    directories = [entry.host_path for entry in _find_merged(layers, path) if entry.is_directory]
    for name in sorted({name for directory in directories for name in Root(Path(directory)).names()}):
        if entries := _visible_entries(directories, name, f"{path}/{name}"):
            yield name, entries[0]


def resolve(layers: Sequence[str], path: str) -> Entry | None:
    """The entry that a container would reach at `path`, with all links followed. None if there is none, and for `/`."""
    reached: list[list[Entry]] = []
    ahead, links = path.split("/")[::-1], 0
    while ahead:
        name = ahead.pop()
        if reached and not reached[-1][0].is_directory:
            return None
        if name == "..":
            del reached[-1:]
        elif name not in ("", "."):
            directories = [entry.host_path for entry in reached[-1]] if reached else layers[::-1]
            entries = _visible_entries(directories, name, f"{reached[-1][0].path if reached else ''}/{name}")
            if not entries or links > _LINKS_MAX:
                return None
            if not stat.S_ISLNK(entries[0].info.st_mode):
                reached.append(entries)
                continue
            target = os.readlink(entries[0].host_path)
            ahead += target.split("/")[::-1]
            links += 1
            if target.startswith("/"):
                reached = []
    return reached[-1][0] if reached else None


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
