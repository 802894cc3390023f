"""Copies the static files of an image's directory into a container's root, where it has none of that name. Blocking.

Both trees are untrusted. The image's links are resolved within its layers, and the container's within its root.
Nothing is replaced, and below the directory itself, no link of the container is followed.
"""

import contextlib
import errno
import os
import shutil
import stat
from collections.abc import Iterator, Sequence
from typing import Final

from api.errors import InvalidArgument
from api.rules.labels.staticfiles import is_hidden, is_static
from worker.engine.containers.rootfs import layered
from worker.engine.files.descriptors import closing_fd
from worker.engine.files.freespace import FreeSpace
from worker.engine.files.openat2 import open_directory
from worker.engine.files.root import Root
from worker.engine.idmap import IdMap

BYTES_MAX: Final = 1 << 30
"""Each task has its own copy, and links can name one file any number of times."""
ENTRIES_MAX: Final = 100_000
"""Of the image's directories. The start of the task waits while they are read."""
DEPTH_MAX: Final = 32
_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_NEW_FILE: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_PERMISSIONS: Final = 0o777
"""Without set-user-ID and set-group-ID."""
_PARTIAL: Final = ".shoal-partial"
"""A file has this name until it is complete, because browsers would cache a part of it under its hash."""


def add_static_files(layers: Sequence[str], root: Root, directories: Sequence[str], ids: IdMap) -> int:
    """Returns the number of added files. Raises InvalidArgument at a limit, and OSError; the files so far stay.

    Args:
        layers: of the image, lowest first.
        ids: from the owners in the image to those in `root`.
    """
    with root.open_top() as top:
        copier = _Copier(layers, ids, FreeSpace(top))
        for path in directories:
            source = layered.resolve(layers, path)
            if source is None or not source.is_directory:
                continue
            try:
                target = open_directory(top, path)
            except OSError as error:
                if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
                    continue  # the new image lacks this directory, which `shoal deploy` warns about
                raise
            with closing_fd(target):
                copier.copy_directory(source.path, target, 0)
        return copier.added


class _Copier:
    def __init__(self, layers: Sequence[str], ids: IdMap, space: FreeSpace) -> None:
        self.added = 0
        self._layers = layers
        self._ids = ids
        self._space = space
        self._bytes = self._entries = 0

    def copy_directory(self, path: str, target: int, depth: int) -> None:
        for name, entry in self._iter_entries(path):
            if entry.is_directory:
                if depth < DEPTH_MAX:
                    self._copy_subdirectory(entry, target, name, depth + 1)
            elif is_static(name) and _stat_entry(target, name) is None:
                # Django's `collectstatic --link` fills the directory with links. Those to directories can form loops.
                source = entry if entry.is_file else layered.resolve(self._layers, entry.path)
                if source is not None and stat.S_ISREG(source.info.st_mode):
                    self._copy_file(source, target, name)

    def _iter_entries(self, path: str) -> Iterator[tuple[str, layered.Entry]]:
        for name, entry in layered.iter_entries(self._layers, path):
            self._entries += 1
            if self._entries > ENTRIES_MAX:
                raise InvalidArgument(f"the directories have more than {ENTRIES_MAX} entries")
            if not is_hidden(name):
                yield name, entry

    def _copy_subdirectory(self, source: layered.Entry, target: int, name: str, depth: int) -> None:
        present = _stat_entry(target, name)
        if present is not None and not stat.S_ISDIR(present.st_mode):
            return
        if present is None:
            os.mkdir(name, 0o700, dir_fd=target)
        before = self.added
        with closing_fd(os.open(name, _DIRECTORY, dir_fd=target)) as child:
            if present is None:
                self._copy_permissions(source.info, child)
            self.copy_directory(source.path, child, depth)
        # A server may respond to an empty directory with 403, where the new version has a 404 or a page.
        if present is None and self.added == before:
            os.rmdir(name, dir_fd=target)

    def _copy_file(self, source: layered.Entry, target: int, name: str) -> None:
        self._bytes += source.info.st_size
        if self._bytes > BYTES_MAX:
            raise InvalidArgument(f"the files have more than {BYTES_MAX} bytes")
        self._space.reserve(source.info.st_size)
        with (
            open(source.host_path, "rb") as reader,
            open(os.open(_PARTIAL, _NEW_FILE, 0o600, dir_fd=target), "wb") as writer,
        ):
            try:
                shutil.copyfileobj(reader, writer)
                writer.flush()
                self._copy_permissions(source.info, writer.fileno())
                # Servers derive an ETag from the time.
                os.utime(writer.fileno(), ns=(source.info.st_atime_ns, source.info.st_mtime_ns))
                os.rename(_PARTIAL, name, src_dir_fd=target, dst_dir_fd=target)
            except BaseException:
                with contextlib.suppress(OSError):
                    os.unlink(_PARTIAL, dir_fd=target)
                raise
        self.added += 1

    def _copy_permissions(self, source: os.stat_result, target: int) -> None:
        os.fchown(target, *self._ids.to_host_ids(source.st_uid, source.st_gid))
        os.fchmod(target, source.st_mode & _PERMISSIONS)


def _stat_entry(directory: int, name: str) -> os.stat_result | None:
    try:
        return os.stat(name, dir_fd=directory, follow_symlinks=False)
    except FileNotFoundError:
        return None
