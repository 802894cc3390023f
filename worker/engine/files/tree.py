"""Whole directory trees by descriptors: removal and copy, safe from symbolic links and concurrent renames.

Invariant: every entry is reached by a directory descriptor and a single name component, and never followed.
"""

import contextlib
import errno
import os
import stat
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import msgspec

from base.usernamespace import is_in_user_namespace
from worker.engine.files.descriptors import closing_fd
from worker.engine.files.openat2 import open_directory, reopen
from worker.engine.files.overlayxattrs import OPAQUE, PREFIX, PRIVATE
from worker.engine.files.walk import VANISHED, Position, plan_all

_DEPTH_MAX = 128
"""Directories held open on the way down. Deeper directories are moved up first, so depth costs no descriptors."""
_COPY_CHUNK = 1 << 20
_STAT_BLOCK = 512
_ELSEWHERE = {PREFIX + "redirect", PREFIX + "metacopy"}
"""Marks of entries whose name or content lies in a layer below."""
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


def remove_tree(path: Path) -> None:
    """Remove a file or a whole tree, if it exists. Mount points inside are an error (EBUSY)."""
    try:
        parent = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except FileNotFoundError:
        return
    try:
        remove_at(parent, path.name)
    finally:
        os.close(parent)


def remove_at(directory: int, name: str) -> None:
    """Remove entry `name` of a directory with everything below, if it exists."""
    _check_name(name)
    try:
        os.unlink(name, dir_fd=directory)
        return
    except FileNotFoundError:
        return
    except OSError as error:
        if error.errno == errno.EROFS and name not in os.listdir(directory):
            return  # a read-only disk refuses before it looks for the entry
        if error.errno not in (errno.EISDIR, errno.EPERM):
            raise
    with closing_fd(os.open(name, _DIRECTORY, dir_fd=directory)) as top:
        # Directories too deep are moved to the top: go down again until nothing had to be moved.
        while _empty_directory(top, top, 0):
            pass
    os.rmdir(name, dir_fd=directory)


def _check_name(name: str) -> None:
    """The kernel ignores the directory for an absolute path, and follows `..` and links in a relative one."""
    if name in ("", ".", "..") or "/" in name:
        raise OSError(errno.EINVAL, "Invalid file name", name)


def _empty_directory(directory: int, top: int, depth: int) -> int:
    """Remove everything in `directory`; returns how many too deep directories were moved to `top` instead."""
    moved = 0
    with os.scandir(directory) as entries:
        names = [(entry.name, entry.is_dir(follow_symlinks=False)) for entry in entries]
    for name, is_directory in names:
        if not is_directory:
            os.unlink(name, dir_fd=directory)
            continue
        if depth >= _DEPTH_MAX:
            os.rename(name, f".moved-{directory}-{moved}-{os.urandom(4).hex()}", src_dir_fd=directory, dst_dir_fd=top)
            moved += 1
            continue
        child = os.open(name, _DIRECTORY, dir_fd=directory)
        try:
            moved += _empty_directory(child, top, depth + 1)
        finally:
            os.close(child)
        os.rmdir(name, dir_fd=directory)
    return moved


class Copying(msgspec.Struct, frozen=True):
    """How a tree is copied."""

    live: bool = False
    """Processes may be changing the tree: entries that disappear meanwhile are left out."""
    overlay: bool = False
    """Source and copy are upper directories of overlayfs: entries hiding layers below come along."""
    owner: Callable[[int, int], tuple[int, int]] = lambda uid, gid: (uid, gid)
    """From the original's owner to the copy's."""
    on_progress: Callable[[int], None] | None = None
    """Hears of the bytes of each file."""


def copy_tree(source: int, target: int, how: Copying | None = None) -> None:
    """Copy the content of directory `source` into directory `target`: owners, modes, times, extended attributes, hard
    links within the tree, holes, and special files. Existing entries of the same name are an error (FileExistsError).
    The attributes of `source` itself go to `target` too."""
    with contextlib.closing(Position(source)) as reading, contextlib.closing(Position(target)) as writing:
        _Copier(reading, writing, how or Copying()).run()


