"""Finds the sources of COPY and ADD by their paths and patterns, and computes a digest of each. Blocking.

Invariant: every source is inside the context or the other image. openat2 resolves paths as if this directory were `/`.
"""

import contextlib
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
from worker.engine.builder.dockerfile.globs import Ignored, component_matcher, has_wildcards, may_match_nothing
from worker.engine.files import overlayxattrs
from worker.engine.files.descriptors import closing_fd
from worker.engine.files.openat2 import open_directory, open_in_root
from worker.engine.files.root import Root

_CHUNK = 1 << 20
_NO_DIRECTORY = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENAMETOOLONG, errno.EINVAL)
"""The errors for a path of a Dockerfile that leads to no directory."""
_LONG = 1 << 16
"""Files of this size or larger are hashed in another thread."""
_HASHERS = min(os.cpu_count() or 1, 4)
_AHEAD = 32
"""Highest number of open files."""
_CAPABILITY = "security.capability"
_PIVOT = "/./"
"""`--parents` keeps only the directories after this part of a path."""


def exclude_nothing(_path: str) -> bool:
    """Leaves out nothing."""
    return False


class Parent(msgspec.Struct, frozen=True):
    """A directory that `--parents` makes at the destination."""

    path: str
    """Relative to the destination."""
    info: os.stat_result
    """The attributes of the directory that it is a copy of."""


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
    parents: tuple[Parent, ...] = ()
    """The directories above the source that are copied too, from the top. A directory is the last of its own."""
    follow: bool = True
    """A symbolic link stands for its target."""
    excluded: Callable[[str], bool] = exclude_nothing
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
    exclude: Sequence[str] = (),
    owned: bool = False,
    strict: bool = True,
) -> list[Source]:
    """The files and directories that a path or pattern of an instruction stands for.

    Args:
        what: COPY or ADD, for messages.
        from_context: the source is in the build context, and the path must not leave it.
        parents: keep the directories above the sources; `**` stands for any number of them.
        exclude: patterns as in .dockerignore. They are relative to each source, or with `parents` to the first
            directory that is not copied.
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
        paths = sorted(set(_find_matching(root, "", cleaned.split("/"), deep=parents)))
    else:
        paths = ["" if cleaned == "." else cleaned]
    ignored = Ignored(exclude)
    reader = _Reader(root, what, unpack=unpack, from_context=from_context, owned=owned)
    if parents:
        return _with_parents(reader, paths, _count_dropped(text), ignored)
    if may_match_nothing(cleaned):
        paths = [path for path in paths if not ignored(path) and not ignored(posixpath.basename(path))]
    return [reader.read(path, _Filter(root, path, "", ignored)) for path in paths]


def _count_dropped(text: str) -> int:
    """The number of leading directories of a path that `--parents` does not copy."""
    before, pivot, _ = text.partition(_PIVOT)
    return len([part for part in posixpath.normpath(f"/{before}").split("/") if part]) if pivot else 0


def _with_parents(reader: _Reader, paths: Sequence[str], dropped: int, ignored: Ignored) -> list[Source]:
    """The sources of `--parents`. Together they are one copy of a tree, from which some entries were chosen: patterns
    see the whole path, and links and directories stay as they are."""
    sources = []
    for path in paths:
        parts = path.split("/") if path else []
        top = "/".join(parts[:dropped])
        kept = parts[dropped:]
        excluded = _Filter(reader.root, path, "/".join(kept), ignored)
        if kept and excluded(""):
            continue
        source = reader.read(path, excluded, follow=not kept)
        parents = []
        hasher = hashlib.sha256(source.digest.encode())
        for depth in range(1, len(kept) + source.is_directory):
            directory = "/".join(kept[:depth])
            with closing_fd(open_directory(reader.root, posixpath.join(top, directory))) as fd:
                info = os.fstat(fd)
            parents.append(Parent(directory, info))
            hasher.update(os.fsencode(f"{directory}\0{info.st_mode:o}\0{_encode_owner(info) if reader.owned else ''}"))
        digest = f"{source.digest.partition(':')[0]}:{hasher.hexdigest()}"
        sources.append(replace(source, parents=tuple(parents), digest=digest))
    if paths and not sources:  # all were excluded, which is no error: the destination is made, and stays empty
        return [Source(reader.root, "", True, "dir:empty", "", excluded=lambda _path: True)]
    return sources


class _Filter:
    """Whether a path within a source is left out; "" is the source itself."""

    def __init__(self, root: int, path: str, prefix: str, ignored: Ignored) -> None:
        """`path`: of the source. `prefix`: the source's path as the patterns see it."""
        self._prefix = prefix
        self._ignored = ignored
        self._needed: set[str] = set()
        """The directories with an entry that is copied. A pattern with `!` can bring one back from an excluded one."""
        if ignored.has_exceptions and _is_real_directory(root, path, follow=not prefix):
            with closing_fd(open_directory(root, path)) as top:
                self._find_needed(top)

    def __call__(self, path: str) -> bool:
        return path not in self._needed and self._ignored(posixpath.join(self._prefix, path).rstrip("/"))

    def _find_needed(self, top: int) -> None:
        for directory in _walk_directories(top, ""):
            with closing_fd(open_directory(top, directory)) as fd:
                names = Root(fd).names()
            if all(self(posixpath.join(directory, name)) for name in names):
                continue
            above = directory
            while above not in self._needed:
                self._needed.add(above)
                above = posixpath.dirname(above)


