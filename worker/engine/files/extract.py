"""Unpack a tar stream below a directory, from an untrusted archive.

Invariant: nothing is created, changed, linked to or read outside the root, whatever the archive says. Parents are
opened by openat2(RESOLVE_IN_ROOT). Entries are made in their parent by a single name component and never followed. Hard
links go through the same resolver. With `whiteouts`, AUFS-style deletion marks (v1.24 "Image tarball format") become
overlayfs's own: `.wh.NAME` a 0:0 character device, `.wh..wh..opq` the opaque attribute.
"""

import contextlib
import errno
import os
import stat
from collections.abc import Collection

import msgspec

from api.errors import InvalidArgument
from base.usernamespace import unmapped_ids
from worker.engine.files import limits, overlayxattrs, tarstream
from worker.engine.files.descriptors import closing_fd
from worker.engine.files.freespace import FreeSpace
from worker.engine.files.openat2 import open_directory
from worker.engine.files.tarstream import Member, Readable, TarReader
from worker.engine.files.tree import chmod_at, link_in_root, make_node, remove_at, write_all
from worker.engine.files.writeback import LONG, begin_writeback
from worker.engine.idmap import CAPABILITY, SAME, IdMap

_WHITEOUT = ".wh."
_WHITEOUT_META = ".wh..wh."
_OPAQUE = ".wh..wh..opq"
_TYPES = {tarstream.CHARACTER: stat.S_IFCHR, tarstream.BLOCK_DEVICE: stat.S_IFBLK, tarstream.FIFO: stat.S_IFIFO}


class ExtractOptions(msgspec.Struct, frozen=True):
    """How to unpack."""

    whiteouts: bool = False
    """The archive is an image layer: deletion marks become overlayfs's, and the archive's root has attributes. The root
    of any other archive is an existing directory, and stays as it is."""
    owner: tuple[int, int] | None = None
    """Owner (uid, gid) of all files, whatever the archive says."""
    keep_kinds: bool = False
    """A directory is never replaced by something else, nor the other way round (`noOverwriteDirNonDir`)."""
    ids: IdMap = SAME
    """The archive's owners are ids of containers."""
    busy: Collection[tuple[int, int]] = ()
    """(device, inode) of mount points, which can't be replaced."""
    below: str = ""
    """A path inside the root: everything is unpacked below. Links still resolve in the root. The directory itself is
    not changed."""
    may_fill: bool = False
    """The disk is the user's to fill, as by a program in his container. Otherwise some space is kept free."""
    holes_max: int = limits.HOLES_MAX
    """The limit for the holes of all sparse files together, in bytes."""


class Extracted(msgspec.Struct):
    """The result of an extraction."""

    bytes: int = 0
    """Sum of the sizes of files and symbolic links."""


def clean_path(path: str, member: str) -> str:
    """A member's path without `.`, `..`, doubled and leading slashes; "" is the root itself.

    Raises InvalidArgument for a path that climbs out of the archive's root.
    """
    parts: list[str] = []
    for part in path.split("/"):
        if part in ("", "."):
            continue
        if part == "..":
            if not parts:
                raise InvalidArgument(f"invalid archive: {member!r} points outside of its root")
            parts.pop()
        else:
            parts.append(part)
    return "/".join(parts)


_PLAIN = ExtractOptions()


def extract(source: Readable, root: int, options: ExtractOptions = _PLAIN) -> Extracted:
    """Unpack `source` (an uncompressed tar) below the directory descriptor `root`.

    Raises:
        InvalidArgument: the archive is malformed or hostile; the error names the member. Written files stay below
            `root`.
        OSError: the disk fails, or the next file would take space that is kept free.
    """
    return _Extraction(root, options).run(TarReader(source, options.holes_max))


def _is_whiteout(there: os.stat_result) -> bool:
    return stat.S_ISCHR(there.st_mode) and there.st_rdev == 0


