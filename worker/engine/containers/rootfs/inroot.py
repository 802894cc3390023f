"""Small file work inside a container's root. No path can leave the root. Blocking: call from a thread."""

import contextlib
import errno
import os
import posixpath
import stat
from pathlib import Path

from api.errors import InvalidArgument
from worker.engine.containers.model import ContainerRecord
from worker.engine.files import directories
from worker.engine.files.descriptors import closing_fd, open_descriptor
from worker.engine.files.openat2 import open_in_root
from worker.engine.files.root import Root
from worker.engine.files.tree import copy_tree
from worker.engine.remap import NOT_REMAPPED, Remap

TEXT_BYTES_MAX = 4 * 1024 * 1024
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY


def read_text(root: Root, path: str) -> str:
    """The content of a small file; empty for a missing file, another kind of entry, or a root that has just gone."""
    try:
        with root.open_file(path) as file:
            # The files of /proc have no size. The daemon must not read those for a container.
            size = os.fstat(file.fileno()).st_size
            return file.read(min(size, TEXT_BYTES_MAX)).decode("utf-8", "replace")
    except OSError:
        return ""


def is_missing(root: Root, path: str) -> bool:
    """False if that cannot be determined."""
    with contextlib.suppress(OSError), root.open_top() as top:
        try:
            os.close(open_in_root(top, path, os.O_PATH))
        except FileNotFoundError:
            return True
    return False


def make_directories(root: Root, path: str, remap: Remap = NOT_REMAPPED) -> None:
    """`mkdir -p` below the root. Links are followed inside the root, dangling links too. Raises InvalidArgument if a
    file is in the way."""
    try:
        with root.open_top() as top, remap.act_as_container_root():
            directories.make_directories(top, path, remap.ids.root)
    except NotADirectoryError as error:
        raise InvalidArgument(f"Cannot mkdir: {error.filename} is not a directory") from None
    except OSError as error:
        if error.errno != errno.ELOOP:
            raise
        raise InvalidArgument(f"Cannot mkdir: {path}: too many links") from None


def resolve_in_root(root: Root, path: str) -> str:
    """The target of a path in the container, with all existing links followed. Never outside the root."""
    with root.open_top() as top:
        there, rest = path, ""
        while True:
            try:
                fd = open_in_root(top, there, os.O_PATH)
                break
            except OSError:
                there, _, name = there.rstrip("/").rpartition("/")
                rest = f"/{name}{rest}"
        with closing_fd(fd):
            base, resolved = os.readlink(f"/proc/self/fd/{top}"), os.readlink(f"/proc/self/fd/{fd}")
    return posixpath.normpath("/" + resolved.removeprefix(base).strip("/") + rest).replace("//", "/")


def make_working_directory(record: ContainerRecord, root: Root, remap: Remap = NOT_REMAPPED) -> None:
    """Make the working directory of the container's process. Raises InvalidArgument if a file is in the way."""
    if record.config.working_dir not in ("", "/"):
        make_directories(root, record.config.working_dir, remap)


def copy_up(root: Root, path: str, volume: Path) -> None:
    """Fill an empty volume from the image's directory at the mount point (content, owner, mode). A volume with content
    stays as it is, and so does a volume without such a directory in the image. `volume` may be a part of a volume, and
    then a file."""
    if not volume.is_dir() or not Root(volume).is_empty():
        return
    with root.open_top() as top:
        try:
            source = open_in_root(top, path, _DIRECTORY)
        except FileNotFoundError, NotADirectoryError:
            return
    with closing_fd(source), open_descriptor(volume, _DIRECTORY) as target:
        copy_tree(source, target)
        source_stat = os.fstat(source)
        os.fchown(target, source_stat.st_uid, source_stat.st_gid)
        os.fchmod(target, stat.S_IMODE(source_stat.st_mode))
