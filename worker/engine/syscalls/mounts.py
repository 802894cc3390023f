"""Mounts by system call: overlay roots, binds, tmpfs, unmount. Blocking, microseconds each: call from a thread.

Every function raises OSError with the path in its text. Nothing here follows a policy; the caller chooses the paths.
"""

import ctypes
import errno
import os
import re
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from base.libc import last_error, libc, syscall
from worker.engine.files.descriptors import closing_fd, open_descriptor
from worker.engine.files.overlayxattrs import USERXATTR
from worker.engine.syscalls.threads import run_in_new_thread

MS_RDONLY, MS_NOSUID, MS_NODEV, MS_NOEXEC = 1, 2, 4, 8
MS_REMOUNT, MS_BIND, MS_REC, MS_PRIVATE = 0x20, 0x1000, 0x4000, 0x40000
_LIMITS = ((MS_RDONLY, "ro"), (MS_NOSUID, "nosuid"), (MS_NODEV, "nodev"), (MS_NOEXEC, "noexec"))
"""statvfs(3) has the same numbers for these as mount(2)."""
MNT_DETACH = 2
OLD_WAY = "SHOAL_OVERLAY"
"""Set to `mount`, overlays are mounted as on kernels before 6.7: for tests."""

_OPTIONS = ("userxattr",) if USERXATTR else ("redirect_dir=off", "metacopy=off")
"""`userxattr` implies the other two, and some kernels refuse it together with them."""
_MOVE_MOUNT, _FSOPEN, _FSCONFIG, _FSMOUNT = 429, 430, 431, 432  # the same on every architecture
_FSOPEN_CLOEXEC = 1
_FSCONFIG_SET_FLAG, _FSCONFIG_SET_STRING, _FSCONFIG_CMD_CREATE = 0, 1, 6
_FSMOUNT_CLOEXEC = 1
_MOVE_MOUNT_F_EMPTY_PATH = 4
_AT_FDCWD = -100
_MOUNT_SETATTR = 442  # the same on every architecture
_AT_RECURSIVE, _AT_EMPTY_PATH = 0x8000, 0x1000
_MOUNT_ATTR_RDONLY = 1


class MountAttr(ctypes.Structure):
    """The argument of mount_setattr(2)."""

    _fields_ = [(name, ctypes.c_uint64) for name in ("attr_set", "attr_clr", "propagation", "userns_fd")]


def mount_overlay(lower: Sequence[Path], upper: Path | None, work: Path | None, target: Path) -> None:
    """Mount an overlay at `target`; `lower` is lowest first, at most 500 directories (the kernel's limit). Without an
    upper directory the overlay is read-only, and needs two lower ones.

    Whatever the kernel's defaults are, `upper` holds all changes completely: renamed directories and files with new
    owners are copied up whole, so `upper` can be read by itself (a commit does).

    Raises:
        OSError: with the step and the target in its text; nothing stays mounted.
    """
    top_first = [os.fspath(path) for path in reversed(lower)]
    if os.environ.get(OLD_WAY) != "mount":
        try:
            _overlay_by_fsconfig(top_first, upper, work, target)
        except OSError as error:
            # EPERM: a sandbox knows only the older call
            if error.errno not in (errno.ENOSYS, errno.EINVAL, errno.EPERM):
                raise
        else:
            return
    run_in_new_thread("old-mount", lambda: _overlay_by_mount(top_first, upper, work, target))


def _overlay_by_fsconfig(top_first: Sequence[str], upper: Path | None, work: Path | None, target: Path) -> None:
    with closing_fd(syscall(f"fsopen(overlay) for {target}", _FSOPEN, b"overlay", _FSOPEN_CLOEXEC)) as context:
        for path in top_first:
            _set_fs_option(context, "lowerdir+", path)
        # the kernel takes backslashes out of these options
        for option, directory in (("upperdir", upper), ("workdir", work)):
            if directory is not None:
                _set_fs_option(context, option, os.fspath(directory).replace("\\", "\\\\"))
        for option in _OPTIONS:
            _set_fs_option(context, *option.split("="))
        syscall(f"overlay at {target}", _FSCONFIG, context, _FSCONFIG_CMD_CREATE, None, None, 0)
        mount = syscall(f"fsmount for {target}", _FSMOUNT, context, _FSMOUNT_CLOEXEC, 0)
    with closing_fd(mount):
        syscall(
            f"move_mount to {target}",
            *(_MOVE_MOUNT, mount, b"", _AT_FDCWD, os.fsencode(target), _MOVE_MOUNT_F_EMPTY_PATH),
        )


