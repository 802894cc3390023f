"""A directory tree as a tar stream; blocking. Archives and exports are plain trees (`Tree`), `difftar` writes layers.

Invariant: nothing outside the root is read, whatever processes inside rename or link meanwhile. Directories come from
`walk`, other members are opened by one name in their directory, and links are never followed. Memory holds one piece of
the stream; names that the format has no space for go into pax headers.
"""

import errno
import os
import stat
import tarfile
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing
from typing import Protocol

import msgspec

from worker.engine.files.descriptors import closing_fd
from worker.engine.files.openat2 import open_directory, reopen
from worker.engine.files.tarhead import encode_header
from worker.engine.files.walk import VANISHED, Directory, walk
from worker.engine.idmap import CAPABILITY, SAME, IdMap

CHUNK_BYTES = 1 << 20
_BLOCK = tarfile.BLOCKSIZE
_END = bytes(2 * _BLOCK)
_TYPES = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
    stat.S_IFCHR: tarfile.CHRTYPE,
    stat.S_IFBLK: tarfile.BLKTYPE,
}
_NO_FILE = (errno.ELOOP, errno.ENXIO)
"""Errors of `reopen` for a link, a socket and a device."""
_NO_CAPABILITY = (errno.ENODATA, errno.ENOTSUP, errno.ENOSYS, errno.EINVAL, errno.EOVERFLOW)
"""The file or its file system has none, or the kernel does not accept the one that is stored."""


class Kind(Protocol):
    """A kind of archive: completes the description of each member."""

    def mark(self, directory: int, name: str) -> tarfile.TarInfo | None:
        """An extra member before the members of a directory. `name`: the directory's, with a slash."""
        ...

    def describe(self, item: tarfile.TarInfo, info: os.stat_result, at: int | str) -> tarfile.TarInfo | None:
        """Complete or replace the description of a member; None leaves the member out, and all below a directory.

        `at`: the descriptor of a regular file, the path of any other member.
        """
        ...


class TarWriter:
    """Writes one archive of what lies below the descriptor `root`."""

    def __init__(self, root: int, kind: Kind) -> None:
        self._root = root
        self._kind = kind
        self._links: dict[tuple[int, int], str] = {}
        """The first name of each file that has several, by device and inode."""
        self._parts: list[bytes] = []
        self._held = 0
        """Bytes in `_parts`."""

    def pieces(self, start: str = "", name: str = "", *, end: bool = True) -> Generator[bytes]:
        """The tar in pieces of about CHUNK_BYTES, with its end mark unless `end` is false: parents before children,
        sorted.

        `start` and `name`: see `Tree`. Raises OSError, and InvalidArgument for a path that is too long.
        """
        inside = True
        if start or name:
            above, _, base = start.rpartition("/")
            with closing_fd(open_directory(self._root, above)) as directory:
                info = os.stat(base or ".", dir_fd=directory, follow_symlinks=False)  # raises where nothing is
                inside = yield from self._write_member(directory, base or ".", name, is_file=stat.S_ISREG(info.st_mode))
        if inside:
            yield from self._write_tree(start, name and name.rstrip("/") + "/")
        if end:
            self._append_bytes(_END)
        yield self._take_buffer()

    def _append_bytes(self, data: bytes) -> None:
        self._parts.append(data)
        self._held += len(data)

    def _take_buffer(self) -> bytes:
        """The data since the last piece."""
        piece = self._parts[0] if len(self._parts) == 1 else b"".join(self._parts)
        self._parts.clear()
        self._held = 0
        return piece

    def _write_tree(self, start: str, prefix: str) -> Iterator[bytes]:
        """Write all that is below the directory `start`. The names of its members begin with `prefix`."""
        with closing_fd(open_directory(self._root, start)) as top, closing(walk(top)) as directories:
            for directory in directories:
                yield from self._write_directory(directory, prefix)

    def _write_directory(self, directory: Directory, prefix: str) -> Iterator[bytes]:
        """Write the members of a directory, and descend into the directories among them."""
        mark = self._kind.mark(directory.fd, f"{prefix}{directory.path}/" if directory.depth else prefix)
        if mark is not None:
            self._append_bytes(encode_header(mark))
        for entry in sorted(directory.entries()):
            name = prefix + directory.path_of(entry.name)
            if (yield from self._write_member(directory.fd, entry.name, name, is_file=entry.is_file)):
                directory.descend(entry)
            if self._held >= CHUNK_BYTES:  # of heads alone
                yield self._take_buffer()

    def _write_member(self, directory: int, base: str, name: str, *, is_file: bool) -> Generator[bytes, None, bool]:
        """Write one member; returns whether a directory was written, whose members follow.

        `is_file`: as the directory lists the member. A file is described by its descriptor alone: that saves a look by
        name. A member that was replaced after the listing is looked at again.
        """
        try:
            opened = _open_file(directory, base) if is_file else None
            if opened is None:
                info = os.stat(base, dir_fd=directory, follow_symlinks=False)
                if not stat.S_ISREG(info.st_mode):
                    return self._write_special(directory, base, name, info)
                opened = _open_file(directory, base)
        except VANISHED:
            return False
        if opened is None:  # the file was replaced with another kind of entry once more
            return False
        fd, info = opened
        try:
            yield from self._write_file(fd, name, info)
        finally:
            os.close(fd)
        return False

    def _write_special(self, directory: int, base: str, name: str, info: os.stat_result) -> bool:
        """Write a member without content; returns as `_write_member`."""
        item = _make_tar_info(name, info)
        if item.type == tarfile.SYMTYPE:
            try:
                item.linkname = os.readlink(base, dir_fd=directory)
            except OSError as error:
                if error.errno != errno.EINVAL:
                    raise
                return False  # the link was replaced with another kind of entry
        elif item.type in (tarfile.CHRTYPE, tarfile.BLKTYPE):
            item.devmajor, item.devminor = os.major(info.st_rdev), os.minor(info.st_rdev)
        described = self._kind.describe(item, info, f"/proc/self/fd/{directory}/{base}")
        if described is None or stat.S_ISSOCK(info.st_mode):  # tar has no sockets
            return False
        self._append_bytes(encode_header(described))
        return stat.S_ISDIR(info.st_mode)

    def _write_file(self, fd: int, name: str, info: os.stat_result) -> Iterator[bytes]:
        """Write a regular file: its content, or a hard link to the name under which the archive has the content."""
        item = _make_tar_info(name, info)
        identity = (info.st_dev, info.st_ino)
        if info.st_nlink > 1 and identity in self._links:
            item.type, item.linkname = tarfile.LNKTYPE, self._links[identity]
        else:
            item.size = info.st_size
        described = self._kind.describe(item, info, fd)
        if described is None:
            return
        self._append_bytes(encode_header(described))
        if item.type != tarfile.LNKTYPE:
            if info.st_nlink > 1:
                self._links[identity] = name
            yield from self._write_content(fd, info.st_size)

    def _write_content(self, fd: int, size: int) -> Iterator[bytes]:
        """Exactly `size` bytes and padding, for the head is written: a file that shrank is filled up with zeros, a file
        that grew is cut."""
        rest = size
        while rest:
            data = os.read(fd, min(CHUNK_BYTES, rest)) or bytes(min(CHUNK_BYTES, rest))
            rest -= len(data)
            self._append_bytes(data)
            if self._held >= CHUNK_BYTES:
                yield self._take_buffer()
        if size % _BLOCK:
            self._append_bytes(bytes(-size % _BLOCK))


