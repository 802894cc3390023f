"""Copies a directory into an existing directory, which may contain some of the same files. Blocking."""

import contextlib
import os
import stat
from collections.abc import Sequence

from api.errors import InvalidArgument
from worker.engine.builder.steps.fileattrs import FileAttrs
from worker.engine.builder.steps.sources import Source
from worker.engine.builder.steps.staging import Staging
from worker.engine.files.descriptors import closing_fd, directory_fd
from worker.engine.files.openat2 import open_directory
from worker.engine.files.root import Root
from worker.engine.files.tree import Attributes, copy_entry, link_in_root, remove_at


def merge(what: Source, origin: int, target: int, look: FileAttrs, aside: Staging | None, path: str) -> None:
    """Copy the content of `origin` into `target`, whose path in its root is `path`. New files may be made in `aside`.
    Raises InvalidArgument, OSError."""
    with directory_fd(aside.directory) if aside is not None else contextlib.nullcontext(-1) as beside:
        _Merge(what, origin, target, look, aside, beside, path).run()


class _Merge:
    def __init__(
        self, what: Source, origin: int, target: int, look: FileAttrs, aside: Staging | None, beside: int, top: str
    ) -> None:
        self._what = what
        self._origin = origin
        self._target = target
        self._look = look
        self._aside = aside
        self._beside = beside
        self._top = top
        self._made: list[tuple[int, str, os.stat_result]] = []
        """New directories: descriptor of the directory above, path below it, and attributes of the source."""
        self._first: dict[tuple[int, int], tuple[int, str, str]] = {}
        """First copies of files with hard links: descriptor of the directory above, path below it, and path in the
        source."""

    def run(self) -> None:
        pending: list[tuple[str, str | None]] = [("", None)]  # a list, not recursion: depth costs memory only
        while pending:
            pending += self._copy_directory(*pending.pop())
        # set last, because every new file changes the times of its directory
        for base, path, info in reversed(self._made):
            with closing_fd(open_directory(base, path)) as fd:
                os.fchown(fd, *self._look.owner_of(info))
                os.fchmod(fd, self._look.mode(info.st_mode))
                os.utime(fd, ns=(info.st_mtime_ns, info.st_mtime_ns))

    def _copy_directory(self, where: str, fresh: str | None) -> list[tuple[str, str | None]]:
        """Copy the entries of a directory. `fresh`: the directory's path in `aside`; None if the directory is in the
        root. Returns the subdirectories in the same form."""
        with closing_fd(open_directory(self._origin, where)) as source:
            names = [name for name in sorted(Root(source).names()) if not self._what.excluded(_join_path(where, name))]
            if fresh is not None:
                return self._copy_entries(source, names, where, self._beside, fresh)
            if self._aside is None:
                return self._copy_entries(source, names, where, self._target, where)
            with closing_fd(open_directory(self._target, where)) as target:
                there = set(Root(target).names())
                below = self._copy_entries(
                    source, [name for name in names if name in there], where, self._target, where
                )
                new = [name for name in names if name not in there]
                if new:
                    os.utime(target)  # as new entries would
                    below += self._copy_entries(
                        source, new, where, self._beside, self._aside.stage_directory(_join_path(self._top, where))
                    )
            return below

    def _copy_entries(
        self, source: int, names: Sequence[str], where: str, base: int, destination: str
    ) -> list[tuple[str, str | None]]:
        """Copy some entries to directory `path` of `base`. Returns as `_copy_directory`."""
        below: list[tuple[str, str | None]] = []
        with closing_fd(open_directory(base, destination)) as into:
            for name in names:
                info = os.stat(name, dir_fd=source, follow_symlinks=False)
                path, new = _join_path(where, name), _join_path(destination, name)
                if stat.S_ISDIR(info.st_mode):
                    _make_directory(into, name, path, replaces=self._look.replaces)
                    self._made.append((base, new, info))
                    below.append((path, new if base == self._beside else None))
                else:
                    self._copy_file(source, name, info, into, (base, new, path))
        return below

    def _copy_file(self, source: int, name: str, info: os.stat_result, into: int, where: tuple[int, str, str]) -> None:
        """Copy a file into the directory `into`. Hard links stay hard links."""
        first = self._first.setdefault((info.st_dev, info.st_ino), where) if info.st_nlink > 1 else where
        if first == where:
            if where[0] != self._beside or not self._try_hard_link(source, name, info, into):
                copy_one(source, name, info, into, name, self._look)
            return
        make_way(into, name, self._look)
        if first[0] == where[0]:
            link_in_root(first[0], first[1], into, name)
        elif self._aside is not None:
            self._aside.link(_join_path(self._top, first[2]), _join_path(self._top, where[2]))

    def _try_hard_link(self, source: int, name: str, info: os.stat_result, into: int) -> bool:
        """Make a hard link instead of a copy, if possible. Returns whether this was possible."""
        if self._aside is None or not self._what.lent or not stat.S_ISREG(info.st_mode):
            return False
        wanted = (*self._look.owner_of(info), self._look.mode(info.st_mode))
        if wanted != (info.st_uid, info.st_gid, stat.S_IMODE(info.st_mode)):
            return False
        try:
            os.link(name, name, src_dir_fd=source, dst_dir_fd=into, follow_symlinks=False)
        except OSError:  # the file has the highest possible number of links
            return False
        self._aside.lent = True
        return True


def _join_path(above: str, name: str) -> str:
    return f"{above}/{name}" if above else name


def _is_own_directory(target: int, name: str) -> bool:
    """Whether this name is a directory, and not a link to a directory. Raises FileNotFoundError."""
    return stat.S_ISDIR(os.stat(name, dir_fd=target, follow_symlinks=False).st_mode)


def _make_directory(target: int, name: str, path: str, *, replaces: bool) -> None:
    """Make a directory with this name. With `replaces`, it may replace anything else."""
    with contextlib.suppress(FileNotFoundError):
        if _is_own_directory(target, name):
            return
        if not replaces:
            raise InvalidArgument(f"cannot copy to non-directory: {path}")
        os.unlink(name, dir_fd=target)
    os.mkdir(name, 0o700, dir_fd=target)


def make_way(target: int, name: str, look: FileAttrs) -> None:
    """Remove whatever has this name, to replace it with an entry other than a directory."""
    if not look.replaces:
        with contextlib.suppress(FileNotFoundError):
            if _is_own_directory(target, name):
                raise InvalidArgument(f"cannot replace directory {name} with a file")
    remove_at(target, name)  # a directory too


def copy_one(origin: int, name: str, info: os.stat_result, target: int, new: str, look: FileAttrs) -> None:
    """Copy an entry other than a directory. It replaces whatever has its name."""
    attributes = Attributes(look.owner_of(info), look.mode(info.st_mode), (info.st_mtime_ns, info.st_mtime_ns))
    try:
        copy_entry(origin, name, target, new, info, attributes)
    except FileExistsError:
        make_way(target, new, look)
        copy_entry(origin, name, target, new, info, attributes)
