"""A container's file system as a mount namespace of its own, with nothing else in reach.

Copying into and out of containers works on such a view: the root's overlay with the container's volumes and binds,
whether the container runs or not. No process lives in the view, which lasts as long as the `View` is open. Later mounts
by processes of the container are not seen, and no path leads out, because there is nothing else.
"""

import os
from collections.abc import Sequence
from pathlib import Path

import msgspec

from base.libc import check, last_error, libc, syscall
from worker.engine.files.descriptors import closing_fd, open_descriptor
from worker.engine.files.openat2 import open_in_root
from worker.engine.syscalls import mounts
from worker.engine.syscalls.mountorder import order_by_links
from worker.engine.syscalls.threads import run_in_new_thread

_OPEN_TREE, _MOVE_MOUNT = 428, 429  # the same on every architecture
_OPEN_TREE_CLONE, _OPEN_TREE_CLOEXEC = 1, os.O_CLOEXEC
_AT_FDCWD, _AT_RECURSIVE = -100, 0x8000
_MOVE_MOUNT_F_EMPTY_PATH, _MOVE_MOUNT_T_EMPTY_PATH = 0x04, 0x40


class Graft(msgspec.Struct, frozen=True):
    """A mount of the container."""

    target: str
    """Path in the container; left out if the path is missing."""
    source: Path
    readonly: bool = False


class View:
    """`root` is a descriptor (O_PATH) of the root directory."""

    def __init__(self, root: int, namespace: int, mounted: frozenset[tuple[int, int]]) -> None:
        self.root = root
        self.mounted = mounted
        """(device, inode) of the mounts in the view. The kernel would let processes outside of the view remove these
        entries."""
        self._namespace = namespace

    def close(self) -> None:
        """The mounts go with the last descriptor below the root."""
        os.close(self.root)
        os.close(self._namespace)


def open_view(root: Path, grafts: Sequence[Graft], *, readonly: bool = False) -> View:
    """A view of the mounted `root` with `grafts` on it, outer ones first. Blocking, about a millisecond.

    Raises: OSError; nothing is left.
    """
    outer_first = sorted(grafts, key=lambda graft: graft.target.count("/"))
    # A thread of its own: the thread never returns from the new namespace.
    return run_in_new_thread("mountview", lambda: _build_view(root, outer_first, readonly))


def _build_view(root: Path, grafts: Sequence[Graft], readonly: bool) -> View:
    os.unshare(os.CLONE_NEWNS)
    namespace = os.open("/proc/thread-self/ns/mnt", os.O_RDONLY | os.O_CLOEXEC)
    try:
        mounts.make_private(Path("/"), recursive=True)
        mounts.bind(root, root, recursive=False)
        with open_descriptor(root, os.O_PATH | os.O_DIRECTORY) as top:
            with open_descriptor("/proc/self/fd", os.O_PATH) as host_proc:
                ordered = order_by_links(top, grafts, lambda graft: graft.target, host_proc)
            mounted = frozenset(filter(None, [_attach_graft(top, graft) for graft in ordered]))
            if readonly:
                mounts.make_readonly(top)
            _leave_the_rest(top)
        return View(os.open("/", os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC), namespace, mounted)
    except BaseException:
        os.close(namespace)
        raise


def _attach_graft(top: int, graft: Graft) -> tuple[int, int] | None:
    """(device, inode) of the mount; None if nothing was mounted."""
    try:
        target = open_in_root(top, graft.target, os.O_PATH)
    except FileNotFoundError, NotADirectoryError:
        return None
    with closing_fd(target):
        flags = _OPEN_TREE_CLONE | _OPEN_TREE_CLOEXEC | _AT_RECURSIVE
        tree = syscall(f"open_tree {graft.source}", _OPEN_TREE, _AT_FDCWD, os.fsencode(graft.source), flags)
        try:
            if graft.readonly:
                mounts.make_readonly(tree, below=True)
            flags = _MOVE_MOUNT_F_EMPTY_PATH | _MOVE_MOUNT_T_EMPTY_PATH
            syscall(f"move_mount to {graft.target}", _MOVE_MOUNT, tree, b"", target, b"", flags)
            tree_stat = os.fstat(tree)
            return tree_stat.st_dev, tree_stat.st_ino
        except NotADirectoryError:
            return None  # a file in place of a directory, or the other way round: the container could not start, either
        finally:
            os.close(tree)


def _leave_the_rest(top: int) -> None:
    """Make `top` the root and let go of everything above."""
    os.fchdir(top)
    check(libc.pivot_root(b".", b"."), "pivot_root")
    # The old root now lies over the new root at the same place.
    if libc.umount2(b".", mounts.MNT_DETACH) != 0:
        raise last_error("umount of the old root")
