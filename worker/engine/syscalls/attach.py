"""Attaches mounts to a container's root by descriptors, so that no link or rename can redirect a flag. Blocking.

A bind is cloned from its source, gets its flags while it is attached nowhere, and is then moved onto a descriptor of
its destination, which is resolved inside the container's root.
"""

import contextlib
import ctypes
import errno
import os
import posixpath
import re
import stat
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from base.libc import syscall
from worker.engine.files.descriptors import closing_fd, open_descriptor
from worker.engine.files.openat2 import open_directory, open_in_root
from worker.engine.files.pathcalls import DISCONNECTED
from worker.engine.idmap import IdMap
from worker.engine.syscalls.mountorder import order_by_links
from worker.engine.syscalls.mountpoints import MountPoints, read_inner_pid
from worker.engine.syscalls.mounts import MountAttr, umount
from worker.engine.syscalls.threads import run_in_new_thread

# The attributes and kinds of propagation of mount_setattr(2).
READ_ONLY: Final = 0x1
NOSUID: Final = 0x2
NODEV: Final = 0x4
NOEXEC: Final = 0x8
NOATIME: Final = 0x10
STRICTATIME: Final = 0x20
ATIME: Final = 0x70
NODIRATIME: Final = 0x80
NOSYMFOLLOW: Final = 0x200000
UNBINDABLE: Final = 1 << 17
PRIVATE: Final = 1 << 18
SLAVE: Final = 1 << 19
SHARED: Final = 1 << 20

_OPEN_TREE, _MOVE_MOUNT, _MOUNT_SETATTR = 428, 429, 442  # the same on every architecture
_OPEN_TREE_CLONE: Final = 1
_AT_FDCWD: Final = -100
_AT_EMPTY_PATH: Final = 0x1000
_AT_RECURSIVE: Final = 0x8000
_BOTH_BY_DESCRIPTOR: Final = 0x04 | 0x40
TRUSTED_PATHS: Final = re.compile(r"/proc(/\d+(/(attr|task|fd)(/.*)?)?)?")
"""The runtime masks paths and sets the AppArmor profile through these."""


class Flags(msgspec.Struct, frozen=True):
    """One change of a mount's attributes."""

    added: int = 0
    removed: int = 0
    propagation: int = 0
    is_recursive: bool = False


class Attachment(msgspec.Struct, frozen=True):
    """One mount of a container."""

    destination: str
    source: str
    """A path of the host, whose links are followed."""
    is_staged: bool = False
    """`source` is a mount in the container's root instead. It is cloned too, and then removed with its mount point."""
    is_recursive: bool = False
    """The mounts below the source come along."""
    changes: Sequence[Flags] = ()
    is_read_only_at_last: bool = False
    """The top mount becomes read-only once the mount points of nested mounts exist."""
    is_device: bool = False
    """`source` is a device node in the container's root instead. A node that is at the destination already stays."""
    needs_console: bool = False
    """It replaces /dev, and the runtime will bind the terminal to /dev/console in it."""


class MountError(Exception):
    """The text names the mount, and ends with the reason."""


class ForbiddenDestinationError(MountError):
    """A link leads to a place where no mount may be."""


def is_supported() -> bool:
    """Whether the kernel has the three system calls, and no seccomp filter around the daemon refuses one."""
    invalid_calls = (
        partial(_clone_mount_tree, "", is_recursive=False),
        partial(_set_mount_attributes, -1, Flags(added=READ_ONLY)),
        partial(syscall, "move_mount", _MOVE_MOUNT, -1, b"", -1, b"", _BOTH_BY_DESCRIPTOR),
    )
    for call in invalid_calls:
        try:
            call()
        except OSError as error:
            if error.errno in (errno.ENOSYS, errno.EPERM):
                return False
    return True


def attach_all(pid: int, root: str, attachments: Sequence[Attachment], devices: Sequence[str], ids: IdMap) -> None:
    """Attach the mounts in order, in the mount namespace of a process that has not changed its root yet.

    Args:
        root: the path of the container's root in that namespace.
        devices: the paths of device nodes in that root that the mounts cover. They are bound on top of them.
        ids: those of the container's user namespace.

    Raises: MountError, OSError. The mounts that were attached go away with the namespace.
    """
    inner_pid = read_inner_pid(pid)

    def enter_and_attach() -> None:
        with contextlib.ExitStack() as stack:
            host_proc = stack.enter_context(open_descriptor("/proc/self/fd", os.O_PATH))
            _enter_mount_namespace(pid)
            top = stack.enter_context(open_descriptor(root, os.O_PATH | os.O_DIRECTORY))
            ordered = order_by_links(top, attachments, lambda attachment: attachment.destination, host_proc)
            clones = _clone_sources(top, ordered, devices, stack)
            _attach_clones(top, clones, MountPoints(top, ids, inner_pid), host_proc)

    run_in_new_thread("attach", enter_and_attach)


def _enter_mount_namespace(pid: int) -> None:
    """The thread never returns from there."""
    os.unshare(os.CLONE_FS)
    with open_descriptor(f"/proc/{pid}/ns/mnt") as namespace:
        os.setns(namespace, os.CLONE_NEWNS)
    os.umask(0o022)


