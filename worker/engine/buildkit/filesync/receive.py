"""Receives a directory from a client: first the entries, then the data of requested files. Blocking.

Invariant: nothing is written outside the directory. Each entry's name is a single component. The entry is made in an
open directory that was made here before, and links are never followed.

Data of a file is not requested if the earlier version of the directory has the same file (size, time, mode), and the
time is not a whole second. Such a file is linked, or stays if the earlier directory becomes the new one. Files are
replaced and never changed, because they may have hard links elsewhere.
"""

import contextlib
import os
import stat
from collections.abc import Sequence
from pathlib import Path

import msgspec

from api.errors import InvalidArgument, Upstream
from worker.engine.buildkit import modes
from worker.engine.buildkit.session_messages import DATA, ERR, STAT, Packet, Stat
from worker.engine.files import limits
from worker.engine.files.openat2 import open_in_root
from worker.engine.files.root import Root
from worker.engine.files.tree import make_node, remove_at, write_all
from worker.engine.files.writeback import LONG, begin_writeback

DEPTH_MAX = 200
"""Nested directories. Each level needs an open descriptor."""
OPEN_MAX = 64
"""Files whose data can arrive at the same time; clients send four."""
_SECOND_NS = 1_000_000_000
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class _Above(msgspec.Struct):
    """A directory above the present entry."""

    name: str
    made: int
    before: int
    """Descriptor of the same directory in the earlier version; -1 for a new directory."""
    modified_ns: int
    left: set[str] = msgspec.field(default_factory=set)
    """Earlier entries that were not received yet. They are removed at the end."""


class Receiver:
    """Fills one directory. Must be closed."""

    def __init__(self, root: Path, before: Path | None = None) -> None:
        """`root`: an empty directory, or an earlier version to update. `before`: an earlier version that must not
        change, on the same file system."""
        self._above = [_Above("", os.open(root, _DIRECTORY), os.open(before, _DIRECTORY) if before else -1, 0)]
        self._above[0].left.update(Root(root).names())
        self._root = os.dup(self._above[0].made)
        self._wanted: dict[int, Stat] = {}
        self._open: dict[int, int] = {}
        self._entries = 0
        self._listing_complete = False
        self.received = 0
        """Received bytes of file data."""
        self.size = 0
        """Bytes of all files."""

    @property
    def complete(self) -> bool:
        return self._listing_complete and not self._wanted

    def process_packets(self, packets: Sequence[Packet]) -> list[int]:
        """Process packets; returns the ids of files to request. Raises InvalidArgument, Upstream, OSError."""
        requested: list[int] = []
        for packet in packets:
            if packet.type == DATA:
                self._take_data(packet)
            elif packet.type == STAT and not self._listing_complete:
                if packet.stat is None:
                    self._listing_complete = True
                    self._leave_directories(0)
                    _remove_left(self._above[0])
                elif self._take_entry(packet.stat):
                    self._wanted[self._entries] = packet.stat
                    requested.append(self._entries)
                self._entries += 1
            elif packet.type == ERR:
                raise Upstream(f"the client can't send its files: {os.fsdecode(packet.data)}")
        return requested

    def close(self) -> None:
        for above in self._above:
            _close_directory(above)
        for fd in (self._root, *self._open.values()):
            os.close(fd)
        self._above, self._open = [], {}

    # --- entries ---

    def _take_entry(self, entry: Stat) -> bool:
        """Make an entry; returns True for a file whose data must be requested."""
        if self._entries >= limits.MEMBERS_MAX:
            raise InvalidArgument(f"a build context can't have more than {limits.MEMBERS_MAX} files")
        *parents, name = _split_path(entry.path)
        if parents != [above.name for above in self._above[1 : len(parents) + 1]]:
            raise InvalidArgument(f"{entry.path!r} came before its directory")
        self._leave_directories(len(parents))
        parent, kind = self._above[-1], modes.kind_of(entry.mode)
        stays = False
        if name in parent.left:
            parent.left.remove(name)
            stays = _can_keep(parent.made, name, entry)
            if not stays:
                remove_at(parent.made, name)
        try:
            if kind == modes.DIRECTORY:
                self._enter_directory(parent, name, entry, stays=stays)
            elif kind == modes.LINK:
                os.symlink(entry.linkname, name, dir_fd=parent.made)
                os.utime(name, ns=(entry.modified_ns,) * 2, dir_fd=parent.made, follow_symlinks=False)
            elif kind:
                _make_special(parent.made, name, entry)
            elif entry.linkname:
                self._make_hard_link(parent, name, entry)
            else:
                self._count_against_limits(entry)
                return not stays and self._begin_file(parent, name, entry)
        except FileExistsError:
            raise InvalidArgument(f"{entry.path!r} came twice") from None
        return False

    def _enter_directory(self, parent: _Above, name: str, entry: Stat, *, stays: bool) -> None:
        if len(self._above) > DEPTH_MAX:
            raise InvalidArgument(f"more than {DEPTH_MAX} directories inside each other: {entry.path[:200]!r}")
        if not stays:
            os.mkdir(name, 0o700, dir_fd=parent.made)
        new_directory = os.open(name, _DIRECTORY, dir_fd=parent.made)
        before = -1
        if parent.before >= 0:
            with contextlib.suppress(OSError):  # none, or something else
                before = os.open(name, _DIRECTORY, dir_fd=parent.before)
        self._above.append(
            _Above(name, new_directory, before, entry.modified_ns, set(Root(new_directory).names()) if stays else set())
        )
        os.fchmod(new_directory, modes.to_unix_permissions(entry.mode))

    def _leave_directories(self, depth: int) -> None:
        """Close the directories below this depth, which are complete."""
        while len(self._above) > depth + 1:
            above = self._above.pop()
            _remove_left(above)
            os.utime(above.made, ns=(above.modified_ns, above.modified_ns))
            _close_directory(above)

    def _make_hard_link(self, parent: _Above, name: str, entry: Stat) -> None:
        """Make a hard link to a file that was received before."""
        *parents, first = _split_path(entry.linkname)
        directory = open_in_root(self._root, "/".join(parents), _DIRECTORY)
        try:
            if not stat.S_ISREG(os.stat(first, dir_fd=directory, follow_symlinks=False).st_mode):
                raise InvalidArgument(f"{entry.path!r} is a hard link to something other than a file")
            os.link(first, name, src_dir_fd=directory, dst_dir_fd=parent.made, follow_symlinks=False)
        except FileNotFoundError:
            raise InvalidArgument(f"{entry.path!r} is a hard link to a file that was not sent") from None
        finally:
            os.close(directory)

    def _count_against_limits(self, entry: Stat) -> None:
        self.size += max(entry.size, 0)
        if self.size > limits.UNPACKED_MAX:
            raise InvalidArgument(f"a build context can't have more than {limits.UNPACKED_MAX} bytes")

    def _begin_file(self, parent: _Above, name: str, entry: Stat) -> bool:
        if parent.before >= 0 and _is_unchanged(parent.before, name, entry):
            try:
                os.link(name, name, src_dir_fd=parent.before, dst_dir_fd=parent.made, follow_symlinks=False)
                return False
            except FileExistsError:
                raise
            except OSError:
                pass  # the file has the highest possible number of links
        fd = os.open(name, os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_CLOEXEC, 0o600, dir_fd=parent.made)
        try:
            _set_file_attributes(fd, entry)
        finally:
            os.close(fd)
        return entry.size != 0

    # --- data ---

    def _take_data(self, packet: Packet) -> None:
        entry = self._wanted.get(packet.id)
        if entry is None:
            raise InvalidArgument("the client sent a file that was not requested")
        fd = self._open.get(packet.id)
        if fd is None:
            if len(self._open) >= OPEN_MAX:
                raise InvalidArgument("the client sends too many files at once")
            fd = open_in_root(self._root, entry.path, os.O_WRONLY | os.O_NOFOLLOW)
            self._open[packet.id] = fd
        if packet.data:
            self.received += len(packet.data)
            if self.received > limits.UNPACKED_MAX:
                raise InvalidArgument(f"a build context can't have more than {limits.UNPACKED_MAX} bytes")
            write_all(fd, packet.data)
            return
        del self._wanted[packet.id], self._open[packet.id]
        try:
            _set_file_attributes(fd, entry)
            if entry.size >= LONG:
                begin_writeback(fd)
        finally:
            os.close(fd)


