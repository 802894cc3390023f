"""Copies the sources of COPY and ADD to their destination. Blocking.

Invariant: every destination is inside the new root. openat2 resolves paths as if the root were `/`. Copied files belong
to root unless the instruction names another owner.
"""

import errno
import os
import posixpath

from api.errors import InvalidArgument
from worker.engine.builder.steps.fileattrs import FileAttrs
from worker.engine.builder.steps.merging import copy_one, merge
from worker.engine.builder.steps.sources import Source, reason_of
from worker.engine.builder.steps.staging import Staging
from worker.engine.files import directories
from worker.engine.files.compression import LayerReader, is_archive
from worker.engine.files.descriptors import closing_fd
from worker.engine.files.extract import ExtractOptions, extract
from worker.engine.files.openat2 import open_directory, open_in_root

DISK_FAILS = (errno.ENOSPC, errno.EDQUOT, errno.EIO)


def copy(source: Source, root: int, destination: str, look: FileAttrs, aside: Staging | None = None) -> None:
    """Copy one source to `destination`, an absolute path below `root`. A path with a slash at its end is a directory.
    New files may be made in `aside`.

    Raises: InvalidArgument naming the path of a file that can't be copied there.
    """
    try:
        if source.parents:
            _make_parents(source, root, destination, look)
            destination = posixpath.join(destination, source.parents[-1].path, "")
        if source.is_directory:
            _copy_into_directory(source, root, destination, look, aside)
        elif source.unpack and _is_archive(source):
            _unpack_archive(source, root, destination, look)
        else:
            _copy_file_to(source, root, destination, look)
    except ValueError as error:  # Python's word for a NUL
        raise InvalidArgument(f"failed to copy {source.path!r} to {destination!r}: {error}") from error
    except OSError as error:
        if error.errno in DISK_FAILS:
            raise
        raise InvalidArgument(f"failed to copy {source.path!r} to {destination!r}: {reason_of(error)}") from error


def make_directories(root: int, path: str, owner: tuple[int, int], mode: int = 0o755) -> None:
    """`mkdir -p` below the root. Links are followed inside the root, and missing targets of links are made.
    Raises InvalidArgument naming a file in the way; OSError when the disk fails.
    """
    try:
        directories.make_directories(root, path, owner, mode)
    except NotADirectoryError as error:
        raise InvalidArgument(f"cannot make directory {error.filename}: a file is in the way") from None
    except OSError as error:
        if error.errno in DISK_FAILS:
            raise
        raise InvalidArgument(f"cannot make directory {path}: {reason_of(error)}") from error


def is_directory(root: int, path: str) -> bool:
    """Whether a path below the root is a directory, links followed."""
    try:
        os.close(open_in_root(root, path, os.O_PATH | os.O_DIRECTORY))
    except OSError:
        return False
    return True


def _make_parents(source: Source, root: int, destination: str, look: FileAttrs) -> None:
    """Make the directories of `--parents`, with the attributes of their originals. An existing directory above the
    source, such as /tmp, stays as it is, and so does a link to a directory."""
    make_directories(root, destination, look.maker, look.directories)
    for parent in source.parents:
        path = posixpath.join(destination, parent.path)
        is_source = source.is_directory and parent is source.parents[-1]
        if is_directory(root, path) and (not is_source or _follow_links(root, path) != path):
            continue
        make_directories(root, path, look.maker)
        with closing_fd(open_directory(root, path)) as directory:
            os.fchown(directory, *look.owner_of(parent.info))
            os.fchmod(directory, look.mode(parent.info.st_mode))


def _copy_into_directory(source: Source, root: int, destination: str, look: FileAttrs, aside: Staging | None) -> None:
    existed = is_directory(root, destination)
    make_directories(root, destination, look.above, look.directories)
    with (
        closing_fd(open_directory(source.root, source.path)) as origin,
        closing_fd(open_directory(root, destination)) as target,
    ):
        if not existed:
            os.fchown(target, *look.maker)
            os.fchmod(target, look.copied)
        merge(source, origin, target, look, aside, _relative_path(root, target) if aside is not None else "")


def _relative_path(root: int, directory: int) -> str:
    """Path of a directory relative to its root."""
    above, here = (os.readlink(f"/proc/self/fd/{fd}") for fd in (root, directory))
    return posixpath.relpath(here, above)


def _copy_file_to(source: Source, root: int, destination: str, look: FileAttrs) -> None:
    if destination.endswith("/") or is_directory(root, destination):
        above, name = destination.rstrip("/") or "/", source.name  # a link of this name is replaced
    else:
        above, name = posixpath.split(_follow_links(root, destination))
    make_directories(root, above, look.maker, look.directories)
    above_source, name_source = posixpath.split(
        _follow_links(source.root, f"/{source.path}") if source.follow else f"/{source.path}"
    )
    with (
        closing_fd(open_directory(source.root, above_source)) as origin,
        closing_fd(open_directory(root, above)) as target,
    ):
        info = os.stat(name_source, dir_fd=origin, follow_symlinks=False)
        copy_one(origin, name_source, info, target, name, look)


def _follow_links(root: int, path: str) -> str:
    """The path after following links in its last component, within the root."""
    for _ in range(40):
        above, name = posixpath.split(path.rstrip("/"))
        try:
            with closing_fd(open_directory(root, above)) as directory:
                link = os.readlink(name, dir_fd=directory)
        except OSError:
            return path
        path = "/" + posixpath.normpath(posixpath.join(above, link)).lstrip("/")
    raise OSError(errno.ELOOP, "too many levels of symbolic links", path)


# --- archives --------------------------------------------------------------------------------------------------


def _is_archive(source: Source) -> bool:
    fd = open_in_root(source.root, source.path, os.O_RDONLY)
    with os.fdopen(fd, "rb") as file:
        return is_archive(file)


def _unpack_archive(source: Source, root: int, destination: str, look: FileAttrs) -> None:
    make_directories(root, destination, look.unpacked)
    with closing_fd(open_directory(root, destination)) as target:
        fd = open_in_root(source.root, source.path, os.O_RDONLY)
        with os.fdopen(fd, "rb") as file:
            extract(LayerReader(file, hashing=False), target, ExtractOptions(owner=look.archived))
