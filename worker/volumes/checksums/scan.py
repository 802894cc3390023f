"""Makes the index of the tree below the root directory. A file is read unless its stamp shows that it is unchanged."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Iterator
from hashlib import sha256

from worker.volumes.checksums.index import BLOCK, BLOCK_BYTES, Cursor, Entry

OPEN_FLAGS = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY
"""A container may put a named pipe in a file's place at any time."""
REPLACED = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENXIO, errno.EACCES, errno.EINVAL, errno.EAGAIN)
"""A path was removed, has become a file of another type, or has a lease."""
_ZEROS = bytes(BLOCK_BYTES)


class Scan:
    def __init__(self, earlier: Iterator[Entry], beat: Callable[[], None], *, settled_before: int, live: bool) -> None:
        """
        Args:
            settled_before: every write to a file with an earlier ctime changes that ctime.
            live: the tree changes meanwhile, so paths that vanish are left out.
        """
        self._earlier = Cursor(earlier)
        self._beat = beat
        self._settled_before = settled_before
        self._live = live
        self._first_paths: dict[tuple[int, int], bytes] = {}
        self.reread = False
        """Also read the files that seem unchanged."""
        self.skip_large = False
        """Leave the digest of changed large files empty."""
        self.altered: list[bytes] = []
        """With `reread`: the first files whose content has changed without a write."""

    def entries(self) -> Iterator[Entry]:
        pending = [b""]
        while pending:
            path = pending.pop()
            self._beat()
            try:
                entry = self._entry(path)
                if stat.S_ISDIR(entry.mode):
                    prefix = path + b"/" if path else b""
                    pending += [prefix + name for name in sorted(os.listdir(b"/" + path), reverse=True)]
            except OSError as error:
                if self._live and error.errno in REPLACED:
                    continue
                raise OSError(error.errno, error.strerror, path) from None
            yield entry

    def _entry(self, path: bytes) -> Entry:
        info = os.lstat(b"/" + path)
        mode = info.st_mode
        entry = Entry(path, mode, info.st_uid, info.st_gid, info.st_size * stat.S_ISREG(mode), info.st_mtime_ns)
        if stat.S_ISREG(mode):
            self._add_checksums(entry, info)
        elif stat.S_ISLNK(mode):
            entry.digest = os.readlink(b"/" + path)
        elif stat.S_ISCHR(mode) or stat.S_ISBLK(mode):
            entry.digest = b"%d" % info.st_rdev
        if info.st_nlink > 1 and not stat.S_ISDIR(mode):
            first = self._first_paths.setdefault((info.st_dev, info.st_ino), path)
            entry.link = b"" if first == path else first
        return entry

    def _add_checksums(self, entry: Entry, info: os.stat_result) -> None:
        stamp, earlier = _stamp(info), self._earlier.find(entry.path)
        if earlier is not None and earlier.stamp != stamp:
            earlier = None
        if earlier is not None and not self.reread:
            entry.digest, entry.blocks, entry.stamp = earlier.digest, earlier.blocks, stamp
            return
        if self.skip_large and entry.is_large:
            return
        descriptor = os.open(b"/" + entry.path, OPEN_FLAGS)
        try:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):
                raise OSError(errno.EINVAL, "it was replaced during the copy")
            blocks = self._blocks(descriptor, entry.size)
            unchanged = _stamp(os.fstat(descriptor)) == stamp
        finally:
            os.close(descriptor)
        entry.digest = sha256(b"%d %b" % (entry.size, blocks)).digest()
        entry.blocks = blocks if entry.is_large else b""
        # A ctime without a fraction may come from a file system that stores whole seconds.
        latest = info.st_ctime_ns + (0 if info.st_ctime_ns % 1_000_000_000 else 1_000_000_000)
        if unchanged and latest < self._settled_before:
            entry.stamp = stamp
        if unchanged and earlier is not None and earlier.digest != entry.digest and len(self.altered) < 10:
            self.altered.append(entry.path)

    def _blocks(self, descriptor: int, size: int) -> bytes:
        blocks = bytearray()
        for number in _numbers_with_data(descriptor, size):
            self._beat()
            data = os.pread(descriptor, min(BLOCK_BYTES, size - number * BLOCK_BYTES), number * BLOCK_BYTES)
            if not _ZEROS.startswith(data):
                blocks += BLOCK.pack(number, sha256(data).digest())
        return bytes(blocks)


def _stamp(info: os.stat_result) -> bytes:
    return b"%d %d %d" % (info.st_ino, info.st_ctime_ns, info.st_size)


def _numbers_with_data(descriptor: int, size: int) -> Iterator[int]:
    """The blocks of a file, without its holes."""
    if size <= BLOCK_BYTES:
        yield 0
        return
    number = 0
    while number * BLOCK_BYTES < size:
        try:
            start = os.lseek(descriptor, number * BLOCK_BYTES, os.SEEK_DATA)
            stop = min(os.lseek(descriptor, start, os.SEEK_HOLE), size)
        except OSError as error:
            if error.errno == errno.ENXIO:  # only a hole is left
                return
            raise
        following = -(-stop // BLOCK_BYTES)
        if start < size:
            yield from range(start // BLOCK_BYTES, following)
        number = max(following, start // BLOCK_BYTES + 1)
