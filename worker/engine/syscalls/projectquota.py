"""Project quotas of XFS and ext4: a limit for all files below a directory. Blocking.

A directory has a project ID, and passes it on to new files. The file system counts blocks by that ID.
"""

import ctypes
import errno
import fcntl
import os
import struct
from pathlib import Path

from base.libc import syscall
from worker.engine.files.descriptors import open_descriptor

_QUOTACTL_FD = 443  # the same on every architecture; Linux 5.14
_PRJQUOTA = 2
_Q_GETQUOTA, _Q_SETQUOTA, _Q_XGETQSTATV = 0x800007, 0x800008, 0x5808
_FS_QUOTA_PDQ_ENFD = 1 << 5
_QIF_BLIMITS = 1
_BLOCK_BYTES = 1024
_FS_IOC_FSGETXATTR, _FS_IOC_FSSETXATTR = 0x801C581F, 0x401C5820
_FS_XFLAG_PROJINHERIT = 0x200
_FSXATTR = struct.Struct("=5I8x")
"""Flags, extent size, number of extents, project ID, copy-on-write extent size."""


class _Quota(ctypes.Structure):
    """struct if_dqblk."""

    _fields_ = [
        *((name, ctypes.c_uint64) for name in ("block_hard", "block_soft", "bytes", "inode_hard", "inode_soft")),
        *((name, ctypes.c_uint64) for name in ("inodes", "block_time", "inode_time")),
        ("valid", ctypes.c_uint32),
    ]


def is_enforced(directory: Path) -> bool:
    """Whether the directory's file system enforces project quotas, and this process may set them."""
    state = ctypes.create_string_buffer(b"\x01", 256)  # struct fs_quota_statv begins with its version
    try:
        _quotactl(directory, _Q_XGETQSTATV, 0, state)
        is_unused(directory, 0)  # needs CAP_SYS_ADMIN in the host's user namespace
    except OSError:
        return False
    return bool(struct.unpack_from("=H", state, 2)[0] & _FS_QUOTA_PDQ_ENFD)


def is_unused(directory: Path, project: int) -> bool:
    """Whether a project of the directory's file system has neither files nor limits. Raises OSError."""
    quota = _Quota()
    try:
        _quotactl(directory, _Q_GETQUOTA, project, ctypes.byref(quota))
    except OSError as error:
        if error.errno != errno.ENOENT:
            raise
    return not any((quota.inodes, quota.block_hard, quota.block_soft, quota.inode_hard, quota.inode_soft))


def set_limit(directory: Path, project: int, limit_bytes: int) -> None:
    """Set the hard limit of a project of the directory's file system; 0 removes it. Raises OSError."""
    quota = _Quota(block_hard=limit_bytes // _BLOCK_BYTES, valid=_QIF_BLIMITS)
    _quotactl(directory, _Q_SETQUOTA, project, ctypes.byref(quota))


def get_limit(directory: Path, project: int) -> int:
    """The hard limit in bytes of a project that has files; 0 without one. Raises OSError."""
    quota = _Quota()
    _quotactl(directory, _Q_GETQUOTA, project, ctypes.byref(quota))
    return int(quota.block_hard) * _BLOCK_BYTES


def project_of(directory: Path) -> int:
    """Raises OSError, also on a file system without projects."""
    with open_descriptor(directory, os.O_DIRECTORY) as fd:
        return int(_FSXATTR.unpack(fcntl.ioctl(fd, _FS_IOC_FSGETXATTR, bytes(_FSXATTR.size)))[3])


def assign(directory: Path, project: int) -> None:
    """Put an empty directory, and all that is created in it later, into a project. Raises OSError."""
    with open_descriptor(directory, os.O_DIRECTORY) as fd:
        flags, extent, extents, _, cow = _FSXATTR.unpack(fcntl.ioctl(fd, _FS_IOC_FSGETXATTR, bytes(_FSXATTR.size)))
        fcntl.ioctl(fd, _FS_IOC_FSSETXATTR, _FSXATTR.pack(flags | _FS_XFLAG_PROJINHERIT, extent, extents, project, cow))


def _quotactl(directory: Path, command: int, project: int, data: object) -> None:
    with open_descriptor(directory, os.O_DIRECTORY) as fd:
        arguments = (fd, ctypes.c_uint(command << 8 | _PRJQUOTA), ctypes.c_uint(project), data)
        syscall(f"project quota at {directory}", _QUOTACTL_FD, *arguments)
