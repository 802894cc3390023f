"""The upper directory of an overlay as a layer: a tar with deletion marks (v1.24 "Image tarball format"). Blocking.

The same content gives the same bytes: entries are sorted, times are whole seconds, and an entry has content, owner,
mode and extended attributes only. Marks of overlayfs become `.wh.` entries, attributes of overlayfs stay here.
"""

import errno
import os
import stat
import tarfile
from collections.abc import Callable, Sequence
from pathlib import Path

from worker.engine.files import overlayxattrs
from worker.engine.files.compression import Writable
from worker.engine.files.descriptors import closing_fd
from worker.engine.files.openat2 import open_directory
from worker.engine.files.root import Root, as_root
from worker.engine.files.tarwriter import TarWriter

_MARK = ".wh."
_OPAQUE_MARK = ".wh..wh..opq"
_COPIED_XATTRS = ("security.capability", "user.")


class Layer:
    """Metrics of a written layer."""

    def __init__(self) -> None:
        self.entries = 0
        self.size = 0
        """Bytes of files and symbolic links."""
        self.whole = True
        """Unpacking the layer gives the upper directory again: every entry is in the layer, with the same meaning."""


def write_layer(
    upper: Root | Path, target: Writable, stopped: Callable[[], bool] = lambda: False, without: Sequence[str] = ()
) -> Layer:
    """Write the content of `upper`. `stopped` is asked after each piece of the tar; with a yes, the tar ends early.
    `without`: paths, deepest first. The layer leaves out empty files at these paths, and directories of such files.

    Raises OSError, and InvalidArgument for a path that is too long.
    """
    with as_root(upper).open_top() as root:
        changes = _Changes(_find_empty_paths(root, without))
        for piece in TarWriter(root, changes).pieces():
            target.write(piece)
            if stopped():
                break
        return changes.layer


class _Changes:
    """The members of a layer. The container may still run: a member that goes away is left out."""

    def __init__(self, left_out: set[str]) -> None:
        self.layer = Layer()
        self.layer.whole = not left_out
        self._left_out = left_out

    def mark(self, directory: int, name: str) -> tarfile.TarInfo | None:
        """The mark of an opaque directory: the directory hides its members in lower layers."""
        if not name or not overlayxattrs.is_opaque(directory):
            return None
        self.layer.entries += 1
        return tarfile.TarInfo(name + _OPAQUE_MARK)

    def describe(self, item: tarfile.TarInfo, info: os.stat_result, at: int | str) -> tarfile.TarInfo | None:
        layer = self.layer
        above, slash, base = item.name.rpartition("/")
        if base.startswith(_MARK):
            layer.whole = False
        if item.name in self._left_out:
            return None
        if stat.S_ISSOCK(info.st_mode):
            layer.whole = False
            return None
        layer.entries += 1
        if item.type == tarfile.CHRTYPE and info.st_rdev == 0:
            return tarfile.TarInfo(f"{above}{slash}{_MARK}{base}")
        item.pax_headers = self._read_xattrs(at)
        if item.size:
            layer.size += item.size
        elif item.type == tarfile.SYMTYPE:
            layer.size += len(os.fsencode(item.linkname))
        return item

    def _read_xattrs(self, of: int | str) -> dict[str, str]:
        xattrs: dict[str, str] = {}
        followed = isinstance(of, int)
        try:
            for name in os.listxattr(of, follow_symlinks=followed):
                if name.startswith(overlayxattrs.PRIVATE):
                    continue
                if name.startswith(_COPIED_XATTRS):
                    value = os.getxattr(of, name, follow_symlinks=followed)
                    xattrs[f"SCHILY.xattr.{name}"] = value.decode("utf-8", "surrogateescape")
                else:
                    self.layer.whole = False
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENODATA, errno.ENOTSUP):
                raise
            return {}
        return xattrs


def _find_empty_paths(root: int, paths: Sequence[str]) -> set[str]:
    """The paths of empty files, and of directories with bare paths alone. `paths`: deepest first."""
    empty: set[str] = set()
    for path in paths:
        if _is_bare(root, path, empty):
            empty.add(path)
    return empty


def _is_bare(root: int, path: str, bare: set[str]) -> bool:
    above, _, name = path.rpartition("/")
    try:
        with closing_fd(open_directory(root, above)) as directory:
            info = os.stat(name, dir_fd=directory, follow_symlinks=False)
        if not stat.S_ISDIR(info.st_mode):
            return stat.S_ISREG(info.st_mode) and not info.st_size
        with closing_fd(open_directory(root, path)) as directory:
            return all(f"{path}/{name}" in bare for name in os.listdir(directory))
    except OSError:
        return False
