"""The top of a directory tree that a container, an image or a client controls. Blocking.

A `Root` is no `Path` on purpose: it has neither `__fspath__` nor `/`, so the type checker rejects `os.scandir(root)`
and `root / name`. Both would let a link in the tree lead to the host's files.
"""

import errno
import os
import stat
from collections.abc import Generator
from contextlib import AbstractContextManager, closing, nullcontext
from io import BufferedReader
from pathlib import Path

from worker.engine.files import openat2
from worker.engine.files.descriptors import closing_fd, open_descriptor
from worker.engine.files.tree import remove_at
from worker.engine.files.walk import VANISHED, Directory, Entry, walk, walk_entries


class Root:
    """Every path below it is resolved by descriptors, as if it were `/`. All methods raise OSError."""

    __slots__ = ("_top",)

    def __init__(self, top: Path | int) -> None:
        """`top`: a descriptor that the caller keeps open, or a path of which the tree's owner controls no part."""
        self._top = top

    def host_path(self) -> Path:
        """Return the path of the top itself, for mount options, messages and renames. Never append a name to it."""
        assert isinstance(self._top, Path), "this root has only a descriptor"
        return self._top

    def open_top(self) -> AbstractContextManager[int]:
        """Hold a descriptor of the top for the length of a block. It may be an O_PATH descriptor."""
        if isinstance(self._top, int):
            return nullcontext(self._top)
        return open_descriptor(self._top, os.O_PATH | os.O_DIRECTORY)

    def open_file(self, path: str, *, follow: bool = True) -> BufferedReader:
        """Open a regular file for reading. Any other kind of entry is an error (EINVAL), and is not opened."""
        with self.open_top() as top:
            handle = openat2.open_in_root(top, path, os.O_PATH | (0 if follow else os.O_NOFOLLOW))
        with closing_fd(handle):
            if not stat.S_ISREG(os.fstat(handle).st_mode):
                raise OSError(errno.EINVAL, "Not a regular file", path)
            return open(f"/proc/self/fd/{handle}", "rb")

    def has_directory(self, path: str) -> bool:
        """Whether the entry at this path is a directory, and no link to one."""
        return self.stat_directory(path) is not None

    def stat_directory(self, path: str) -> os.stat_result | None:
        """Return the attributes of the directory at this path, or None for a link or any other entry."""
        with self.open_top() as top:
            try:
                directory = openat2.open_in_root(top, path, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW)
            except VANISHED:
                return None
        with closing_fd(directory):
            return os.fstat(directory)

    def names(self) -> list[str]:
        """List the names in the top directory."""
        with self.open_top() as top, closing_fd(os.open(".", os.O_RDONLY | os.O_CLOEXEC, dir_fd=top)) as readable:
            return os.listdir(readable)

    def is_empty(self) -> bool:
        with closing(self.walk()) as directories:
            return next(next(directories).entries(), None) is None

    def clear(self) -> None:
        """Remove all that is below the top."""
        with closing(self.walk()) as directories:
            top = next(directories)
            for name in os.listdir(top.fd):
                remove_at(top.fd, name)

    def walk(self) -> Generator[Directory]:
        """See `walk.walk`."""
        with self.open_top() as top:
            yield from walk(top)

    def walk_entries(self) -> Generator[tuple[Directory, Entry]]:
        """See `walk.walk_entries`."""
        with self.open_top() as top:
            yield from walk_entries(top)


def as_root(top: Root | Path) -> Root:
    """For functions that also take directories that the engine renames and mounts by their paths, such as layers."""
    return top if isinstance(top, Root) else Root(top)
