"""Sends directories to a client: their entries in order, parents first, and then files by number. Blocking.

Invariant: nothing outside the roots is read. Each path is opened one component at a time, and links are not followed.
"""

import os
import stat
from collections.abc import Iterator, Mapping
from itertools import chain, islice
from typing import BinaryIO, Final

from api.errors import InvalidArgument
from worker.engine.buildkit import modes
from worker.engine.buildkit.session_messages import Stat
from worker.engine.files.openat2 import open_in_root
from worker.engine.files.root import Root

_BATCH = 256


class Sender:
    """Sends directories, which must not change meanwhile."""

    CHUNK: Final = 1 << 20

    def __init__(self, roots: Mapping[str, int]) -> None:
        """`roots`: a descriptor for each directory, by the name at which it is sent; "" for the content alone."""
        self._links: dict[tuple[int, int], str] = {}
        self._files: dict[int, tuple[int, str]] = {}
        self._root, self._top = -1, ""
        """The directory on its way, and what its paths begin with."""
        self._rest = chain.from_iterable(self._walk_tree(name, roots[name]) for name in sorted(roots))
        self._count = 0

    def entries(self) -> list[Stat]:
        """The next entries; an empty list at the end."""
        return list(islice(self._rest, _BATCH))

    def open(self, number: int) -> BinaryIO:
        """Open a file by its number, counted from 0 over all entries. Raises InvalidArgument, OSError."""
        if number not in self._files:
            raise InvalidArgument("the client requested something other than a file")
        root, path = self._files[number]
        return os.fdopen(open_in_root(root, path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb")

    def _walk_tree(self, name: str, root: int) -> Iterator[Stat]:
        self._links.clear()
        self._root, self._top = root, f"{name}/" if name else ""
        if name:
            entry = self._stat_entry(root, ".", "", os.stat(root))
            entry.path = name
            yield entry
        for directory, listed in Root(root).walk_entries():
            info = directory.stat(listed.name)
            if info is not None and not stat.S_ISSOCK(info.st_mode):
                yield self._stat_entry(directory.fd, listed.name, directory.path_of(listed.name), info)

    def _stat_entry(self, directory: int, name: str, path: str, info: os.stat_result) -> Stat:
        entry = Stat(
            path=self._top + path,
            mode=modes.to_go(info.st_mode),
            uid=info.st_uid,
            gid=info.st_gid,
            modified_ns=info.st_mtime_ns,
        )
        if stat.S_ISLNK(info.st_mode):
            entry.linkname = os.readlink(name, dir_fd=directory)
        elif stat.S_ISREG(info.st_mode):
            first = self._links.setdefault((info.st_dev, info.st_ino), path) if info.st_nlink > 1 else path
            if first != path:
                entry.linkname = self._top + first
            else:
                entry.size = info.st_size
                self._files[self._count] = self._root, path
        elif stat.S_ISCHR(info.st_mode) or stat.S_ISBLK(info.st_mode):
            entry.device_major, entry.device_minor = os.major(info.st_rdev), os.minor(info.st_rdev)
        self._count += 1
        return entry
