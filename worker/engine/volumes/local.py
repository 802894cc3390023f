"""The storage of the local driver: `<data-root>/volumes/<name>/_data`, and the mounts from options. Everything here
blocks.

Invariant: existing data is never dropped, and removal never walks into a mount.
"""

import contextlib
import hashlib
import logging
import os
import socket
from collections.abc import Collection
from pathlib import Path

from api.errors import Internal, InvalidArgument
from base.atomicfile import sync_directory
from base.ids import hex_id, short_id
from worker.engine.files.tree import remove_tree
from worker.engine.syscalls import mounts
from worker.engine.volumes.options import MountPlan, with_address, without_password

log = logging.getLogger(__name__)

_READONLY_BIND = mounts.MS_BIND | mounts.MS_RDONLY
_DOOMED = ".removing-"
"""No volume's name begins so."""


class LocalDirectories:
    """By volume name; names are checked by the caller."""

    def __init__(self, root: Path, owner: tuple[int, int] = (0, 0)) -> None:
        """`owner`: the root user of containers, in the host's ids."""
        self._root = root
        self._owner = owner

    def data(self, name: str) -> Path:
        return self._root / name / "_data"

    def sweep(self, known: Collection[str], *, whole: bool) -> list[str]:
        """Finish interrupted removals. If `known` are all volumes that ever existed (`whole`), also take away empty
        directories of interrupted creations. Returns the names of unknown directories with data."""
        self._root.mkdir(mode=0o711, parents=True, exist_ok=True)
        for entry in self._root.iterdir():
            self._put_back_known(entry, known)
        for entry in self._root.iterdir():
            if entry.name.startswith(_DOOMED):
                try:
                    # A mount holds somebody else's data: never walk into a mount.
                    _unmount(entry / "_data")
                    remove_tree(entry)
                except (Internal, OSError) as error:
                    log.warning("removal of a volume is left for later directory=%s error=%s", entry.name, error)
                else:
                    log.info("removal of a volume finished directory=%s", entry.name)
            elif entry.name not in known and whole:
                self.unmake(entry.name)
        return sorted(entry.name for entry in self._root.iterdir() if self._is_unknown(entry.name, known))

    def _is_unknown(self, name: str, known: Collection[str]) -> bool:
        data = self.data(name)
        return name not in known and not name.startswith(_DOOMED) and data.is_dir() and any(data.iterdir())

    def changed_ns(self, name: str) -> int:
        """The last time that entries were added to or removed from the volume's top directory."""
        return self.data(name).stat().st_mtime_ns

    def _put_back_known(self, entry: Path, known: Collection[str]) -> None:
        """Put back volumes whose removal failed after they were set aside: no client heard of a removal."""
        if entry.name.startswith(_DOOMED):
            for name in known:
                if entry.name.startswith(_trash_prefix(name)) and not (self._root / name).exists():
                    self.put_back(name, entry)
                    log.info("volume put back that was about to be removed volume=%s", name)
                    return

    def make(self, name: str, owner: tuple[int, int] | None = None) -> None:
        """Idempotent. `owner`: in the host's ids, if it is not the root user of containers."""
        data = self.data(name)
        for directory in (self._root, data.parent):
            directory.mkdir(mode=0o711, parents=True, exist_ok=True)
        data.mkdir(mode=0o755, exist_ok=True)
        data.chmod(0o755)
        os.chown(data, *(owner or self._owner))

    def replace_data(self, name: str, directory: Path) -> None:
        """Put a directory of the same disk in the place of the volume's empty one. Atomic, durable and idempotent."""
        if directory.exists():
            directory.rename(self.data(name))
        for changed in (self.data(name).parent, self._root, directory.parent):
            with contextlib.suppress(FileNotFoundError):
                sync_directory(changed)

    def unmake(self, name: str) -> None:
        """Remove the volume's directory if it is empty. Earlier data stays."""
        with contextlib.suppress(OSError):
            with contextlib.suppress(FileNotFoundError):  # a crash may have come between the two calls of mkdir
                self.data(name).rmdir()
            self.data(name).parent.rmdir()

    def mount(self, name: str, plan: MountPlan) -> None:
        """Mount by the options, unless mounted already. Raises InvalidArgument with the kernel's word."""
        target = self.data(name)
        if _is_mounted(target):  # left by an earlier daemon, for a container still running
            return
        failed = f"error while mounting volume '{target}': "
        try:
            plan = with_address(plan, _resolve_address)
        except OSError as error:
            raise InvalidArgument(
                f"{failed}error resolving passed in network volume address: {error.strerror}"
            ) from error
        flags = f", flags: {hex(plan.flags)}" if plan.flags else ""
        data = f", data: {without_password(plan.data)}" if plan.data else ""
        try:
            mounts.mount(plan.source, target, plan.kind, plan.flags, plan.data)
            if plan.flags & _READONLY_BIND == _READONLY_BIND:  # the kernel takes no other flag with a new bind
                _remount_with_flags(plan, target)
        except OSError as error:
            raise InvalidArgument(
                f"{failed}failed to mount local volume: mount {plan.source}:{target}{flags}{data}: "
                f"{os.strerror(error.errno or 0).lower()}"
            ) from error

    def unmount(self, name: str) -> None:
        """Idempotent."""
        _unmount(self.data(name))

    def set_aside(self, name: str) -> Path:
        """Rename the volume to a name impossible for volumes: a crash can't bring half of the data back. `sweep`
        decides by the record how far the removal had come."""
        if _is_mounted(self.data(name)):
            raise Internal(f"remove {name}: something is still mounted on the volume")
        doomed = self._root / f"{_trash_prefix(name)}{short_id(hex_id())}"
        (self._root / name).rename(doomed)
        return doomed

    def put_back(self, name: str, doomed: Path) -> None:
        """Undo `set_aside`."""
        doomed.rename(self._root / name)


def _trash_prefix(name: str) -> str:
    """The first part of the name for a volume set aside. The volume's own name may have the maximal length."""
    return f"{_DOOMED}{hashlib.sha256(name.encode()).hexdigest()[:32]}-"


def _remount_with_flags(plan: MountPlan, target: Path) -> None:
    """Give a new bind its flags, or take it away. Raises OSError."""
    try:
        mounts.mount(plan.source, target, None, plan.flags | mounts.MS_REMOUNT)
    except OSError:
        mounts.umount(target)
        raise


def _unmount(target: Path) -> None:
    while _is_mounted(target):
        try:
            mounts.umount(target)
        except OSError as error:
            raise Internal(f"unmount {target}: {os.strerror(error.errno or 0).lower()}") from error


def _resolve_address(name: str) -> str:
    """An address of a host, of IPv4 where there is one. Raises OSError."""
    address_infos = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    return str(min(address_infos, key=lambda info: info[0] != socket.AF_INET)[4][0])


def _is_mounted(target: Path) -> bool:
    """Whether exactly this path is a mount point. It does not touch a file system mounted there, which may hang."""
    if mounts.is_mount_point(target.parent.resolve() / target.name):
        return True
    return target.is_symlink() and mounts.is_mount_point(target.resolve())
