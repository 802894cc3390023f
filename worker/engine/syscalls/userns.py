"""User namespaces, and mounts with other owners. Blocking.

No thread of the daemon can enter a user namespace: the kernel allows this only for single-threaded processes. So each
operation inside a namespace starts a small program, and a mount keeps the result.
"""

import contextlib
import ctypes
import errno
import os
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from base.libc import last_error, libc, syscall
from worker.engine.files.descriptors import closing_fd, open_descriptor
from worker.engine.idmap import SAME, IdMap, Range
from worker.engine.syscalls import mounts

_OPEN_TREE, _MOVE_MOUNT, _MOUNT_SETATTR = 428, 429, 442  # the same on every architecture
_OPEN_TREE_CLONE, _AT_FDCWD, _AT_EMPTY_PATH, _MOVE_MOUNT_F_EMPTY_PATH = 1, -100, 0x1000, 0x04
_MOUNT_ATTR_IDMAP = 0x00100000
_PR_GET_SECUREBITS, _PR_SET_SECUREBITS, _NO_SETUID_FIXUP = 27, 28, 4
_SETGROUPS = {"x86_64": 116, "aarch64": 159, "riscv64": 159, "ppc64le": 81, "s390x": 206}
_TIMEOUT_S = 10.0


def create(path: Path, ids: IdMap) -> None:
    """Make a user namespace and keep it under `path`. Raises OSError; nothing is left."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch(mode=0o444)
    try:
        with _spawn_in_namespaces(["unshare", "--user"]) as pid:
            for name, ranges in (("uid_map", ids.uids), ("gid_map", ids.gids)):
                Path(f"/proc/{pid}/{name}").write_text(_format_id_map(ranges))
            mounts.mount(f"/proc/{pid}/ns/user", path, None, mounts.MS_BIND)
    except BaseException:
        path.unlink(missing_ok=True)
        raise


def _format_id_map(ranges: Sequence[Range]) -> str:
    return "".join(f"{id_range.inside} {id_range.outside} {id_range.size}\n" for id_range in ranges)


@contextlib.contextmanager
def hold_network_namespace(namespace: Path) -> Iterator[int]:
    """A process in a new network namespace of the given user namespace, for the length of a block. Raises OSError."""
    with _spawn_in_namespaces(["nsenter", f"--user={namespace}", "unshare", "--net"]) as pid:
        yield pid


@contextlib.contextmanager
def _spawn_in_namespaces(command: Sequence[str]) -> Iterator[int]:
    """The process of a command, once the command has entered its namespaces."""
    with subprocess.Popen(
        [*command, "cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            with contextlib.suppress(BrokenPipeError):
                process.stdin.write(b"\n")
                process.stdin.flush()
            response = process.stdout.readline()
            if response != b"\n":  # a running `cat` returns its input
                raise OSError(f"{command[0]}: {response.decode(errors='replace').strip()}")
            yield process.pid
        finally:
            process.kill()


def show_mapped(source: Path, target: Path, namespace: Path) -> None:
    """Mount the directory `source`, without mounts inside, at `target`, with mapped owners: the disk's root user
    appears as the namespace's root user, and so on. Raises OSError, EINVAL for an unsuitable file system."""
    with open_descriptor(namespace) as descriptor:
        flags = _OPEN_TREE_CLONE | os.O_CLOEXEC
        with closing_fd(syscall(f"open_tree {source}", _OPEN_TREE, _AT_FDCWD, os.fsencode(source), flags)) as tree:
            attributes = mounts.MountAttr(attr_set=_MOUNT_ATTR_IDMAP, userns_fd=descriptor)
            size = ctypes.c_size_t(ctypes.sizeof(attributes))
            syscall(
                f"mount_setattr {source}", _MOUNT_SETATTR, tree, b"", _AT_EMPTY_PATH, ctypes.byref(attributes), size
            )
            path = os.fsencode(target)
            syscall(f"move_mount {target}", _MOVE_MOUNT, tree, b"", _AT_FDCWD, path, _MOVE_MOUNT_F_EMPTY_PATH)


@contextlib.contextmanager
def making_files_as(uid: int, gid: int, *, keeps_rights: bool = True) -> Iterator[None]:
    """For the length of a block, files made by this thread belong to another user.

    Without `keeps_rights`, the kernel suspends the thread's capabilities for files meanwhile.
    """
    before = libc.prctl(_PR_GET_SECUREBITS, 0, 0, 0, 0)
    bits = before | _NO_SETUID_FIXUP if keeps_rights else before & ~_NO_SETUID_FIXUP
    if libc.prctl(_PR_SET_SECUREBITS, bits, 0, 0, 0) != 0:
        raise last_error("prctl(PR_SET_SECUREBITS)")
    try:
        libc.setfsgid(gid)
        libc.setfsuid(uid)
        yield
    finally:
        libc.setfsuid(0)
        libc.setfsgid(0)
        libc.prctl(_PR_SET_SECUREBITS, before, 0, 0, 0)


@contextlib.contextmanager
def acting_as_root_in(directory: int, ids: IdMap) -> Iterator[None]:
    """For the length of a block, this thread has the rights of a user namespace's root user in one directory.

    That user overrides permissions only if the namespace has the directory's owner and group. Elsewhere the kernel
    applies the mode and the ACL. The thread loses its supplementary groups for good, so it must end with its work.
    """
    if ids == SAME:
        yield
        return
    _leave_groups()
    status = os.fstat(directory)
    with making_files_as(*ids.root, keeps_rights=ids.has_host_ids(status.st_uid, status.st_gid)):
        yield


def _leave_groups() -> None:
    """Only for this thread. The C library's function would change all threads of the daemon."""
    if not os.getgroups():
        return
    machine = os.uname().machine
    if machine in _SETGROUPS:
        syscall("setgroups", _SETGROUPS[machine], 0, None)
    if os.getgroups():  # the number is not known for this machine
        raise OSError(errno.ENOSYS, f"setgroups is not supported on {machine}")
