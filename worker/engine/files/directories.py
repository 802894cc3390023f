"""`mkdir -p` below a directory that stands for `/`, whatever links lie on the way. Blocking."""

import errno
import os

from worker.engine.files.descriptors import closing_fd
from worker.engine.files.openat2 import open_directory, open_in_root
from worker.engine.files.tree import chmod_at

_LINKS_MAX = 40
"""As many as the kernel follows."""


def make_directories(root: int, path: str, owner: tuple[int, int] = (0, 0), mode: int = 0o755) -> None:
    """Make the missing directories of `path`. For a dangling link, make its target.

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


def _make_directory(parent: int, name: str, owner: tuple[int, int], mode: int) -> None:
    try:
        os.mkdir(name, 0o755, dir_fd=parent)
    except FileExistsError:  # containers that share a volume can start at the same time
        return
    chmod_at(parent, name, mode)
    os.chown(name, *owner, dir_fd=parent, follow_symlinks=False)


def _read_symlink(parent: int, name: str) -> str | None:
    """The text of a link, None if there is no link of this name."""
    try:
        return os.readlink(name, dir_fd=parent)
    except OSError:
        return None
