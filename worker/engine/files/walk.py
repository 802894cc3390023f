"""The one way to read a directory tree that a container, an image or a client controls. Blocking.

Each directory is opened by one name in its parent's descriptor, and no link is followed. So a walk stays in its tree,
whatever other processes rename or link meanwhile. The rules are the same for every caller:

- An entry that vanishes during the walk is left out. Every other error fails the walk.
- A walk reaches any depth with a bounded number of descriptors, so sizes are right for every tree. But no path is
  longer than `limits.PATH_MAX`, because no archive with such a name can be unpacked: asking for one fails.
"""

import os
from collections import deque
from collections.abc import Generator, Iterator
from contextlib import closing
from typing import Final, NamedTuple

from api.errors import InvalidArgument
from worker.engine.files import limits

VANISHED: Final = (FileNotFoundError, NotADirectoryError)
"""The errors for an entry that was removed, or replaced with another kind, after it was listed."""
_OPEN_LEVELS: Final = 32
"""The directories down to this depth stay open while the walk is below them."""
_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_CLOSED: Final = -1


class Entry(NamedTuple):
    """An entry as its directory lists it. A link is neither a directory nor a file."""

    name: str
    is_directory: bool
    is_file: bool


class Directory:
    """A directory that a walk has reached. It can be used until the walk goes on."""

    def __init__(self, fd: int, name: str, parent: Directory | None) -> None:
        self.fd = fd
        self.name = name
        self.depth: int = 0 if parent is None else parent.depth + 1
        self.pending: deque[Entry] = deque()
        """The entries that the walk has yet to visit."""
        self._path: str = "" if parent is None else parent.join(name)

    @property
    def path(self) -> str:
        """The path from the top of the walk, which has the path "". Raises InvalidArgument if it is too long."""
        return _check_length(self._path)

    def path_of(self, name: str) -> str:
        """Return the path of an entry. Raises InvalidArgument if it is too long."""
        return _check_length(self.join(name))

    def join(self, name: str) -> str:
        """As `path_of`, but a path stops growing beyond the limit, where the kernel refuses it anyway. Otherwise the
        time of a walk would be quadratic in its depth."""
        if len(self._path) > limits.PATH_MAX:
            return self._path
        return f"{self._path}/{name}" if self._path else name

    def entries(self) -> Iterator[Entry]:
        """List the entries in no particular order, as far as the caller reads."""
        with os.scandir(self.fd) as listing:
            for entry in listing:
                yield Entry(entry.name, entry.is_dir(follow_symlinks=False), entry.is_file(follow_symlinks=False))

    def stat(self, name: str) -> os.stat_result | None:
        """Return the attributes of an entry itself, or None if it has vanished."""
        try:
            return os.stat(name, dir_fd=self.fd, follow_symlinks=False)
        except VANISHED:
            return None

    def descend(self, entry: Entry) -> None:
        """Have `walk` visit this subdirectory later."""
        self.pending.append(entry)


def walk(top: int) -> Generator[Directory]:
    """Yield the directory `top`, and then depth first each one that the caller passes to `Directory.descend`."""
    with closing(Position(top)) as position:
        yield position.levels[0]
        while position.levels:
            directory = position.levels[-1]
            if not directory.pending:
                position.leave()
            elif (child := position.enter(directory.pending.popleft().name)) is not None:
                yield child


def walk_entries(top: int) -> Generator[tuple[Directory, Entry]]:
    """Yield all entries below `top`, sorted by the bytes of their names. A directory's content follows it directly."""
    with closing(Position(top)) as position:
        plan_all(position.levels[0])
        while position.levels:
            directory = position.levels[-1]
            if not directory.pending:
                position.leave()
                continue
            entry = directory.pending.popleft()
            yield directory, entry
            if entry.is_directory and (child := position.enter(entry.name)) is not None:
                plan_all(child)


def plan_all(directory: Directory) -> None:
    """Make all entries pending, sorted by the bytes of their names."""
    directory.pending.extend(sorted(directory.entries(), key=lambda entry: os.fsencode(entry.name)))


def _check_length(path: str) -> str:
    # A character has at most 4 bytes, so most paths need not be encoded.
    if len(path) > limits.PATH_MAX // 4 and len(os.fsencode(path)) > limits.PATH_MAX:
        raise InvalidArgument(f"the path {path[:64]!r}... is longer than {limits.PATH_MAX} bytes")
    return path


class Position:
    """The directories from the top of a walk down to the current one. A copy moves two of them in step."""

    def __init__(self, top: int) -> None:
        self.levels = [Directory(os.open(".", _DIRECTORY, dir_fd=top), "", None)]
        self._closed: dict[int, os.stat_result] = {}
        """The attributes of the directories that are closed for now, by depth."""

    def enter(self, name: str) -> Directory | None:
        """Go down to a subdirectory. Returns None if it has vanished."""
        parent = self.levels[-1]
        try:
            child = Directory(os.open(name, _DIRECTORY, dir_fd=parent.fd), name, parent)
        except VANISHED:
            return None
        self.levels.append(child)
        if parent.depth > _OPEN_LEVELS:
            self._closed[parent.depth] = os.fstat(parent.fd)
            _close_directory(parent)
        return child

    def leave(self) -> None:
        """Go up to the nearest directory that still exists."""
        child = self.levels.pop()
        try:
            if self.levels and self.levels[-1].fd == _CLOSED and not self._reopen_from_below(child):
                self._reopen_from_above()
        finally:
            _close_directory(child)

    def _reopen_from_below(self, child: Directory) -> bool:
        """Return False if the child was moved, so that `..` is another directory."""
        parent = self.levels[-1]
        try:
            parent.fd = os.open("..", _DIRECTORY, dir_fd=child.fd)
        except VANISHED:
            return False
        if os.path.samestat(os.fstat(parent.fd), self._closed.pop(parent.depth)):
            return True
        _close_directory(parent)
        return False

    def _reopen_from_above(self) -> None:
        closed = self.levels[_OPEN_LEVELS + 1 :]
        del self.levels[_OPEN_LEVELS + 1 :]
        for directory in closed:
            reopened = self.enter(directory.name)
            if reopened is None:
                return
            reopened.pending = directory.pending

    def close(self) -> None:
        while self.levels:
            _close_directory(self.levels.pop())


def _close_directory(directory: Directory) -> None:
    if directory.fd != _CLOSED:
        os.close(directory.fd)
        directory.fd = _CLOSED
