"""Containers in a user namespace: their root is an unprivileged user of the host (`userns-remap`).

The disk is the same as without the setting: layers and containers' files keep the ids of images. A single mount shows
the whole data root with the owners of the namespace, and roots of containers are put together from its directories. So
readers of layers (commits, builds, saves) need not know of the setting. Readers and writers of a container's merged
root go by `ids`, and make files within `acting`.

All containers share a user namespace, because containers may share a network, processes or memory.
"""

import contextlib
import os
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from api.errors import Internal
from worker.engine.files.tree import remove_tree
from worker.engine.idmap import NOBODY, SAME, IdMap
from worker.engine.syscalls import mounts, netns, userns


class Remap(msgspec.Struct, frozen=True):
    """Without arguments, containers have the host's user namespace."""

    ids: IdMap = SAME
    data_root: Path = Path("/")
    directory: Path | None = None
    """Holds the namespace and the mount."""

    @property
    def namespace(self) -> Path | None:
        """The user namespace's path. The file name contains the mapping."""
        name = "+".join(f"{id_range.outside}-{id_range.size}" for id_range in (*self.ids.uids, *self.ids.gids))
        return None if self.directory is None else self.directory / f"userns-{name}"

    def remapped_path(self, path: Path) -> Path:
        """A path below the data root, with the owners seen by containers. Mounts there are not shown."""
        return path if self.directory is None else self.directory / "data" / path.relative_to(self.data_root)

    @contextlib.contextmanager
    def act_as_container_root(self) -> Iterator[None]:
        """Files made by this thread belong to the containers' root user."""
        with contextlib.nullcontext() if self.directory is None else userns.making_files_as(*self.ids.root):
            yield

    def can_root_access(self, path: Path, right: int) -> bool:
        """Whether the root user of containers has a right (os.R_OK, os.X_OK) to the host's path. Blocking."""
        info, (uid, gid) = path.stat(), self.ids.root
        if self.directory is None or NOBODY not in self.ids.to_container_ids(info.st_uid, info.st_gid):
            return True
        return bool(info.st_mode >> (6 if info.st_uid == uid else 3 if info.st_gid == gid else 0) & right)

    def mount_overlay(self, lower: Sequence[Path], upper: Path, work: Path, target: Path) -> None:
        """`mounts.mount_overlay` of directories below the data root, with the owners of containers. Raises OSError."""
        with self.act_as_container_root():  # the kernel keeps the mounting user for its own files in `work`
            mounts.mount_overlay(
                [self.remapped_path(path) for path in lower],
                self.remapped_path(upper),
                self.remapped_path(work),
                target,
            )

    def readonly_overlay(self, lower: Sequence[Path], target: Path) -> None:
        """`mount_overlay` without an upper directory."""
        with self.act_as_container_root():
            mounts.mount_overlay([self.remapped_path(path) for path in lower], None, None, target)

    def start_up(self) -> None:
        """Make the namespace and its mount, if missing. Blocking. Raises Internal on an unsuitable host."""
        if self.directory is None or self.namespace is None:
            return
        for above in self.data_root.resolve().parents:
            if not self.can_root_access(above, os.X_OK):
                raise Internal(f"userns-remap: containers can't get to their files: {above} needs the permission o+x")
        try:
            # only this daemon gets to the data through this mount
            self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            if not netns.is_namespace(self.namespace):
                self.namespace.unlink(missing_ok=True)
                userns.create(self.namespace, self.ids)
            shown = self.directory / "data"
            self.close()
            shown.mkdir(exist_ok=True)
            userns.show_mapped(self.data_root, shown, self.namespace)
            self._check_kernel_support()
        except OSError as error:
            self.close()
            raise Internal(
                "userns-remap does not work on this host: it needs user namespaces, a kernel of 5.19 or later, and a "
                f"data root on a file system with idmapped mounts (ext4, xfs, btrfs): {error}"
            ) from error

    def _check_kernel_support(self) -> None:
        """Older kernels refuse such layers."""
        path = self.data_root / "remap-trial"
        remove_tree(path)
        for name in ("lower", "upper", "work", "merged"):
            (path / name).mkdir(parents=True)
        try:
            self.mount_overlay([path / "lower"], path / "upper", path / "work", path / "merged")
            mounts.umount(path / "merged")
        finally:
            remove_tree(path)

    def close(self) -> None:
        """Mounted roots stay as they are."""
        while self.directory is not None and mounts.umount(self.directory / "data"):
            pass


NOT_REMAPPED = Remap()