def _set_fs_option(context: int, key: str, value: str | None = None) -> None:
    if value is None:
        syscall(key, _FSCONFIG, context, _FSCONFIG_SET_FLAG, key.encode(), None, 0)
    else:
        syscall(f"{key}={value}", _FSCONFIG, context, _FSCONFIG_SET_STRING, key.encode(), os.fsencode(value), 0)


def _overlay_by_mount(top_first: Sequence[str], upper: Path | None, work: Path | None, target: Path) -> None:
    """For kernels before 6.7, where all options are a single text of at most a page. The text names directories by the
    numbers of open descriptors, relative to /proc/self/fd: a few characters for any path.

    Changes the working directory of the calling thread alone. The thread has to end afterwards.
    """
    os.unshare(os.CLONE_FS)
    with ExitStack() as stack:
        changes = [os.fspath(path) for path in (upper, work) if path is not None]
        directories = [
            stack.enter_context(open_descriptor(path, os.O_PATH | os.O_DIRECTORY)) for path in (*top_first, *changes)
        ]
        mountpoint = os.path.abspath(target)
        os.chdir("/proc/self/fd")
        names = list(map(str, directories))
        layers, writable = names[: len(top_first)], zip(("upperdir", "workdir"), names[len(top_first) :], strict=False)
        whole = "".join(f",{option}" for option in _OPTIONS)
        options = f"lowerdir={':'.join(layers)}{''.join(f',{option}={name}' for option, name in writable)}{whole}"
        mount("overlay", Path(mountpoint), "overlay", 0, options)


def mount(source: str | Path, target: Path, kind: str | None, flags: int = 0, options: str = "") -> None:
    """mount(2), unchanged."""
    result = libc.mount(
        os.fsencode(source),
        os.fsencode(target),
        kind.encode() if kind else None,
        ctypes.c_ulong(flags),
        options.encode() if options else None,
    )
    if result != 0:
        raise last_error(f"mount {source} on", target)


def bind(source: Path, target: Path, *, recursive: bool = True) -> None:
    """Bind `source` at `target`, an existing entry of the same kind (file or directory)."""
    mount(source, target, None, MS_BIND | (MS_REC if recursive else 0))


def mount_tmpfs(target: Path, options: str = "mode=1777", flags: int = MS_NOSUID | MS_NODEV | MS_NOEXEC) -> None:
    """Mount a fresh tmpfs: `size=...`, `mode=...`."""
    mount("tmpfs", target, "tmpfs", flags, options)


def make_private(target: Path, *, recursive: bool = False) -> None:
    """Mounts below `target` are seen by nobody else, and theirs not here. `target` is a mount point."""
    mount("none", target, None, MS_PRIVATE | (MS_REC if recursive else 0))


def make_readonly(tree: int, *, below: bool = False) -> None:
    """`tree`: the descriptor of a mount that is attached nowhere yet. `below`: also all mounts below it."""
    attributes = MountAttr(attr_set=_MOUNT_ATTR_RDONLY)
    flags = _AT_EMPTY_PATH | (_AT_RECURSIVE if below else 0)
    syscall(
        "mount_setattr",
        _MOUNT_SETATTR,
        tree,
        b"",
        flags,
        ctypes.byref(attributes),
        ctypes.c_size_t(ctypes.sizeof(attributes)),
    )


def limits_of(path: Path) -> tuple[str, ...]:
    """What the mount that holds `path` forbids, as mount options: `ro`, `nosuid`, `nodev`, `noexec`. Empty for a
    missing path."""
    try:
        flags = os.statvfs(path).f_flag
    except OSError:
        return ()
    return tuple(option for flag, option in _LIMITS if flags & flag)


