"""The digest of copied files as BuildKit computes it for the keys of its caches. Blocking.

It covers names, modes, owners, extended attributes, targets of links and contents, but no times.
"""

import hashlib
import os
import posixpath
import stat
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import PurePosixPath

from worker.engine.builder.cachekey import normalize_from_root
from worker.engine.builder.dockerfile.globs import may_match_nothing
from worker.engine.files import overlayxattrs
from worker.engine.files.descriptors import closing_fd
from worker.engine.files.openat2 import open_in_root
from worker.engine.files.walk import walk_entries
from worker.engine.images.reference import digest_of

_CHUNK = 1 << 20
_KINDS = {stat.S_IFLNK: 2, stat.S_IFCHR: 3, stat.S_IFBLK: 4, stat.S_IFDIR: 5, stat.S_IFIFO: 6}
"""As in tar archives; all else is a file."""
_UNSEEN = ("security.", "system.", "com.apple.", *overlayxattrs.PRIVATE)
"""Extended attributes that don't count, but for capabilities."""


def checksum(root: int, paths_by_source: Mapping[str, Sequence[str]], *, sent: bool) -> str:
    """The digest of all sources of one origin; "" for sources without a digest that is safe to rely on.

    Args:
        paths_by_source: the paths that each path or pattern stands for, relative to the root.
        sent: the files are a client's: they have no owners, and their top directory has no attributes.
    """
    look = _Look(root, sent=sent)
    patterns = {normalize_from_root(text): paths for text, paths in paths_by_source.items() if may_match_nothing(text)}
    plain = {normalize_from_root(text) for text in paths_by_source if not may_match_nothing(text)}
    apart = [path for path in plain if not any(str(above) in plain for above in PurePosixPath(path).parents)]
    digests = [
        look.digest_matching(patterns[path]) if path in patterns else look.digest_path(path.lstrip("/"))
        for path in sorted([*apart, *patterns])
    ]
    return digest_of("\0".join(digests).encode()) if all(digests) else ""


class _Look:
    def __init__(self, root: int, *, sent: bool) -> None:
        self._root = root
        self._sent = sent

    def digest_path(self, path: str) -> str:
        """The digest of a file, or of a directory with all that is in it. Links to them are followed."""
        with closing_fd(open_in_root(self._root, path, os.O_RDONLY | os.O_NONBLOCK)) as fd:
            info = os.fstat(fd)
            return self._digest_tree(fd, top=not path) if stat.S_ISDIR(info.st_mode) else self._digest_file(fd, info)

    def _digest_tree(self, fd: int, *, top: bool) -> str:
        header = digest_of(b"") if top and self._sent else self._digest_file(fd, os.fstat(fd))
        hashers = [hashlib.sha256(b"\0" + header.encode())]  # of the directories on the way to the current entry

        def finish_below(depth: int) -> None:
            while len(hashers) > depth + 1:
                finished = hashers.pop()
                hashers[-1].update(f"sha256:{finished.hexdigest()}".encode())

        with closing(walk_entries(fd)) as entries:
            for directory, entry in entries:
                finish_below(directory.depth)
                digest = self._digest_entry(directory.fd, entry.name).encode()
                hashers[-1].update(b"\0" + os.fsencode(entry.name))
                if entry.is_directory:
                    hashers.append(hashlib.sha256(b"\0" + digest))
                else:
                    hashers[-1].update(digest)
        finish_below(0)
        return f"sha256:{hashers[0].hexdigest()}"

    def digest_matching(self, paths: Sequence[str]) -> str:
        """The digest of the files behind a pattern; "" if one of them is a directory: then different trees can have the
        same digest, as BuildKit makes it."""
        parts = []
        for path in sorted(paths, key=_sort_key):
            with closing_fd(open_in_root(self._root, path, os.O_RDONLY | os.O_NONBLOCK)) as fd:
                info = os.fstat(fd)
                if stat.S_ISDIR(info.st_mode):
                    return ""
                parts.append(os.fsencode(posixpath.basename(path)) + self._digest_file(fd, info).encode())
        return digest_of(b"\0".join(parts))

    def _digest_entry(self, directory: int, name: str) -> str:
        """The digest of an entry itself, without the content of a directory."""
        info = os.stat(name, dir_fd=directory, follow_symlinks=False)
        regular = stat.S_ISREG(info.st_mode)
        flags = os.O_RDONLY | os.O_NOFOLLOW if regular else os.O_PATH | os.O_NOFOLLOW
        fd = os.open(name, flags | os.O_CLOEXEC, dir_fd=directory)
        try:
            return self._digest_file(
                fd, info, os.readlink(name, dir_fd=directory) if stat.S_ISLNK(info.st_mode) else ""
            )
        finally:
            os.close(fd)

    def _digest_file(self, fd: int, info: os.stat_result, target: str = "") -> str:
        """`target`: of a link."""
        regular = stat.S_ISREG(info.st_mode)
        device = stat.S_ISCHR(info.st_mode) or stat.S_ISBLK(info.st_mode)
        user, group = (0, 0) if self._sent else (info.st_uid, info.st_gid)
        about = {
            "name": "",
            "mode": stat.S_IMODE(info.st_mode),
            "uid": user,
            "gid": group,
            "size": info.st_size if regular else 0,
            "typeflag": _KINDS.get(stat.S_IFMT(info.st_mode), 0),
            "linkname": target,
            "uname": "",
            "gname": "",
            "devmajor": os.major(info.st_rdev) if device else 0,
            "devminor": os.minor(info.st_rdev) if device else 0,
        }
        hasher = hashlib.sha256(os.fsencode("".join(f"{name}{value}" for name, value in about.items())))
        if not target:
            for name in sorted(os.listxattr(f"/proc/self/fd/{fd}")):
                if name == "security.capability" or not name.startswith(_UNSEEN):
                    hasher.update(os.fsencode(name) + os.getxattr(f"/proc/self/fd/{fd}", name))
        while regular and (data := os.read(fd, _CHUNK)):
            hasher.update(data)
        return f"sha256:{hasher.hexdigest()}"


def _sort_key(path: str) -> bytes:
    """Puts paths in BuildKit's order: what is in a directory comes right after it."""
    return os.fsencode(path.replace("/", "\0"))
