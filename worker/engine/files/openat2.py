"""openat2(2), missing in Python's library: opens paths confined to a root directory.

Every path from an image, an archive or a container is opened here, relative to a directory descriptor. `..`, absolute
links and links to links are resolved as if the directory were `/`, and magic links of /proc never.

Invariant: no device is opened. Such files can have any device number, and no cgroup limits the daemon's access.
"""

import ctypes
import errno
import os
import stat
from typing import BinaryIO

from base.libc import check, libc

_SYS_OPENAT2 = 437
"""The same number on every architecture (linux/unistd, since 5.6)."""
_RESOLVE_NO_MAGICLINKS = 0x02
_RESOLVE_BENEATH = 0x08
_RESOLVE_IN_ROOT = 0x10
_TRIES = 64


class _OpenHow(ctypes.Structure):
    _fields_ = [("flags", ctypes.c_uint64), ("mode", ctypes.c_uint64), ("resolve", ctypes.c_uint64)]


def open_in_root(root: int, path: str, flags: int) -> int:
    """Open `path` as if the directory `root` were the root of the file system.

    Args:
        root: descriptor of a directory (O_PATH will do).
        flags: open(2) flags other than O_CREAT; O_CLOEXEC is added.

    Returns: a descriptor the caller closes. Raises OSError as open(2) does, and with ENXIO for a device.
    """
    return _open_in_root(root, path, flags, _RESOLVE_IN_ROOT)


def open_beneath(root: int, path: str, flags: int) -> int:
    """Open `path` as `open_in_root`, but a path that leads out of `root` is an error (EXDEV), and so is an absolute
    link."""
    return _open_in_root(root, path, flags, _RESOLVE_BENEATH)


def reopen(handle: int, path: str, flags: int) -> int:
    """Open the file behind an O_PATH descriptor, and close that. Unlike a name, it cannot be swapped after the check.
    `path` is for errors."""
    try:
        if stat.S_IFMT(os.fstat(handle).st_mode) in (stat.S_IFBLK, stat.S_IFCHR):
            raise OSError(errno.ENXIO, "Is a device")
        return os.open(f"/proc/self/fd/{handle}", flags & ~os.O_NOFOLLOW | os.O_CLOEXEC)
    except OSError as error:
        error.filename = path
        raise
    finally:
        os.close(handle)


def _open_in_root(root: int, path: str, flags: int, resolve: int) -> int:
    if flags & (os.O_PATH | os.O_DIRECTORY):
        return _openat2(root, path, flags, resolve)
    return reopen(_openat2(root, path, os.O_PATH | (flags & os.O_NOFOLLOW), resolve), path, flags)


def _openat2(root: int, path: str, flags: int, resolve: int) -> int:
    if "\0" in path:
        raise OSError(errno.EINVAL, "a path can't contain NUL", path)
    how = _OpenHow(flags | os.O_CLOEXEC, 0, resolve | _RESOLVE_NO_MAGICLINKS)
    encoded = os.fsencode(path or ".")
    for _ in range(_TRIES):
        fd: int = libc.syscall(
            ctypes.c_long(_SYS_OPENAT2), ctypes.c_int(root), encoded, ctypes.byref(how), ctypes.c_size_t(24)
        )
        if fd >= 0:
            return fd
        code = ctypes.get_errno()
        # EAGAIN: a concurrent rename confused the resolver; the kernel asks to try again.
        if code not in (errno.EAGAIN, errno.EINTR):
            break
    raise OSError(code, os.strerror(code), path)


def open_directory(root: int, path: str) -> int:
    """A readable directory below `root`; raises OSError (ENOTDIR, ENOENT, ...)."""
    return open_in_root(root, path, os.O_RDONLY | os.O_DIRECTORY)


def open_file(root: int, path: str) -> BinaryIO:
    """A file below `root`, for reading; a pipe does not block. Raises OSError."""
    return open(path, "rb", opener=lambda _, flags: open_in_root(root, path, flags | os.O_NONBLOCK))


def sync_filesystem(fd: int) -> None:
    """syncfs(2): puts all written data of `fd`'s file system on disk."""
    check(libc.syncfs(ctypes.c_int(fd)))
