"""Makes new files of a mounted root outside the mount, and moves them in after the unmount. Blocking.

This is faster: creating a file in overlayfs takes twice as long. It also allows hard links to files outside the root.
"""

import contextlib
import os
import posixpath
from collections.abc import Iterator
from pathlib import Path

from worker.engine.files.descriptors import closing_fd, directory_fd
from worker.engine.files.openat2 import open_directory
from worker.engine.files.root import Root


class Staging:
    """The new files of one root. A directory that gets such files must also be changed in the mounted root, so that the
    upper directory contains it. Its times stay as they are then."""

    def __init__(self, directory: Path) -> None:
        """`directory`: an empty directory of the upper directory's file system."""
        self.directory = directory
        self.lent = False
        """Some files have a name elsewhere, too."""
        self._paths: list[str] = []
        self._links: list[tuple[str, str]] = []

    def stage_directory(self, path: str) -> str:
        """A directory in `directory` for new entries of a directory of the root."""
        name = str(len(self._paths))
        (self.directory / name).mkdir(0o700)
        self._paths.append(path)
        return name

    def link(self, first: str, second: str) -> None:
        """Make `second` a hard link to `first`. One of the two paths is here, the other is in the root and was removed
        there."""
        self._links.append((first, second))

    @property
    def used(self) -> bool:
        return bool(self._paths)

    def move_in(self, upper: Path) -> None:
        """Once the root is not mounted. Raises OSError."""
        with directory_fd(upper) as top:
            for number, path in enumerate(self._paths):
                staged = self.directory / str(number)
                with _open_for_change(top, path) as into:
                    for name in Root(staged).names():
                        os.rename(staged / name, name, dst_dir_fd=into)
            for first, second in self._links:
                above, name = posixpath.split(first)
                path, other = posixpath.split(second)
                with closing_fd(open_directory(top, above)) as source, _open_for_change(top, path) as into:
                    with contextlib.suppress(FileNotFoundError):
                        os.unlink(other, dir_fd=into)  # the whiteout that hides the earlier file
                    os.link(name, other, src_dir_fd=source, dst_dir_fd=into, follow_symlinks=False)
        self._paths.clear()


@contextlib.contextmanager
def _open_for_change(top: int, path: str) -> Iterator[int]:
    with closing_fd(open_directory(top, path)) as directory:
        info = os.fstat(directory)
        yield directory
        os.utime(directory, ns=(info.st_atime_ns, info.st_mtime_ns))