def _split_path(path: str) -> list[str]:
    """The components of a relative path. Raises InvalidArgument for impossible names."""
    parts = path.split("/")
    if any(part in ("", ".", "..") or "\0" in part for part in parts) or len(path) > limits.PATH_MAX:
        raise InvalidArgument(f"a build context can't have a file {path[:200]!r}")
    return parts


def _close_directory(above: _Above) -> None:
    os.close(above.made)
    if above.before >= 0:
        os.close(above.before)


def _remove_left(above: _Above) -> None:
    for name in above.left:
        remove_at(above.made, name)
    above.left.clear()


def _can_keep(directory: int, name: str, entry: Stat) -> bool:
    """Whether the existing file equals the received entry. An existing directory always stays."""
    if modes.kind_of(entry.mode) == modes.DIRECTORY:
        return stat.S_ISDIR(os.stat(name, dir_fd=directory, follow_symlinks=False).st_mode)
    return not modes.kind_of(entry.mode) and not entry.linkname and _is_unchanged(directory, name, entry)


def _set_file_attributes(fd: int, entry: Stat) -> None:
    os.fchmod(fd, modes.to_unix_permissions(entry.mode))
    os.utime(fd, ns=(entry.modified_ns, entry.modified_ns))


def _is_unchanged(directory: int, name: str, entry: Stat) -> bool:
    # A whole second does not show when the file was written. It is the date in an archive, a date that a tool gives to
    # all files (SOURCE_DATE_EPOCH, Nix, npm), or comes from a file system on which two writes get the same time.
    if entry.modified_ns % _SECOND_NS == 0:
        return False
    try:
        file_stat = os.stat(name, dir_fd=directory, follow_symlinks=False)
    except OSError:
        return False
    return (
        stat.S_ISREG(file_stat.st_mode)
        and file_stat.st_size == entry.size
        and file_stat.st_mtime_ns == entry.modified_ns
        and stat.S_IMODE(file_stat.st_mode) == modes.to_unix_permissions(entry.mode)
    )


def _make_special(directory: int, name: str, entry: Stat) -> None:
    """Make a pipe or a device. Sockets are left out, because they are useless without their process."""
    kind = modes.kind_of(entry.mode)
    if kind == modes.SOCKET:
        return
    types = {
        modes.PIPE: stat.S_IFIFO,
        modes.DEVICE: stat.S_IFBLK,
        modes.DEVICE | modes.CHARACTERS: stat.S_IFCHR,
    }
    if kind not in types:
        raise InvalidArgument(f"{entry.path!r} is of no kind that files have")
    device = os.makedev(entry.device_major, entry.device_minor)
    if not make_node(directory, name, types[kind], device):
        return
    os.chmod(name, modes.to_unix_permissions(entry.mode), dir_fd=directory)
    os.utime(name, ns=(entry.modified_ns, entry.modified_ns), dir_fd=directory)
