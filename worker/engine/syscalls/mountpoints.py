"""Finds or makes the mount point for a destination in a container's root. Blocking.

The result is what a runtime gets when it mounts from inside the container. The daemon's situation differs:

- It has more rights than the root user of a user namespace.
- It is not the process that /proc/self means.
- It comes after the runtime has filled /dev, which a runtime does after all mounts.

So a path is resolved one name at a time. The kernel follows no link and no `..` on the way to the result, so no
rename can lead out of the root.

A mount replaces a link that crun has made in /dev, so a file can be bound over a log that links to /dev/stdout.
/proc/self means the container's first process, as in /etc/mtab. With `userns-remap`, an image's `VOLUME` creates
nothing in a directory of the host's root (`userns.acting_as_root_in`).
"""

import contextlib
import errno
import os
import stat
from collections import deque
from typing import Final

from worker.engine.files.descriptors import closing_fd
from worker.engine.files.openat2 import open_beneath, open_directory
from worker.engine.idmap import IdMap
from worker.engine.syscalls import userns

_LINKS_MAX: Final = 40
"""As many as the kernel follows."""
_PATH_MAX: Final = 4096


class MountPoints:
    """A container's mount points. Create it before any mount is attached, in a thread that ends with the work."""

    def __init__(self, root: int, ids: IdMap, inner_pid: int) -> None:
        """`ids`: those of the container's user namespace. `inner_pid`: its process, as its own /proc names it."""
        self._root = root
        self._ids = ids
        self._own_links = {"/proc/self": str(inner_pid), "/proc/thread-self": f"{inner_pid}/task/{inner_pid}"}
        with closing_fd(open_directory(root, "/dev")) as dev:
            self._runtime_dev = os.fstat(dev)

    def open(self, destination: str, *, is_directory: bool) -> int:
        """Return an O_PATH descriptor, which the caller closes. Raises OSError.

        Missing entries are made, also the target of a dangling link. `is_directory`: what to make at the end.
        """
        ahead = deque(_split(destination))
        opened = [("", os.dup(self._root))]  # each part of the path so far, which has no links
        links = 0
        try:
            while ahead:
                name = ahead.popleft()
                if name == "..":
                    _close_down_to(opened, max(len(opened) - 1, 1))
                    continue
                above, parent = opened[-1]
                path = f"{above}/{name}"
                if len(path) >= _PATH_MAX:  # this also limits the number of open descriptors
                    raise OSError(errno.ENAMETOOLONG, os.strerror(errno.ENAMETOOLONG))
                needs_directory = is_directory or bool(ahead)
                if os.path.samestat(os.fstat(parent), self._runtime_dev):
                    _remove_runtime_entry(parent, name, needs_directory=needs_directory)
                with userns.acting_as_root_in(parent, self._ids):
                    link = self._own_links.get(path) or _read_link(parent, name)
                    if link is None:
                        opened.append((path, _open_or_make(parent, name, is_directory=needs_directory)))
                        continue
                links += 1
                if links > _LINKS_MAX:
                    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
                if link.startswith("/"):
                    _close_down_to(opened, 1)
                ahead.extendleft(reversed(_split(link)))
            return opened.pop()[1]
        finally:
            _close_down_to(opened, 0)


def read_inner_pid(pid: int) -> int:
    """Return a process's ID in its own PID namespace. Raises OSError."""
    with open(f"/proc/{pid}/status", "rb") as status:
        return int(next(line for line in status if line.startswith(b"NSpid:")).split()[-1])


def _split(path: str) -> list[str]:
    return [name for name in path.split("/") if name not in ("", ".")]


def _close_down_to(opened: list[tuple[str, int]], length: int) -> None:
    while len(opened) > length:
        os.close(opened.pop()[1])


def _remove_runtime_entry(dev: int, name: str, *, needs_directory: bool) -> None:
    """A runtime makes its links and devices only where no mount is. So one that is in a mount's way is removed."""
    try:
        mode = os.lstat(name, dir_fd=dev).st_mode
        if stat.S_ISLNK(mode) or (needs_directory and not stat.S_ISDIR(mode)):
            os.unlink(name, dir_fd=dev)
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.EBUSY):  # EBUSY: it is a mount point, which stays
            raise


def _read_link(parent: int, name: str) -> str | None:
    """Return None if there is no link of this name. Raises ELOOP for a link that must not be followed."""
    try:
        text = os.readlink(name, dir_fd=parent)
    except OSError as error:
        if error.errno in (errno.EINVAL, errno.ENOENT):
            return None
        raise
    # The kernel refuses links such as /proc/1/root, whose text is no path in the container, and `nosymfollow`.
    try:
        os.close(open_beneath(parent, name, os.O_PATH))
    except OSError as error:
        if error.errno == errno.ELOOP:
            raise
    return text


def _open_or_make(parent: int, name: str, *, is_directory: bool) -> int:
    flags = os.O_PATH | os.O_NOFOLLOW | (os.O_DIRECTORY if is_directory else 0)
    with contextlib.suppress(FileNotFoundError):
        return open_beneath(parent, name, flags)
    # The entry gets no other owner afterwards, which a file system such as NFS may refuse.
    with contextlib.suppress(FileExistsError):  # containers that share a volume can start at the same time
        if is_directory:
            os.mkdir(name, 0o755, dir_fd=parent)
        else:
            os.close(os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o755, dir_fd=parent))
    return open_beneath(parent, name, flags)