def _is_real_directory(root: int, path: str, *, follow: bool) -> bool:
    try:
        os.close(open_in_root(root, path, os.O_PATH | os.O_DIRECTORY | (0 if follow else os.O_NOFOLLOW)))
    except FileNotFoundError, NotADirectoryError:
        return False
    except OSError as error:
        if error.errno not in (errno.ELOOP, errno.ENAMETOOLONG):
            raise
        return False
    return True


def _find_matching(root: int, above: str, parts: Sequence[str], *, deep: bool) -> Iterator[str]:
    if deep and parts[0] == "**" and len(parts) > 1:
        for directory in _walk_directories(root, above):
            yield from _find_matching(root, directory, parts[1:], deep=deep)
        return
    try:
        fd = open_directory(root, above)
    except OSError as error:
        if error.errno not in _NO_DIRECTORY:
            raise
        return
    try:
        names = Root(fd).names()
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
            yield from _find_matching(root, path, parts[1:], deep=deep)


def _walk_directories(root: int, top: str) -> Iterator[str]:
    """The directory and all its subdirectories. Links are not followed."""
    yield top
    with contextlib.ExitStack() as stack:
        try:
            start = stack.enter_context(closing_fd(open_directory(root, top)))
        except OSError as error:
            if error.errno not in _NO_DIRECTORY:
                raise
            return
        for directory in Root(start).walk():
            if directory.depth:
                yield posixpath.join(top, directory.path)
            # The last one first: the order decides which of two files with one name a copy keeps.
            for entry in reversed(list(directory.entries())):
                if entry.is_directory:
                    directory.descend(entry)


class _Reader(msgspec.Struct, frozen=True):
    """Reads the sources of one path or pattern. See `find_sources` for the fields."""

    root: int
    what: str
    unpack: bool
    from_context: bool
    owned: bool

    def read(self, path: str, excluded: Callable[[str], bool], *, follow: bool = True) -> Source:
        """`follow`: see `Source`. Raises InvalidArgument."""
        name = posixpath.basename(path)
        if not follow:
            with closing_fd(self._open(path, os.O_PATH | os.O_NOFOLLOW)) as fd:
                info = os.fstat(fd)
                if stat.S_ISLNK(info.st_mode):
                    about = f"link\0{path}\0{_encode_owner(info) if self.owned else ''}{os.readlink('', dir_fd=fd)}"
                    digest = hashlib.sha256(os.fsencode(about)).hexdigest()
                    return Source(self.root, path, False, f"file:{digest}", name, follow=False)
        with closing_fd(self._open(path, os.O_RDONLY | os.O_NONBLOCK)) as fd:
            info = os.fstat(fd)
            if stat.S_ISDIR(info.st_mode):
                hasher = hashlib.sha256(os.fsencode(f"dir\0{path}\0"))
                with ThreadPoolExecutor(_HASHERS) as pool:
                    for part in _yield_in_order(_directory_digest(fd, excluded, pool, owned=self.owned)):
                        hasher.update(part)
                return Source(self.root, path, True, f"dir:{hasher.hexdigest()}", name, excluded=excluded)
            if not stat.S_ISREG(info.st_mode):
                raise InvalidArgument(f"{self.what} failed: {path} is neither a file nor a directory")
            about = f"file\0{path}\0{stat.S_IMODE(info.st_mode):o}\0{_encode_owner(info) if self.owned else ''}"
            digest = hashlib.sha256(os.fsencode(about) + _content_digest(fd, info.st_size)).hexdigest()
            return Source(self.root, path, False, f"file:{digest}", name, self.unpack)

    def _open(self, path: str, flags: int) -> int:
        try:
            return open_in_root(self.root, path, flags)
        except OSError as error:
            if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP) and self.from_context:
                reason = "file not found in build context or excluded by .dockerignore"
                raise InvalidArgument(f"{self.what} failed: {reason}: stat {path}: file does not exist") from None
            raise InvalidArgument(f"{self.what} failed: stat {path}: {reason_of(error)}") from None


