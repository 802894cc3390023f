"""`mkdir -p` below a directory that stands for `/`, whatever links lie on the way. Blocking."""

from __future__ import annotations

import contextlib
import errno
import os
import posixpath

from worker.engine.files.descriptors import closing_fd
from worker.engine.files.openat2 import open_directory, open_in_root
from worker.engine.files.tree import chmod_at

_LINKS_MAX = 40
"""As many as the kernel follows."""


def make_directories(root: int, path: str, owner: tuple[int, int] | None = (0, 0), mode: int = 0o755) -> None:
    """Make the missing directories of `path`. For a dangling link, make its target. Without an `owner`, the file
    system and the umask decide on owner and mode.

    Raises OSError with the path: ENOTDIR for a file in the way, ELOOP for endless links.
    """
    done, ahead, links = "", path.split("/"), 0
    while ahead:
        name = ahead.pop(0)
        if name in ("", "."):
            continue
        current = f"{done}/{name}"
        try:
            os.close(open_in_root(root, current, os.O_PATH | os.O_DIRECTORY))
        except FileNotFoundError:
            with closing_fd(open_directory(root, done or "/")) as parent:
                link = _read_symlink(parent, name)
                if link is not None:
                    links += 1
                    if links > _LINKS_MAX:
                        raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), current) from None
                    ahead = link.split("/") + ahead
                    done = "" if link.startswith("/") else done
                    continue
                _make_directory(parent, name, owner, mode)
        done = current


def _make_directory(parent: int, name: str, owner: tuple[int, int] | None, mode: int) -> None:
    try:
        os.mkdir(name, 0o755, dir_fd=parent)
    except FileExistsError:  # containers that share a volume can start at the same time
        return
    if owner is not None:
        chmod_at(parent, name, mode)
        os.chown(name, *owner, dir_fd=parent, follow_symlinks=False)


def make_mount_point(root: int, path: str, *, is_directory: bool) -> None:
    """Make a missing directory or empty file, with its parents. For a dangling link, make its target. Raises OSError.

    It gets no other owner, which a file system such as NFS may refuse.
    """
    if is_directory:
        make_directories(root, path, None)
        return
    for _link_count in range(_LINKS_MAX):
        above, _, name = path.rstrip("/").rpartition("/")
        make_directories(root, above, None)
        with closing_fd(open_directory(root, above)) as parent:
            link = _read_symlink(parent, name)
            if link is None:
                with contextlib.suppress(FileExistsError):
                    os.close(os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o755, dir_fd=parent))
                return
        path = posixpath.join(above, link)
    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)


def _read_symlink(parent: int, name: str) -> str | None:
    """The text of a link, None if there is no link of this name."""
    try:
        return os.readlink(name, dir_fd=parent)
    except OSError:
        return None
