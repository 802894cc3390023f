"""Finds the sources of COPY and ADD by their paths and patterns, and computes a digest of each. Blocking.

Invariant: every source is inside the context or the other image. openat2 resolves paths as if this directory were `/`.
"""

from __future__ import annotations

import errno
import hashlib
import os
import posixpath
import stat
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument
from worker.engine.builder.dockerfile.globs import component_matcher, has_wildcards
from worker.engine.files.openat2 import open_directory, open_in_root

_CHUNK = 1 << 20
_LONG = 1 << 16
"""Files of this size or larger are hashed in another thread."""
_HASHERS = min(os.cpu_count() or 1, 4)
_AHEAD = 32
"""Highest number of open files."""
_PIVOT = "/./"
"""`--parents` keeps only the directories after this part of a path."""


def nothing(_path: str) -> bool:
    """Leaves out nothing."""
    return False


class Source(msgspec.Struct, frozen=True):
    """One file or directory to copy."""

    root: int
    """Descriptor of the directory that contains the source. Its links are resolved as if this directory were `/`."""
    path: str
    """Relative; "" is the root itself."""
    is_directory: bool
    digest: str
    """`file:<hash>` or `dir:<hash>`. Like dockerd's, the hash includes the path."""
    name: str
    """Name of the copy, if the destination is a directory."""
    unpack: bool = False
    """Unpack the source if it is an archive."""
    above: str = ""
    """Directories above the source that are copied too."""
    excluded: Callable[[str], bool] = nothing
    """Whether a path within the source is left out."""
    lent: bool = False
    """The files never change, so they can be linked instead of copied."""


def find_sources(
    root: int,
    text: str,
    *,
    what: str,
    unpack: bool,
    from_context: bool,
    parents: bool = False,
    excluded: Callable[[str], bool] = nothing,
    owned: bool = False,
    strict: bool = True,
) -> list[Source]:
    """The files and directories that a path or pattern of an instruction stands for.

    Args:
        what: COPY or ADD, for messages.
        from_context: the source is in the build context, and the path must not leave it.
        parents: keep the directories above the sources; `**` stands for any number of them.
        excluded: whether a path within a source, or a file's name, is left out.
        owned: the digests include the owners.
        strict: refuse a path that leaves the context, like the classic builder. BuildKit resolves it from the context's
            top directory.

    Raises: InvalidArgument naming the path.
    """
    cleaned = posixpath.normpath(text.lstrip("/") or ".")
    if not strict:
        cleaned = posixpath.normpath(f"/{cleaned}").lstrip("/") or "."
    if from_context and (cleaned == ".." or cleaned.startswith("../")):
        raise InvalidArgument(f"{what} failed: forbidden path outside the build context: {text} ()")
    if has_wildcards(cleaned):
        paths = sorted(set(_matching(root, "", cleaned.split("/"), deep=parents)))
    else:
        paths = ["" if cleaned == "." else cleaned]
    dropped = 0
    if parents and _PIVOT in f"/{text}":
        before = posixpath.normpath("/" + f"/{text}".partition(_PIVOT)[0])
        dropped = len([part for part in before.split("/") if part])
    found = []
    for path in paths:
        if excluded(path) or excluded(posixpath.basename(path)):
            continue
        source = _source(root, path, what, unpack=unpack, from_context=from_context, excluded=excluded, owned=owned)
        if parents:
            rest = "/".join(path.split("/")[dropped:])
            source = replace(source, above=rest if source.is_directory else posixpath.dirname(rest))
        found.append(source)
    return found


def _matching(root: int, above: str, parts: Sequence[str], *, deep: bool) -> Iterator[str]:
    if deep and parts[0] == "**" and len(parts) > 1:
        for directory in _directories(root, above):
            yield from _matching(root, directory, parts[1:], deep=deep)
        return
    try:
        fd = open_directory(root, above)
    except OSError:
        return
    try:
        names = os.listdir(fd)
    finally:
        os.close(fd)
    matches = component_matcher(parts[0])
    for name in names:
        if not matches(name):
            continue
        path = posixpath.join(above, name)
        if len(parts) == 1:
            yield path
        else:
            yield from _matching(root, path, parts[1:], deep=deep)


def _directories(root: int, top: str) -> Iterator[str]:
    """The directory and all its subdirectories. Links are not followed."""
    pending = [top]
    while pending:
        where = pending.pop()
        yield where
        try:
            fd = open_directory(root, where)
        except OSError:
            continue
        try:
            with os.scandir(fd) as entries:
                pending += [posixpath.join(where, each.name) for each in entries if each.is_dir(follow_symlinks=False)]
        finally:
            os.close(fd)


