"""Makes the index of the tree below the root directory. A file is read unless its stamp shows that it is unchanged."""

import errno
import os
import stat
from collections.abc import Callable, Iterator
from hashlib import sha256
from operator import attrgetter

from xxhash import xxh3_128_digest

from worker.volumes.checksums.index import BLOCK, BLOCK_BYTES, Cursor, Entry, Row, Stamp, decode

OPEN_FLAGS = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY
"""A container may put a named pipe in a file's place at any time."""
REPLACED = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENXIO, errno.EACCES, errno.EINVAL, errno.EAGAIN)
"""A path was removed, has become a file of another type, or has a lease."""
_ZEROS = bytes(BLOCK_BYTES)
NO_XATTRS = b"-"
_stamp: Callable[[os.stat_result], Stamp] = attrgetter(
    "st_ino", "st_ctime_ns", "st_size", "st_mtime_ns", "st_mode", "st_uid", "st_gid", "st_nlink"
)


class Scan:
    def __init__(
        self, earlier: Iterator[Row], beat: Callable[[], None], seed: int, *, settled_before: int, live: bool
    ) -> None:
        """
        Args:
            seed: of the fast hash, the same as for `earlier`.
            settled_before: every write to a file with an earlier ctime changes that ctime.
            live: the tree changes meanwhile, so paths that vanish are left out.
        """
        self._earlier = Cursor(earlier)
        self._beat = beat
        self._seed = seed
        self._settled_before = settled_before
        self._live = live
        self._first_paths: dict[tuple[int, int], bytes] = {}
        self.reread = False
        """Also read the files that seem unchanged."""
        self.skip_large = False
        """Leave the digest of changed large files empty."""
        self.skip_recent = False
        """Leave the digest empty if a file is too recent to get a stamp."""
        self.altered: list[bytes] = []
        """With `reread`: the first files whose content has changed without a write."""

    def rows(self) -> Iterator[Row]:
        """This loop takes most of a freeze, so it passes the row of an unchanged file on without decoding it."""
        pending = [b""]
        while pending:
            path = pending.pop()
            self._beat()
            try:
                info = os.lstat(b"/" + path)
                row = self._earlier.find(path)
                if row is None or row[2] != _stamp(info):
                    row = self._read(path, info, None if self.reread else row)
                elif self.reread:
                    row = self._read_again(decode(row), info)
                if stat.S_ISDIR(info.st_mode):
                    prefix = path + b"/" if path else b""
                    pending += [prefix + name for name in sorted(os.listdir(b"/" + path), reverse=True)]
                elif info.st_nlink > 1:
                    row = self._with_link(row, info)
            except OSError as error:
                if self._live and error.errno in REPLACED:
                    continue
                raise OSError(error.errno, error.strerror, path) from None
            yield row

    def _with_link(self, row: Row, info: os.stat_result) -> Row:
        """The rename of a directory can change an inode's first path, and leaves its stamp as it is."""
        path, _, stamp, blocks, hashes = row
        first = self._first_paths.setdefault((info.st_dev, info.st_ino), path)
        entry = decode(row)
        entry.link = b"" if first == path else first
        return path, entry.record(), stamp, blocks, hashes

    def _read(self, path: bytes, info: os.stat_result, earlier: Row | None) -> Row:
        mode = info.st_mode
        size = info.st_size if stat.S_ISREG(mode) else 0
        entry = Entry(path, mode, info.st_uid, info.st_gid, size, info.st_mtime_ns)
        if (self.skip_large and entry.is_large) or (self.skip_recent and info.st_ctime_ns >= self._settled_before):
            return path, entry.record(), (), b"", b""
        if stat.S_ISREG(mode):
            stamp, hashes = self._add_checksums(entry, info, earlier)
            return path, entry.record(), stamp, entry.blocks, hashes
        # These are read by their path, which may lead to another inode by now. So they get no stamp.
        entry.xattrs = _digest_xattrs(b"/" + path)
        if stat.S_ISLNK(mode):
            entry.digest = os.readlink(b"/" + path)
        elif stat.S_ISCHR(mode) or stat.S_ISBLK(mode):
            entry.digest = b"%d" % info.st_rdev
        return path, entry.record(), (), b"", b""

    def _read_again(self, earlier: Entry, info: os.stat_result) -> Row:
        row = self._read(earlier.path, info, None)
        _, _, stamp, _, _ = row
        if stamp and decode(row).digest != earlier.digest and len(self.altered) < 10:
            self.altered.append(earlier.path)
        return row

    def _add_checksums(self, entry: Entry, info: os.stat_result, earlier: Row | None) -> tuple[Stamp, bytes]:
        stamp = _stamp(info)
        descriptor = os.open(b"/" + entry.path, OPEN_FLAGS)
        try:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):
                raise OSError(errno.EINVAL, "it was replaced during the copy")
            blocks, hashes = self._hash_blocks(descriptor, entry.size, earlier)
            entry.xattrs = _digest_xattrs(descriptor)
            unchanged = _stamp(os.fstat(descriptor)) == stamp
        finally:
            os.close(descriptor)
        entry.digest = sha256(b"%d %b" % (entry.size, blocks)).digest()
        entry.blocks = blocks if entry.is_large else b""
        # A ctime without a fraction may come from a file system that stores whole seconds.
        latest = info.st_ctime_ns + (0 if info.st_ctime_ns % 1_000_000_000 else 1_000_000_000)
        return stamp if unchanged and latest < self._settled_before else (), hashes if entry.is_large else b""

    def _hash_blocks(self, descriptor: int, size: int, earlier: Row | None) -> tuple[bytes, bytes]:
        """Returns the blocks with their checksums, and with their fast hashes.

        SHA-256 takes five times as long as reading. So a block keeps its checksum while its fast hash is the same.
        """
        old_blocks, old_hashes = earlier[3:] if earlier is not None else (b"", b"")
        blocks, hashes, at = bytearray(), bytearray(), 0
        for number in _numbers_with_data(descriptor, size):
            self._beat()
            data = os.pread(descriptor, min(BLOCK_BYTES, size - number * BLOCK_BYTES), number * BLOCK_BYTES)
            if _ZEROS.startswith(data):
                continue
            hashed = BLOCK.pack(number, xxh3_128_digest(data, self._seed))
            while at < len(old_hashes) and BLOCK.unpack_from(old_hashes, at)[0] < number:
                at += BLOCK.size
            if old_hashes[at : at + BLOCK.size] == hashed:
                blocks += old_blocks[at : at + BLOCK.size]
            else:
                blocks += BLOCK.pack(number, sha256(data).digest())
            hashes += hashed
        return bytes(blocks), bytes(hashes)


def _digest_xattrs(file: int | bytes) -> bytes:
    """If they cannot be read, the result equals no other, which leaves the file to rsync."""
    follow = isinstance(file, int)  # Python requires that for a descriptor
    try:
        names = os.listxattr(file, follow_symlinks=follow)
    except OSError as error:
        return NO_XATTRS if error.errno == errno.ENOTSUP else os.urandom(16)
    if not names:
        return NO_XATTRS
    checksum = sha256()
    for name in sorted(map(os.fsencode, names)):
        try:
            value = os.getxattr(file, name, follow_symlinks=follow)
        except OSError:
            return os.urandom(16)
        checksum.update(b"%b\0%d %b" % (name, len(value), value))
    return checksum.digest()[:16]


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
