"""Giving a container the mount of another container. A bind can't do so: the kernel refuses a source of another mount
namespace.

The mount is cloned in its own namespace and attached in the other. Paths are looked up inside each container, so no
path can mean an entry of the host.
"""

import os

from base.libc import libc, syscall
from worker.engine.files.descriptors import closing_fd, open_descriptor
from worker.engine.syscalls.mounts import MNT_DETACH, make_readonly
from worker.engine.syscalls.threads import run_in_new_thread

_OPEN_TREE, _MOVE_MOUNT = 428, 429  # the same on every architecture
_OPEN_TREE_CLONE = 1
_AT_FDCWD = -100
_MOVE_MOUNT_F_EMPTY_PATH = 0x04


def share_mount(owner: int, other: int, path: str, at: str = "", *, readonly: bool = False) -> None:
    """Mount at `path` of the process `other` the mount of the process `owner` at the same path. Blocking, well below a
    millisecond.

    `at`: another path of `other`, whose present mount is replaced.

    Raises: OSError; nothing has changed then.
    """
    # A thread of its own: the thread never returns from the new namespaces.
    run_in_new_thread("sharing", lambda: _copy_mount_between_namespaces(owner, other, path, at, readonly=readonly))


def _copy_mount_between_namespaces(owner: int, other: int, path: str, at: str, *, readonly: bool) -> None:
    with open_descriptor(f"/proc/{owner}/ns/mnt") as source, open_descriptor(f"/proc/{other}/ns/mnt") as target:
        os.unshare(os.CLONE_FS)
        os.setns(source, os.CLONE_NEWNS)
        name = os.fsencode(path)
        flags = _OPEN_TREE_CLONE | os.O_CLOEXEC
        with closing_fd(syscall(f"open_tree {path}", _OPEN_TREE, _AT_FDCWD, name, flags)) as tree:
            if readonly:
                make_readonly(tree)
            os.setns(target, os.CLONE_NEWNS)
            mountpoint = os.fsencode(at or path)
            if at:
                libc.umount2(mountpoint, MNT_DETACH)
            arguments = (tree, b"", _AT_FDCWD, mountpoint, _MOVE_MOUNT_F_EMPTY_PATH)
            syscall(f"move_mount {at or path}", _MOVE_MOUNT, *arguments)