class _Plain:
    """The members of a plain archive: owners as containers see them, and the capabilities of programs."""

    def __init__(self, ids: IdMap, device: int | None) -> None:
        """`device`: directories of other devices are left out; None takes those of all devices."""
        self._ids = ids
        self._device = device

    def mark(self, directory: int, name: str) -> tarfile.TarInfo | None:
        return None

    def describe(self, item: tarfile.TarInfo, info: os.stat_result, at: int | str) -> tarfile.TarInfo | None:
        if item.type == tarfile.DIRTYPE and self._device not in (None, info.st_dev):
            return None
        item.uid, item.gid = self._ids.to_container_ids(info.st_uid, info.st_gid)
        if item.type == tarfile.REGTYPE:
            item.pax_headers = self._read_capability(at)
        return item

    def _read_capability(self, file: int | str) -> dict[str, str]:
        """The one extended attribute that plain archives carry."""
        try:
            value = self._ids.capability_inside(os.getxattr(file, CAPABILITY))
        except OSError as error:
            if error.errno not in _NO_CAPABILITY:
                raise
            return {}
        return {f"SCHILY.xattr.{CAPABILITY}": value.decode("utf-8", "surrogateescape")}


class Tree(msgspec.Struct, frozen=True):
    """A plain archive of `start` below the descriptor `root`, under the name `name`.

    `start` is a real path (no links in it), relative to the root, "" for the root itself; a directory is written with
    everything below it. `name` "" leaves the top directory itself out. With `one_device` the archive has nothing that
    is mounted below the root.
    """

    root: int
    start: str = ""
    name: str = ""
    one_device: bool = False
    ids: IdMap = SAME
    """The archive has the owners that containers see."""

    def pieces(self, *, end: bool = True) -> Generator[bytes]:
        """See `TarWriter.pieces`."""
        device = os.stat(self.root).st_dev if self.one_device else None
        return TarWriter(self.root, _Plain(self.ids, device)).pieces(self.start, self.name, end=end)


def archive_trees(trees: Sequence[Tree]) -> Iterator[bytes]:
    """One archive of several trees, in pieces."""
    for tree in trees:
        yield from filter(None, tree.pieces(end=False))
    yield _END


def _open_file(directory: int, base: str) -> tuple[int, os.stat_result] | None:
    """A regular file, open; None if the name is no regular file's. Raises OSError."""
    try:
        handle = os.open(base, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=directory)
        fd = reopen(handle, base, os.O_RDONLY | os.O_NONBLOCK)
    except OSError as error:
        if error.errno in _NO_FILE:
            return None
        raise
    info = os.fstat(fd)
    if stat.S_ISREG(info.st_mode):
        return fd, info
    os.close(fd)
    return None


def _make_tar_info(name: str, info: os.stat_result) -> tarfile.TarInfo:
    """Name, type, mode, owner and time of a member."""
    item = tarfile.TarInfo(name)
    item.type = _TYPES.get(stat.S_IFMT(info.st_mode), tarfile.REGTYPE)
    item.mode, item.uid, item.gid = stat.S_IMODE(info.st_mode), info.st_uid, info.st_gid
    item.mtime = int(info.st_mtime)
    return item