class _Extraction:
    def __init__(self, root: int, options: ExtractOptions) -> None:
        self._root = root
        self._options = options
        self._free_space = None if options.may_fill else FreeSpace(root)
        self._parent_path: str | None = None
        self._parent = -1
        self._directory_times: dict[str, int] = {}
        self._directory_names = 0
        self._done = Extracted()
        self._skipped: set[str] = set()
        """Paths of device nodes that could not be made."""

    def run(self, reader: TarReader) -> Extracted:
        try:
            for member in reader:
                try:
                    self._extract_member(member, reader)
                except OSError as error:
                    if error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EIO):
                        raise
                    reason = error.strerror or str(error)
                    if error.errno == errno.EINVAL and (unmapped := unmapped_ids(*self._owner_of(member))):
                        reason = unmapped
                    raise InvalidArgument(f"failed to extract {member.name!r}: {reason}") from error
            self._set_directory_times()
        finally:
            self._forget_parent()
        return self._done

    # --- where ---

    def _forget_parent(self) -> None:
        if self._parent >= 0:
            os.close(self._parent)
        self._parent, self._parent_path = -1, None

    def _open_or_create_directory(self, path: str) -> int:
        """Descriptor of the directory `path` below the root, made (0755) if missing."""
        if path != self._parent_path:
            fd = self._open_or_make(path)
            self._forget_parent()
            self._parent, self._parent_path = fd, path
        return self._parent

    def _open_or_make(self, path: str) -> int:
        try:
            return open_directory(self._root, path)
        except FileNotFoundError:
            if not path:
                raise
        # From the top down, a level a step: a recursion would be as deep as a hostile path is long.
        parts = path.split("/")
        for depth in range(1, len(parts) + 1):
            above, name = "/".join(parts[: depth - 1]), parts[depth - 1]
            with closing_fd(open_directory(self._root, above)) as fd, contextlib.suppress(FileExistsError):
                os.mkdir(name, 0o755, dir_fd=fd)
                chmod_at(fd, name, 0o755)
                if self._options.owner:
                    os.chown(
                        name, *self._options.ids.to_host_ids(*self._options.owner), dir_fd=fd, follow_symlinks=False
                    )
        return open_directory(self._root, path)

    # --- kinds of entries ---

    def _extract_member(self, member: Member, reader: TarReader) -> None:
        path = clean_path(member.name, member.name)
        if not path:
            if member.kind == tarstream.DIRECTORY and self._options.whiteouts:
                self._attributes_of_root(member)
            return
        if self._free_space is not None:
            self._free_space.reserve(member.size)
        path = self._destination_of(path)
        above, _, name = path.rpartition("/")
        if self._options.whiteouts and name.startswith(_WHITEOUT):
            self._apply_whiteout(above, name)
            return
        if self._options.whiteouts and any(part.startswith(_WHITEOUT_META) for part in path.split("/")):
            return  # AUFS's own bookkeeping, not content
        parent = self._open_or_create_directory(above)
        if member.kind == tarstream.FILE:
            with contextlib.suppress(FileExistsError):  # as a rule nothing is in the way: not to look saves time
                self._write_file(parent, name, member, reader)
                return
        there = self._stat(parent, name)
        if there is not None and not self._clear_path(parent, name, member, there):
            self._set_attributes(parent, name, member, path)
            return
        if member.kind == tarstream.FILE:
            self._write_file(parent, name, member, reader)
            return
        if member.kind == tarstream.HARD_LINK:
            self._hard_link(parent, name, member)
            return
        if member.kind == tarstream.DIRECTORY:
            os.mkdir(name, 0o700, dir_fd=parent)
            if self._options.whiteouts and there is not None and _is_whiteout(there):
                self._make_opaque(parent, name)  # the mark came before the directory that replaces the hidden entries
        elif member.kind == tarstream.SYMLINK:
            if not member.link:
                raise InvalidArgument(f"invalid archive: symbolic link {member.name!r} has no target")
            os.symlink(member.link, name, dir_fd=parent)
            self._done.bytes += len(os.fsencode(member.link))
        elif not make_node(parent, name, _TYPES[member.kind], os.makedev(member.major, member.minor)):
            self._skipped.add(path)
            return
        self._set_attributes(parent, name, member, path)

    def _destination_of(self, path: str) -> str:
        """A member's path, from the root."""
        return f"{self._options.below}/{path}" if self._options.below else path

    @staticmethod
    def _stat(parent: int, name: str) -> os.stat_result | None:
        try:
            return os.stat(name, dir_fd=parent, follow_symlinks=False)
        except FileNotFoundError:
            return None

    def _clear_path(self, parent: int, name: str, member: Member, there: os.stat_result) -> bool:
        """Remove the entry in the way; False if the member is a directory and a directory exists already."""
        was_directory, is_directory = stat.S_ISDIR(there.st_mode), member.kind == tarstream.DIRECTORY
        if was_directory and is_directory:
            return False
        if self._options.keep_kinds and was_directory != is_directory:
            kinds = ("directory", "non-directory") if was_directory else ("non-directory", "directory")
            raise InvalidArgument(f"cannot overwrite {kinds[0]} {member.name.rstrip('/')!r} with {kinds[1]}")
        if (there.st_dev, there.st_ino) in self._options.busy:
            raise InvalidArgument(f"unlinkat /{self._destination_of(member.name)}: device or resource busy")
        if member.kind == tarstream.HARD_LINK and self._is_same_file(member, there):
            return True
        remove_at(parent, name)
        return True

    def _is_same_file(self, member: Member, there: os.stat_result) -> bool:
        """A hard link to itself: removing the entry first would remove the link's target."""
        above, _, name = self._destination_of(clean_path(member.link, member.name)).rpartition("/")
        try:
            with closing_fd(open_directory(self._root, above)) as fd:
                target = os.stat(name or ".", dir_fd=fd, follow_symlinks=False)
        except OSError:
            return False
        return (target.st_dev, target.st_ino) == (there.st_dev, there.st_ino)

    def _write_file(self, parent: int, name: str, member: Member, reader: TarReader) -> None:
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
        fd = os.open(name, flags, 0o600, dir_fd=parent)
        try:
            while data := reader.read(limits.CHUNK):
                write_all(fd, data)
                self._done.bytes += len(data)
            if self._options.whiteouts and member.size >= LONG:  # a layer's files are synced before the layer is used
                begin_writeback(fd)
            os.fchown(fd, *self._owner_of(member))
            os.fchmod(fd, member.mode)
            if member.xattrs:
                self._set_xattrs(f"/proc/self/fd/{parent}/{name}", member)
            os.utime(fd, ns=(member.mtime_ns, member.mtime_ns))
        finally:
            os.close(fd)

    def _hard_link(self, parent: int, name: str, member: Member) -> None:
        target = clean_path(member.link, member.name)
        if not target:
            raise InvalidArgument(f"invalid archive: hard link {member.name!r} has no target")
        if self._destination_of(target) in self._skipped:
            return
        with contextlib.suppress(FileExistsError):  # a link to itself
            link_in_root(self._root, self._destination_of(target), parent, name)

    def _apply_whiteout(self, above: str, name: str) -> None:
        parent = self._open_or_create_directory(above)
        if name == _OPAQUE:
            os.setxattr(parent, overlayxattrs.OPAQUE, b"y")
            return
        if name.startswith(_WHITEOUT_META):
            return
        hidden = name.removeprefix(_WHITEOUT)
        if hidden in ("", ".", ".."):
            raise InvalidArgument(f"invalid whiteout {name!r} in {above!r}")
        # An entry of this same layer wins over the mark, which hides only entries of layers below.
        try:
            there = os.stat(hidden, dir_fd=parent, follow_symlinks=False)
        except FileNotFoundError:
            os.mknod(hidden, stat.S_IFCHR, os.makedev(0, 0), dir_fd=parent)
            return
        if stat.S_ISDIR(there.st_mode):
            self._make_opaque(parent, hidden)

    def _make_opaque(self, parent: int, name: str) -> None:
        os.setxattr(f"/proc/self/fd/{parent}/{name}", overlayxattrs.OPAQUE, b"y", follow_symlinks=False)

    # --- attributes ---

    def _owner_of(self, member: Member) -> tuple[int, int]:
        return self._options.ids.to_host_ids(*(self._options.owner or (member.uid, member.gid)))

    def _set_attributes(self, parent: int, name: str, member: Member, path: str) -> None:
        os.chown(name, *self._owner_of(member), dir_fd=parent, follow_symlinks=False)
        if member.kind != tarstream.SYMLINK:
            chmod_at(parent, name, member.mode)
        if member.xattrs:
            self._set_xattrs(f"/proc/self/fd/{parent}/{name}", member)
        if member.kind == tarstream.DIRECTORY:
            self._directory_names += len(path)
            if self._directory_names > limits.DIRECTORY_NAMES_MAX:
                raise InvalidArgument(f"archive has too many directories (at {member.name[:64]!r})")
            self._directory_times[path] = member.mtime_ns  # the directory's members still change its times
        else:
            os.utime(name, ns=(member.mtime_ns, member.mtime_ns), dir_fd=parent, follow_symlinks=False)

    def _attributes_of_root(self, member: Member) -> None:
        os.fchown(self._root, *self._owner_of(member))
        os.fchmod(self._root, member.mode)
        if member.xattrs:
            self._set_xattrs(f"/proc/self/fd/{self._root}/.", member)
        self._directory_times[""] = member.mtime_ns

    def _set_xattrs(self, path: str, member: Member) -> None:
        for key, value in member.xattrs.items():
            if key.startswith(overlayxattrs.PRIVATE):
                continue  # would let an archive forge whiteouts and redirects
            if key == CAPABILITY:
                value = self._options.ids.capability_outside(value)
            try:
                os.setxattr(path, key, value, follow_symlinks=False)
            except OSError as error:
                # As other engines do: an attribute the file system can't keep is no reason to refuse the archive.
                if error.errno not in (errno.ENOTSUP, errno.EPERM):
                    raise

    def _set_directory_times(self) -> None:
        self._forget_parent()
        for path, mtime_ns in self._directory_times.items():
            try:
                fd = open_directory(self._root, path)
            except OSError:
                continue  # replaced by a later member
            try:
                os.utime(fd, ns=(mtime_ns, mtime_ns))
            finally:
                os.close(fd)