def _encode_owner(info: os.stat_result) -> str:
    return f"{info.st_uid}:{info.st_gid}\0" if info.st_uid or info.st_gid else ""


def reason_of(error: OSError) -> str:
    """In the words of messages."""
    return "file does not exist" if error.errno in (errno.ENOENT, errno.ENOTDIR) else (error.strerror or "").lower()


def _content_digest(fd: int, size: int) -> bytes:
    """The digest of a file's content, and of its extended attributes if it has any. `size`: the file's size, so that
    small files need only a small buffer."""
    hasher, chunk = hashlib.sha256(), min(size + 1, _CHUNK)
    while data := os.read(fd, chunk):
        hasher.update(data)
        if len(data) < chunk:
            break
    return hasher.digest() + _describe_xattrs(fd)


def _describe_xattrs(fd: int) -> bytes:
    """The extended attributes that a copy keeps, such as capabilities; empty without any."""
    try:
        names = os.listxattr(fd)
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return b""
    # The labels of security modules belong to this host, and differ between two copies of the same file.
    kept = [name for name in names if name == _CAPABILITY or not name.startswith(("security.", *overlayxattrs.PRIVATE))]
    return b"".join(os.fsencode(name) + b"\0" + hashlib.sha256(os.getxattr(fd, name)).digest() for name in sorted(kept))


def _yield_in_order(parts: Iterator[bytes | Future[bytes]]) -> Iterator[bytes]:
    """The parts in order, while later parts are still being computed."""
    waiting: deque[bytes | Future[bytes]] = deque()
    for part in parts:
        waiting.append(part)
        if len(waiting) > _AHEAD:
            yield _result_of(waiting.popleft())
    yield from map(_result_of, waiting)


def _result_of(part: bytes | Future[bytes]) -> bytes:
    return part if isinstance(part, bytes) else part.result()


def _directory_digest(
    top: int, excluded: Callable[[str], bool], pool: ThreadPoolExecutor, *, owned: bool
) -> Iterator[bytes | Future[bytes]]:
    """A digest of names, kinds, modes, link targets, contents, the extended attributes of files, and with `owned` also
    owners. Times are not included."""
    for directory in Root(top).walk():
        for entry in sorted(directory.entries()):
            path = directory.path_of(entry.name)
            if excluded(path):
                continue
            info = os.stat(entry.name, dir_fd=directory.fd, follow_symlinks=False)
            yield os.fsencode(f"{path}\0{info.st_mode:o}\0{_encode_owner(info) if owned else ''}")
            if stat.S_ISDIR(info.st_mode):
                directory.descend(entry)
            else:
                yield _entry_digest(directory.fd, entry.name, info, pool)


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


def mounted_digest(sources: Sequence[Source]) -> str:
    """`combined_digest` for a mount. A copy takes only a directory's content, but a mount also shows the mode, owner
    and extended attributes of the directory itself. BuildKit's digest covers them too."""
    digest = combined_digest(sources)
    for source in sources:
        if source.is_directory and source.path:  # the builder makes the top directory of a context
            with closing_fd(open_in_root(source.root, source.path, os.O_RDONLY | os.O_DIRECTORY)) as fd:
                info = os.fstat(fd)
                header = f"{digest}\0{info.st_mode:o}\0{_encode_owner(info)}".encode() + _describe_xattrs(fd)
            digest = f"dir:{hashlib.sha256(header).hexdigest()}"
    return digest


def combined_digest(sources: Sequence[Source]) -> str:
    """The digest of a single source, or `multi:<hash>` for several sources."""
    if len(sources) == 1:
        return sources[0].digest
    joined = ",".join(source.digest for source in sources)
    return "multi:" + hashlib.sha256(joined.encode()).hexdigest()
