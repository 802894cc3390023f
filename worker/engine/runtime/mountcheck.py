"""Checks the mounts of a created container before its program starts, on a host where the engine cannot attach them.

There crun mounts each source, and then looks the destination up again to set the flags. A link in the image or in a
volume can lead that second lookup to another mount. So the kernel's mount table decides, and a bind is recognized by
its content. The table cannot show every such case: see docs/design/access.md.
"""

import errno
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from api.errors import InvalidArgument
from worker.engine.files import pathcalls
from worker.engine.runtime.attachplan import OciMount
from worker.engine.syscalls.attach import TRUSTED_PATHS
from worker.engine.syscalls.mounts import MountEntry, find_content, read_mount_table

_ALL_IDS: Final = ["0", "0", str(2**32 - 1)]


async def check(spec: Mapping[str, Any], pid: int) -> None:
    """Raises InvalidArgument, Unavailable, OSError."""
    mounts = spec.get("mounts", ())
    try:
        table = read_mount_table(str(pid))
        has_all_ids = _has_all_ids(pid)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.EINVAL, errno.ESRCH):
            return  # the process has ended, which the start reports
        raise
    if any(mount.get("type") == "proc" for mount in mounts):
        _check_proc(table)
    # In a user namespace, root cannot write to the kernel's files anyway.
    if has_all_ids:
        await _check_kernel_files(mounts, table)
    read_only = Counter(entry.content for entry in table if entry.is_read_only)
    writable = {entry.content for entry in table if not entry.is_read_only}
    for mount in mounts:
        if mount.get("type") == "bind" and _is_read_only(mount):
            content = await _find_content(mount)
            read_only[content] -= 1
            if read_only[content] < 0 and content in writable:
                raise _refusal_error(mount)


def _has_all_ids(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/uid_map").read_text().split() == _ALL_IDS
    except FileNotFoundError:  # the kernel has no user namespaces
        return True


def _check_proc(table: Sequence[MountEntry]) -> None:
    """crun masks paths and sets the AppArmor profile through /proc. A link in a volume can put another mount there."""
    kinds = {entry.kind for entry in table if TRUSTED_PATHS.fullmatch(entry.point)}
    if kinds != {"proc"}:
        raise InvalidArgument("a symbolic link has redirected the destination of a mount, which now covers /proc")


async def _check_kernel_files(mounts: Sequence[OciMount], table: Sequence[MountEntry]) -> None:
    """The flags of a writable bind can land on sysfs and the cgroups."""
    for mount in mounts:
        if mount.get("type") in ("sysfs", "cgroup") and _is_read_only(mount):
            writable = [entry for entry in table if entry.kind.startswith(mount["type"]) and not entry.is_read_only]
            is_open = any(Path(entry.point).is_relative_to(mount["destination"]) for entry in writable)
            if is_open and not await _binds_kernel_files(mounts):
                raise _refusal_error(mount)


async def _binds_kernel_files(mounts: Sequence[OciMount]) -> bool:
    """Whether the user has asked for a part of the host's /sys, also by a link or a volume."""
    host_table = read_mount_table("thread-self")
    devices = {entry.content[0] for entry in host_table if Path(entry.point).is_relative_to("/sys")}
    for mount in mounts:
        if mount.get("type") == "bind" and (await _find_content(mount))[0] in devices:
            return True
    return False


async def _find_content(bind: OciMount) -> tuple[str, str]:
    return await pathcalls.run(bind["source"], partial(find_content, Path(bind["source"])))


def _is_read_only(mount: OciMount) -> bool:
    return not {"ro", "rro"}.isdisjoint(mount.get("options", ()))


def _refusal_error(mount: OciMount) -> InvalidArgument:
    return InvalidArgument(
        f"{mount['destination']} cannot be mounted read-only: a symbolic link has redirected the destination of a mount"
    )