def _source(
    root: int,
    path: str,
    what: str,
    *,
    unpack: bool,
    from_context: bool,
    excluded: Callable[[str], bool],
    owned: bool,
) -> Source:
    try:
        fd = open_in_root(root, path, os.O_RDONLY | os.O_NONBLOCK)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP) and from_context:
            reason = "file not found in build context or excluded by .dockerignore"
            raise InvalidArgument(f"{what} failed: {reason}: stat {path}: file does not exist") from None
        raise InvalidArgument(f"{what} failed: stat {path}: {reason_of(error)}") from None
    try:
        info = os.fstat(fd)
        name = posixpath.basename(path)
        if stat.S_ISDIR(info.st_mode):
            hasher = hashlib.sha256(os.fsencode(f"dir\0{path}\0"))
            with ThreadPoolExecutor(_HASHERS) as pool:
                for part in _in_order(_directory_digest(fd, excluded, pool, owned=owned)):
                    hasher.update(part)
            return Source(root, path, True, f"dir:{hasher.hexdigest()}", name, excluded=excluded)
        if not stat.S_ISREG(info.st_mode):
            raise InvalidArgument(f"{what} failed: {path} is neither a file nor a directory")
        about = os.fsencode(f"file\0{path}\0{stat.S_IMODE(info.st_mode):o}\0{_owner(info) if owned else ''}")
        digest = hashlib.sha256(about + _content_digest(fd, info.st_size)).hexdigest()
        return Source(root, path, False, f"file:{digest}", name, unpack)
    finally:
        os.close(fd)


def _owner(info: os.stat_result) -> str:
    return f"{info.st_uid}:{info.st_gid}\0" if info.st_uid or info.st_gid else ""


def reason_of(error: OSError) -> str:
    """In the words of messages."""
    return "file does not exist" if error.errno in (errno.ENOENT, errno.ENOTDIR) else (error.strerror or "").lower()


def _content_digest(fd: int, size: int) -> bytes:
    """`size`: the file's size, so that small files need only a small buffer."""
    hasher, chunk = hashlib.sha256(), min(size + 1, _CHUNK)
    while data := os.read(fd, chunk):
        hasher.update(data)
        if len(data) < chunk:
            break
    return hasher.digest()


def _in_order(parts: Iterator[bytes | Future[bytes]]) -> Iterator[bytes]:
    """The parts in order, while later parts are still being computed."""
    waiting: deque[bytes | Future[bytes]] = deque()
    for part in parts:
        waiting.append(part)
        if len(waiting) > _AHEAD:
            yield _made(waiting.popleft())
    yield from map(_made, waiting)


def _made(part: bytes | Future[bytes]) -> bytes:
    return part if isinstance(part, bytes) else part.result()


def _directory_digest(
    top: int, excluded: Callable[[str], bool], pool: ThreadPoolExecutor, *, owned: bool
) -> Iterator[bytes | Future[bytes]]:
    """A digest of names, kinds, modes, link targets, contents, and with `owned` also owners. Times are not included."""
    pending = [""]  # a list, not recursion: a hostile context may be thousands of directories deep
    while pending:
        where = pending.pop()
        fd = open_directory(top, where)
        below: list[str] = []
        try:
            for name in sorted(os.listdir(fd)):
                path = posixpath.join(where, name)
                if excluded(path):
                    continue
                info = os.stat(name, dir_fd=fd, follow_symlinks=False)
                yield os.fsencode(f"{path}\0{info.st_mode:o}\0{_owner(info) if owned else ''}")
                if stat.S_ISDIR(info.st_mode):
                    below.append(path)
                else:
                    yield _entry_digest(fd, name, info, pool)
        finally:
            os.close(fd)
        pending += reversed(below)


def _entry_digest(directory: int, name: str, info: os.stat_result, pool: ThreadPoolExecutor) -> bytes | Future[bytes]:
    if stat.S_ISLNK(info.st_mode):
        return os.fsencode(os.readlink(name, dir_fd=directory)) + b"\0"
    if not stat.S_ISREG(info.st_mode):
        return str(info.st_rdev).encode() + b"\0"
    file = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=directory)
    if info.st_size >= _LONG:
        return pool.submit(_file_digest, file, info.st_size)
    return _file_digest(file, info.st_size)


def _file_digest(file: int, size: int) -> bytes:
    try:
        return _content_digest(file, size)
    finally:
        os.close(file)


def combined_digest(sources: Sequence[Source]) -> str:
    """The digest of a single source, or `multi:<hash>` for several sources."""
    if len(sources) == 1:
        return sources[0].digest
    joined = ",".join(source.digest for source in sources)
    return "multi:" + hashlib.sha256(joined.encode()).hexdigest()