def _clone_sources(
    top: int, attachments: Sequence[Attachment], devices: Sequence[str], stack: contextlib.ExitStack
) -> list[tuple[Attachment, int]]:
    """Clone from the container's copy of the host's mounts, as the runtime would. `stack` closes the clones.

    That copy has no pinned mount namespaces, which the kernel would refuse to attach. In a user namespace, its flags
    and the mounts below are also locked against the container's root user, and a clone keeps those locks.
    """
    clones = []
    # The mount table lists mounts in the order in which they were cloned, so all are cloned in their order.
    for attachment in attachments:
        with _name_mount_in_errors(attachment):
            if attachment.is_staged:
                tree = _take_staged(top, attachment.source)
            else:
                tree = _clone_mount_tree(attachment.source, is_recursive=attachment.is_recursive)
            clones.append((attachment, stack.enter_context(closing_fd(tree))))
            for flags in attachment.changes:
                _set_mount_attributes(tree, flags)
    for path in devices:
        device = Attachment(path, path, is_device=True)
        with _name_mount_in_errors(device):
            node = _clone_device(top, path)
        if node is not None:
            clones.append((device, stack.enter_context(closing_fd(node))))
    return clones


def _take_staged(top: int, path: str) -> int:
    """Return a clone of a staged mount, and remove the original. Nothing covers the runtime's own /dev yet."""
    above, name = posixpath.split(path)
    with closing_fd(open_directory(top, above)) as directory:
        os.fchdir(directory)
    tree = _clone_mount_tree(name, is_recursive=True)
    try:
        umount(Path(name))
        os.rmdir(name)
    except OSError:
        os.close(tree)
        raise
    return tree


def _clone_device(top: int, path: str) -> int | None:
    """Return None if the image has another entry at this path, so that the runtime has made no node."""
    with closing_fd(open_in_root(top, path, os.O_PATH | os.O_NOFOLLOW)) as node:
        if not _is_device(node):
            return None
        return syscall("open_tree", _OPEN_TREE, node, b"", _OPEN_TREE_CLONE | os.O_CLOEXEC | _AT_EMPTY_PATH)


def _attach_clones(top: int, clones: Sequence[tuple[Attachment, int]], points: MountPoints, host_proc: int) -> None:
    """`host_proc`: the daemon's /proc/self/fd, which this mount namespace may lack."""
    top_path = os.readlink(str(top), dir_fd=host_proc)
    for attachment, tree in clones:
        with (
            _name_mount_in_errors(attachment),
            closing_fd(points.open(attachment.destination, is_directory=_is_directory(tree))) as target,
        ):
            if attachment.is_device and _is_device(target):
                continue
            path = os.readlink(str(target), dir_fd=host_proc).removeprefix(top_path)
            _check_destination(attachment, path, tree, host_proc)
            _move_mount(tree, target)
            # Below a shared mount, the kernel has made this one shared too, so that mounts in it would reach the host.
            for flags in attachment.changes:
                if flags.propagation:
                    _set_mount_attributes(tree, flags)
            if attachment.needs_console:
                os.close(points.open("/dev/console", is_directory=False))
    for attachment, tree in clones:
        if attachment.is_read_only_at_last:
            with _name_mount_in_errors(attachment):
                _set_mount_attributes(tree, Flags(added=READ_ONLY))


def _check_destination(attachment: Attachment, path: str, tree: int, host_proc: int) -> None:
    """`path`: where the destination has led, from the container's root. `host_proc`: a directory of the host's /proc,
    which may be bound as a whole."""
    if not path:
        covered = "/"
    elif TRUSTED_PATHS.fullmatch(path) and os.fstat(tree).st_dev != os.fstat(host_proc).st_dev:
        covered = "/proc"
    else:
        return
    raise ForbiddenDestinationError(
        f"a symbolic link has redirected the mount at {attachment.destination}, which would cover {covered}"
    )


def _clone_mount_tree(path: str, *, is_recursive: bool) -> int:
    flags = _OPEN_TREE_CLONE | os.O_CLOEXEC | (_AT_RECURSIVE if is_recursive else 0)
    return syscall("open_tree", _OPEN_TREE, _AT_FDCWD, os.fsencode(path), flags)


def _set_mount_attributes(tree: int, flags: Flags) -> None:
    attributes = MountAttr(attr_set=flags.added, attr_clr=flags.removed, propagation=flags.propagation)
    where = _AT_EMPTY_PATH | (_AT_RECURSIVE if flags.is_recursive else 0)
    size = ctypes.c_size_t(ctypes.sizeof(attributes))
    syscall("mount_setattr", _MOUNT_SETATTR, tree, b"", where, ctypes.byref(attributes), size)


def _move_mount(tree: int, target: int) -> None:
    # move_mount(2) would say "invalid argument", but clients look for the reason that mount(2) gives.
    if _is_directory(tree) != _is_directory(target):
        raise OSError(errno.ENOTDIR, os.strerror(errno.ENOTDIR))
    syscall("move_mount", _MOVE_MOUNT, tree, b"", target, b"", _BOTH_BY_DESCRIPTOR)


def _is_directory(fd: int) -> bool:
    return stat.S_ISDIR(os.fstat(fd).st_mode)


def _is_device(fd: int) -> bool:
    return stat.S_IFMT(os.fstat(fd).st_mode) in (stat.S_IFCHR, stat.S_IFBLK)


@contextlib.contextmanager
def _name_mount_in_errors(attachment: Attachment) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno in DISCONNECTED:
            raise
        source = "tmpfs" if attachment.is_staged else attachment.source
        reason = os.strerror(error.errno or 0)
        raise MountError(f"mount `{source}` to `{attachment.destination}`: {reason}") from error