class _Copier:
    """Copies a tree."""

    def __init__(self, reading: Position, writing: Position, how: Copying) -> None:
        self._reading = reading
        self._writing = writing
        self._top = writing.levels[0].fd
        self._how = how
        self._links: dict[tuple[int, int], str] = {}
        """Where files with several names were put first."""
        self._gone: tuple[type[OSError], ...] = VANISHED if how.live else ()

    def run(self) -> None:
        plan_all(self._reading.levels[0])
        while self._reading.levels:
            if len(self._writing.levels) < len(self._reading.levels):
                raise FileNotFoundError(errno.ENOENT, "A directory of the copy was removed")
            source = self._reading.levels[-1]
            target = self._writing.levels[-1]
            if not source.pending:
                with contextlib.suppress(*self._gone):
                    self._finish_directory(source.fd, target.fd)
                self._leave_directory()
                continue
            name = source.pending.popleft().name
            with contextlib.suppress(*self._gone):
                self._copy_entry(source.fd, target.fd, name, source.join(name))

    def _enter_directory(self, target: int, name: str) -> None:
        directory = self._reading.enter(name)
        if directory is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), name)
        os.mkdir(name, 0o700, dir_fd=target)
        self._writing.enter(name)
        plan_all(directory)

    def _leave_directory(self) -> None:
        """A position goes up further than one level if directories above it have vanished."""
        self._reading.leave()
        while len(self._writing.levels) > len(self._reading.levels):
            self._writing.leave()

    def _finish_directory(self, source: int, target: int) -> None:
        info = os.stat(source)
        os.fchown(target, *self._how.owner(info.st_uid, info.st_gid))
        os.fchmod(target, stat.S_IMODE(info.st_mode))
        self._copy_xattrs(f"/proc/self/fd/{source}/.", f"/proc/self/fd/{target}/.")
        os.utime(target, ns=(info.st_atime_ns, info.st_mtime_ns))

    def _copy_entry(self, source: int, target: int, name: str, path: str) -> None:
        info = os.stat(name, dir_fd=source, follow_symlinks=False)
        if stat.S_ISDIR(info.st_mode):
            self._enter_directory(target, name)
            return
        seen = self._links.get((info.st_dev, info.st_ino)) if info.st_nlink > 1 else None
        if seen is not None:
            link_in_root(self._top, seen, target, name)
            return
        self._copy_single(source, target, name, info)
        if info.st_nlink > 1:
            self._links[(info.st_dev, info.st_ino)] = path

    def _copy_single(self, source: int, target: int, name: str, info: os.stat_result) -> None:
        if self._how.overlay:
            _check_is_here(f"/proc/self/fd/{source}/{name}")
        times = (info.st_atime_ns, info.st_mtime_ns)
        look = Attributes(self._how.owner(info.st_uid, info.st_gid), stat.S_IMODE(info.st_mode), times)
        copy_entry(source, name, target, name, info, look)
        if self._how.on_progress is not None:
            self._how.on_progress(info.st_size)

    def _copy_xattrs(self, source: str, target: str) -> None:
        copy_xattrs(source, target)
        if not self._how.overlay:
            return
        _check_is_here(source)
        if OPAQUE in os.listxattr(source, follow_symlinks=False):
            os.setxattr(target, OPAQUE, os.getxattr(source, OPAQUE, follow_symlinks=False), follow_symlinks=False)


def link_in_root(root: int, path: str, directory: int, name: str) -> None:
    """Give the entry at `path` below `root` a further name in `directory`. link(2) itself would follow a symbolic link
    that a container has put in place of a parent, and so give the container a file of the host."""
    above, _, base = path.rpartition("/")
    with closing_fd(open_directory(root, above)) as parent:
        os.link(base, name, src_dir_fd=parent, dst_dir_fd=directory, follow_symlinks=False)


def _check_is_here(path: str) -> None:
    """Of an entry of an upper directory. Raises OSError."""
    if not _ELSEWHERE.isdisjoint(os.listxattr(path, follow_symlinks=False)):
        raise OSError(errno.ENOTSUP, "overlayfs keeps part of it in a layer below", os.path.realpath(path))


class Attributes(NamedTuple):
    """The attributes of a copy."""

    owner: tuple[int, int]
    mode: int
    times: tuple[int, int]
    """Of access and change, in nanoseconds."""


