"""Network namespaces without fork: every operation runs in a fresh thread, the only thread to change its namespace.

Invariant: no thread of a pool ever changes namespace. A fresh thread ends with the call, so a failed return to the old
namespace can't leave a worker in the wrong namespace.
"""

import ctypes
import os
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import BinaryIO

from base.libc import libc
from worker.engine.files.descriptors import open_descriptor
from worker.engine.syscalls import userns
from worker.engine.syscalls.threads import run_in_new_thread

_MS_BIND = 0x1000
_MNT_DETACH = 2
_NSFS_MAGIC = 0x6E736673


def _raise_on_errno(result: int, what: str) -> None:
    if result != 0:
        errno = ctypes.get_errno()
        raise OSError(errno, os.strerror(errno), what)


def create(path: Path, owner: Path | None = None) -> None:
    """Make a network namespace and keep it under `path` (a new file). Blocking. Raises OSError; leaves nothing.

    `owner`: the owning user namespace; None is the host's.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch(mode=0o444, exist_ok=False)

    def make() -> None:
        os.unshare(os.CLONE_NEWNET)
        _bind_mount(b"/proc/thread-self/ns/net", path)

    try:
        if owner is None:
            run_in_new_thread("netns", make)
        else:
            with userns.hold_network_namespace(owner) as pid:
                _bind_mount(f"/proc/{pid}/ns/net".encode(), path)
    except BaseException:
        path.unlink(missing_ok=True)
        raise


def _bind_mount(source: bytes, path: Path) -> None:
    _raise_on_errno(libc.mount(source, os.fsencode(path), b"none", ctypes.c_ulong(_MS_BIND), None), str(path))


def keep_namespace(pid: int, path: Path) -> None:
    """Put the namespace of a running process under `path` (made if missing): the mount was lost, the process not."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch(mode=0o444)
    _bind_mount(f"/proc/{pid}/ns/net".encode(), path)


def keep_open(namespace: BinaryIO, path: Path) -> None:
    """Put a namespace under `path` (a new file). Raises OSError; leaves nothing."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch(mode=0o444, exist_ok=False)
    try:
        _bind_mount(f"/proc/self/fd/{namespace.fileno()}".encode(), path)
    except BaseException:
        path.unlink(missing_ok=True)
        raise


def remove(path: Path) -> None:
    """Let go of the namespace under `path`; the kernel frees the namespace with its last process. Idempotent.
    Blocking."""
    while is_namespace(path):
        _raise_on_errno(libc.umount2(os.fsencode(path), _MNT_DETACH), str(path))
    path.unlink(missing_ok=True)


def is_namespace(path: Path) -> bool:
    """Whether a namespace is mounted at `path`."""
    buffer = ctypes.create_string_buffer(256)  # struct statfs; f_type comes first
    if libc.statfs(os.fsencode(path), buffer) != 0:
        return False
    return int(ctypes.c_long.from_buffer(buffer).value) == _NSFS_MAGIC


def inode_of(path: Path) -> int:
    """The namespace's inode: unique while the namespace lives."""
    return path.stat().st_ino


def find_process(inode: int) -> int | None:
    """Any process inside the namespace of this inode; None without any. Reads all of /proc."""
    for entry in Path("/proc").iterdir():
        if entry.name.isdecimal():
            try:
                if (entry / "ns/net").stat().st_ino == inode:
                    return int(entry.name)
            except OSError:
                continue
    return None


def call[T](path: Path, work: Callable[[], T]) -> T:
    """Run `work` inside the namespace; sockets opened by `work` stay in the namespace. Blocking. Raises OSError, and
    the errors of `work`."""

    def body() -> T:
        _enter_namespace(path)
        return work()

    return run_in_new_thread("netns", body)


def visit(visits: Iterable[tuple[Path, Callable[[], None]]]) -> None:
    """As `call` for many namespaces, in one thread. A namespace that can't be entered is skipped."""

    def body() -> None:
        for path, work in visits:
            try:
                _enter_namespace(path)
            except OSError:
                continue
            work()

    run_in_new_thread("netns", body)


def _enter_namespace(path: Path) -> None:
    with open_descriptor(path) as descriptor:
        os.setns(descriptor, os.CLONE_NEWNET)


def run_in_new_namespace[T](work: Callable[[], T]) -> T:
    """Run `work` in a new namespace, which lasts as long as its sockets and threads."""

    def body() -> T:
        os.unshare(os.CLONE_NEWNET)
        return work()

    return run_in_new_thread("netns", body)
