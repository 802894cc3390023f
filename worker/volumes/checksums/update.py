"""The target's step before rsync. Afterwards each file of the copy has the source's content, or does not exist.

rsync then only creates what is missing and sets attributes, so it need not decide whether a file has changed.
It does without `contextlib`, whose imports would take two fifths of each start of the helper.
"""

import fcntl
import os
import shutil
import stat
from collections.abc import Callable, Iterator
from io import BufferedIOBase

from worker.volumes.checksums import blocks
from worker.volumes.checksums.changes import Pair
from worker.volumes.checksums.index import Entry
from worker.volumes.checksums.scan import NO_XATTRS

FICLONE = 0x40049409


def remove_outdated(pairs: Iterator[Pair], beat: Callable[[], None]) -> None:
    """Comes first, so that a renamed file never takes its space twice."""
    for wanted, existing in pairs:
        beat()
        if existing is not None and not _is_reusable(existing, wanted):
            try:
                (shutil.rmtree if stat.S_ISDIR(existing.mode) else os.unlink)(b"/" + existing.path)
            except FileNotFoundError:  # with its directory
                continue


def _is_reusable(existing: Entry, wanted: Entry | None) -> bool:
    """The links of a reused file are links on the source too, so it can be changed in place."""
    if wanted is None:
        return False
    return existing.has_content_of(wanted) or (existing.is_large and wanted.is_large and existing.link == wanted.link)


def find_outdated(pairs: Iterator[Pair]) -> Iterator[tuple[Entry, bytes]]:
    """The regular files to write, each with the blocks that the copy has kept."""
    for wanted, existing in pairs:
        if wanted is None or not stat.S_ISREG(wanted.mode) or wanted.link:
            continue
        if existing is None or not _is_reusable(existing, wanted):
            yield wanted, b""
        elif not existing.has_content_of(wanted):
            yield wanted, existing.blocks


def fetch(wanted: Entry, local_blocks: bytes, requests: BufferedIOBase, responses: BufferedIOBase) -> None:
    requests.write(wanted.record(local_blocks))
    requests.flush()
    _write_file(wanted, lambda descriptor: blocks.receive(descriptor, wanted.size, responses))


def clone(wanted: Entry, source_directory: int) -> None:
    """Share the file's blocks with the source, which is on the same file system."""
    if (original := blocks.open_regular(wanted.path, source_directory)) is None:
        return

    def share_blocks(descriptor: int) -> None:
        os.ftruncate(descriptor, 0)
        fcntl.ioctl(descriptor, FICLONE, original)

    try:
        _write_file(wanted, share_blocks)
    finally:
        os.close(original)


def _write_file(wanted: Entry, write: Callable[[int], object]) -> None:
    """Sets the attributes too: if rsync changed them, the file would have to be read again."""
    *parents, name = wanted.path.split(b"/")
    path = b""
    for part in parents:
        path += b"/" + part
        try:
            os.mkdir(path, 0o700)
        except FileExistsError:
            continue
    path += b"/" + name
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
    try:
        write(descriptor)
        if wanted.xattrs == NO_XATTRS:  # a new file inherits its directory's default ACL
            try:
                os.removexattr(descriptor, "system.posix_acl_access")
            except OSError:  # it has none, or else rsync removes it
                pass
        os.fchown(descriptor, wanted.uid, wanted.gid)
        os.fchmod(descriptor, stat.S_IMODE(wanted.mode))
        os.utime(descriptor, ns=(wanted.mtime_ns, wanted.mtime_ns))
    finally:
        os.close(descriptor)