def umount(target: Path, *, lazy: bool = True) -> bool:
    """Unmount the topmost mount at `target`.

    `lazy` detaches the mount at once; the kernel frees it after its last user.

    Returns:
        False if nothing was mounted there (or the path is missing).
    """
    if libc.umount2(os.fsencode(target), MNT_DETACH if lazy else 0) == 0:
        return True
    if ctypes.get_errno() in (errno.EINVAL, errno.ENOENT):
        return False
    raise last_error("umount", target)


def is_in_memory(path: Path) -> bool:
    """Whether it is on a tmpfs or a ramfs. Raises OSError."""
    buffer = ctypes.create_string_buffer(256)  # struct statfs; f_type comes first
    if libc.statfs(os.fsencode(path), buffer) != 0:
        raise last_error(f"statfs {path}")
    return ctypes.c_uint32.from_buffer(buffer).value in (0x01021994, 0x858458F6)


class MountEntry(NamedTuple):
    """A line of proc_pid_mountinfo(5)."""

    content: tuple[str, str]
    """The device, and the path within its file system."""
    point: str
    is_read_only: bool
    kind: str


def _parse_entry(line: bytes) -> MountEntry:
    device, root, point, options = (os.fsdecode(_unescape(field)) for field in line.split(b" ")[2:6])
    kind = line.partition(b" - ")[2].partition(b" ")[0]
    return MountEntry((device, root), point, options.startswith("ro"), os.fsdecode(kind))


def read_mount_table(process: str) -> list[MountEntry]:
    """`process` is the name of a directory in /proc."""
    return [_parse_entry(line) for line in Path(f"/proc/{process}/mountinfo").read_bytes().split(b"\n") if line]


def find_content(path: Path) -> tuple[str, str]:
    """Return the `MountEntry.content` of a bind of this path. It is empty for a path in another mount namespace."""
    with open_descriptor(path, os.O_PATH) as fd:
        real = os.readlink(f"/proc/self/fd/{fd}")
        mount_id = Path(f"/proc/self/fdinfo/{fd}").read_bytes().partition(b"mnt_id:")[2].split()[0]
        with open("/proc/thread-self/mountinfo", "rb") as table:
            line = next((line for line in table if line.startswith(mount_id + b" ")), None)
    if line is None:
        return "", ""
    entry = _parse_entry(line)
    device, root = entry.content
    return device, os.path.normpath(os.path.join(root, os.path.relpath(real, entry.point)))


def mount_points() -> list[Path]:
    """The mount points of this mount namespace, in the order of mounting, without symbolic links. Includes binds within
    a file system, unseen by `Path.is_mount`, which compares devices."""
    table = Path("/proc/thread-self/mountinfo").read_bytes()
    return [Path(os.fsdecode(_unescape(line.split(b" ", 5)[4]))) for line in table.split(b"\n")[:-1]]


def is_mount_point(path: Path) -> bool:
    """Whether `mount_points` has the path, without parsing a line for each container of the host."""
    table, field = Path("/proc/thread-self/mountinfo").read_bytes(), os.fsencode(path)
    for character in b"\\ \t\n":  # as the kernel escapes them
        field = field.replace(bytes([character]), b"\\%03o" % character)
    return field in table and any(line.split(b" ", 5)[4] == field for line in table.split(b"\n")[:-1])


def propagation_of(path: Path) -> tuple[Path, str]:
    """The mount point above `path`, and how mounts spread there: `shared`, `slave` or `private`."""
    real, best, spreads = path.resolve(), Path("/"), "private"
    for line in Path("/proc/thread-self/mountinfo").read_bytes().split(b"\n")[:-1]:
        point = Path(os.fsdecode(_unescape(line.split(b" ", 5)[4])))
        if real.is_relative_to(point) and point.is_relative_to(best):
            peers = line.partition(b" - ")[0]
            spreads = "shared" if b" shared:" in peers else ("slave" if b" master:" in peers else "private")
            best = point
    return best, spreads


def _unescape(field: bytes) -> bytes:
    return re.sub(rb"\\([0-7]{3})", lambda match: bytes([int(match[1], 8)]), field)