def copy_entry(
    source: int,
    name: str,
    target: int,
    new: str,
    info: os.stat_result,
    look: Attributes,
) -> None:
    """Copy entry `name` (no directory, with the attributes `info`) to entry `new` of another directory.

    Raises OSError; FileExistsError for an existing `new`.
    """
    _check_name(name)
    _check_name(new)
    if stat.S_ISREG(info.st_mode):
        _copy_file(source, name, target, new, info, look)
        return
    if stat.S_ISLNK(info.st_mode):
        os.symlink(os.readlink(name, dir_fd=source), new, dir_fd=target)
    elif not make_node(target, new, stat.S_IFMT(info.st_mode), info.st_rdev):
        return
    os.chown(new, *look.owner, dir_fd=target, follow_symlinks=False)
    if not stat.S_ISLNK(info.st_mode):
        chmod_at(target, new, look.mode)
    copy_xattrs(f"/proc/self/fd/{source}/{name}", f"/proc/self/fd/{target}/{new}")
    os.utime(new, ns=look.times, dir_fd=target, follow_symlinks=False)


def make_node(directory: int, name: str, kind: int, device: int) -> bool:
    """Make a device node or pipe with mode 0600. Raises OSError.

    Returns False for a device node in a user namespace, where the kernel refuses them. Callers go on without it, as
    dockerd does: many base images have nodes in /dev, which a container never sees.
    """
    try:
        os.mknod(name, kind | 0o600, device, dir_fd=directory)
    except PermissionError:
        if kind in (stat.S_IFCHR, stat.S_IFBLK) and device and is_in_user_namespace():
            return False
        raise
    return True


def _copy_file(
    source: int,
    name: str,
    target: int,
    new: str,
    info: os.stat_result,
    look: Attributes,
) -> None:
    """By descriptors throughout: of a thousand small files, each look-up of a name is felt."""
    # A running container may have replaced the file with a device or a pipe.
    handle = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=source)
    reader = reopen(handle, name, os.O_RDONLY | os.O_NONBLOCK)
    try:
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
        writer = os.open(new, flags, look.mode & 0o777, dir_fd=target)
        try:
            if info.st_blocks * _STAT_BLOCK < info.st_size:
                _copy_around_holes(reader, writer, info.st_size)
            else:
                chunk = min(info.st_size + 1, _COPY_CHUNK)  # a buffer of a megabyte costs more than a small file
                while data := os.read(reader, chunk):
                    write_all(writer, data)
                    if len(data) < chunk:
                        break
            target_stat = os.fstat(writer)
            if (target_stat.st_uid, target_stat.st_gid) != look.owner:
                os.fchown(writer, *look.owner)  # takes some bits away
                os.fchmod(writer, look.mode)
            elif stat.S_IMODE(target_stat.st_mode) != look.mode:
                os.fchmod(writer, look.mode)
            copy_xattrs(reader, writer)
            os.utime(writer, ns=look.times)
        finally:
            os.close(writer)
    finally:
        os.close(reader)


def _copy_around_holes(reader: int, writer: int, size: int) -> None:
    os.ftruncate(writer, size)
    end = 0
    while end < size:
        try:
            start = os.lseek(reader, end, os.SEEK_DATA)
            end = os.lseek(reader, start, os.SEEK_HOLE)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            return  # a hole to the end
        os.lseek(reader, start, os.SEEK_SET)
        os.lseek(writer, start, os.SEEK_SET)
        while start < end and (data := os.read(reader, min(end - start, _COPY_CHUNK))):
            write_all(writer, data)
            start += len(data)


def write_all(fd: int, data: bytes | memoryview) -> None:
    """write(2) until all bytes are written."""
    view = memoryview(data)
    while view:
        view = view[os.write(fd, view) :]


def chmod_at(directory: int, name: str, mode: int) -> None:
    """Permission bits of an entry, by a descriptor of the entry itself: a link put in its place meanwhile is not
    followed."""
    fd = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=directory)
    try:
        os.chmod(f"/proc/self/fd/{fd}", mode)
    finally:
        os.close(fd)


def copy_xattrs(source: str | int, target: str | int) -> None:
    """Extended attributes of an entry, by path or descriptor, without overlayfs's own. A file system without extended
    attributes loses them silently."""
    followed = isinstance(source, int)  # a descriptor is no link
    with contextlib.suppress(OSError):
        for key in os.listxattr(source, follow_symlinks=followed):
            if key.startswith(PRIVATE):
                continue
            with contextlib.suppress(OSError):
                value = os.getxattr(source, key, follow_symlinks=followed)
                os.setxattr(target, key, value, follow_symlinks=followed)
