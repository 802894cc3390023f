"""The overlay root of a container: mounted while the container runs, and briefly when a client reads a stopped
container.

Invariant: an upper directory has at most a single overlay at a time. Users are counted, and the last user unmounts.

Unmounting an overlay writes out all dirty pages of the disk below, whoever wrote them: 3 to 100 ms and more. So mounts
and directories are taken away in the background. The next start of the daemon takes away the leftovers of a crash
(`restore`).
"""

import asyncio
import contextlib
import errno
import logging
import os
import stat
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path

from api.errors import Internal
from base import faultpoint
from base.locks import KeyedLocks
from base.offload import Pool
from base.supervise import TaskOwner, to_its_end
from worker.engine.containers.deps import Layout
from worker.engine.containers.rootfs import dockerlayout, initlayer, quota
from worker.engine.database import mirror
from worker.engine.files.root import Root
from worker.engine.files.tree import remove_tree
from worker.engine.remap import NOT_REMAPPED, Remap
from worker.engine.syscalls import mounts, projectquota

DIRECTORY_MODE = 0o711
"""The container's root user passes through, and may be an unprivileged user of the host. The data root keeps all other
users out."""
log = logging.getLogger(__name__)

RECLAIM_THREADS = 2
MAX_BEHIND = 64
"""Number of roots waiting to be taken away. A client that removes more containers has to wait."""


class Rootfs:
    """Mounts and unmounts roots; the directories are made here, too."""

    def __init__(self, layout: Layout, disk: Pool, *, docker_layout: bool = False) -> None:
        self._layout = layout
        self._docker_layout = docker_layout
        self._disk = disk
        self._users: dict[str, int] = {}
        self._mounted: set[str] = set()
        """Mounted by this daemon. Roots without users wait to be unmounted."""
        self._locks = KeyedLocks()
        self._reclaim = Pool("reclaim", RECLAIM_THREADS)
        self._owner = TaskOwner("rootfs")
        self._behind = asyncio.Semaphore(MAX_BEHIND)

    async def start_up(self) -> None:
        """Make the init layers."""
        await self._disk.run(initlayer.make, self._layout.init)
        await self._disk.run(partial(initlayer.make, self._layout.init_of_steps, marked=False))
        if self._docker_layout:
            await self._disk.run(self._link_existing)

    def _link_existing(self) -> None:
        try:
            dockerlayout.link_data_root(self._layout.data_root)
            for upper in self._layout.containers.glob("*/upper"):
                dockerlayout.link_container(upper.parent)
        except OSError as error:  # a full disk must not keep the daemon from starting
            log.warning("failed to create dockerd's paths for monitoring tools error=%s", error)

    async def has_quotas(self) -> bool:
        """Whether the size of a writable layer can be limited."""
        return await self._disk.run(projectquota.is_enforced, self._layout.containers)

    async def create(self, container_id: str, size: int = 0) -> None:
        """Make the directories of a new container. `size`: the limit of its writable layer in bytes, or 0."""
        await self._disk.run(self._create, container_id, size)

    def _create(self, container_id: str, size: int) -> None:
        layout = self._layout
        os.makedirs(layout.directory(container_id), DIRECTORY_MODE | stat.S_ISVTX)  # see `mirror.abandon`
        upper = layout.upper(container_id).host_path()
        for path in (upper, layout.work_directory(container_id), layout.merged_root(container_id).host_path()):
            path.mkdir()
        if size:
            try:
                quota.set_limit(upper, layout.work_directory(container_id), size)
            except OSError as error:
                raise Internal(f"cannot set the container's size limit: {error.strerror}") from error
        if self._docker_layout:
            dockerlayout.link_container(layout.directory(container_id))

    async def is_abandoned(self, container_id: str) -> bool:
        """Whether the container's directory is marked as abandoned. `container_id` may be the beginning of an id."""
        return await self._disk.run(self._has_abandoned_mark, container_id)

    def _has_abandoned_mark(self, container_id: str) -> bool:
        directories = list(self._layout.containers.glob(f"{container_id}*"))
        return len(directories) == 1 and mirror.is_abandoned(directories[0])

    async def mount(
        self, container_id: str, layers: Sequence[Path], remap: Remap = NOT_REMAPPED, *, step: bool = False
    ) -> Root:
        """The merged root, mounted until `unmount` was called as often. `layers` are lowest first. `step`: for a step
        of a build."""
        async with self._locks.of(container_id):
            if container_id not in self._mounted and not self._users.get(container_id):
                await to_its_end(self._disk.run(self._mount, container_id, list(layers), remap, step))
                self._mounted.add(container_id)
            self._users[container_id] = self._users.get(container_id, 0) + 1
        return self._layout.merged_root(container_id)

    def _mount(self, container_id: str, layers: list[Path], remap: Remap, step: bool) -> None:
        layout = self._layout
        target = layout.merged_root(container_id).host_path()
        upper = layout.upper(container_id).host_path()
        _unmount_all(target)
        try:
            common = layout.init_of_steps if step else layout.init
            init = initlayer.choose_layer(layers, common, layout.directory(container_id) / "init", marked=not step)
            with quota.room_to_mount(layout.work_directory(container_id)):
                remap.mount_overlay([*layers, init], upper, layout.work_directory(container_id), target)
        except OSError as error:
            raise Internal(f"error creating overlay mount to {target}: {error}") from error
        faultpoint.reach("root.mounted")

    def mark_in_use(self, container_id: str) -> None:
        """Count a root in use by a process from before the daemon's restart. The root may not be mounted in this mount
        namespace, and must not be mounted a second time."""
        self._users[container_id] = self._users.get(container_id, 0) + 1

    async def unmount(self, container_id: str) -> None:
        """Count a user less. After the last user the mount goes away soon."""
        users = self._users.get(container_id, 0)
        if users > 1:
            self._users[container_id] = users - 1
            return
        self._users.pop(container_id, None)
        await self._run_in_background(container_id, self._unmount_unused)

    async def _unmount_unused(self, container_id: str) -> None:
        if not self._users.get(container_id):
            await self._reclaim.run(_unmount_all, self._layout.merged_root(container_id).host_path())
            self._mounted.discard(container_id)

    @contextlib.asynccontextmanager
    async def hold_mounted(
        self, container_id: str, layers: Sequence[Path], remap: Remap = NOT_REMAPPED
    ) -> AsyncIterator[Root]:
        """The merged root for the length of a block."""
        root = await self.mount(container_id, layers, remap)
        try:
            yield root
        finally:
            await self.unmount(container_id)

    async def clear(self, container_id: str) -> bool:
        """Remove all that a container has written to its root. Returns False while the root is in use."""
        async with self._locks.of(container_id):
            if self._users.get(container_id):
                return False
            await self._unmount_unused(container_id)
            await to_its_end(self._reclaim.run(self._empty_directory, container_id))
        return True

    def _empty_directory(self, container_id: str) -> None:
        """The directory itself stays, with its owner and its quota."""
        self._layout.upper(container_id).clear()

    async def remove(self, container_id: str) -> None:
        """Take away all files of a container soon; idempotent. The id is never used again.

        On return the directory is marked as abandoned, and the container's record may go.
        """
        await self._disk.run(mirror.abandon, self._layout.directory(container_id))
        self._users.pop(container_id, None)
        await self._run_in_background(container_id, self._remove_all)

    async def _remove_all(self, container_id: str) -> None:
        await self._reclaim.run(self._remove, container_id)
        self._mounted.discard(container_id)

    def _remove(self, container_id: str) -> None:
        _unmount_all(self._layout.merged_root(container_id).host_path())
        remove_tree(self._layout.bundle(container_id))
        faultpoint.reach("root.removing")
        quota.release(self._layout.work_directory(container_id))
        directory = self._layout.directory(container_id)
        try:
            remove_tree(directory)
        except OSError as error:
            if error.errno != errno.ENOTEMPTY:
                raise
            remove_tree(directory)  # the record's mirror copy was written meanwhile, for the last time

    async def close(self) -> None:
        """Wait until all removals are done."""
        await self._owner.drain()
        await self._owner.close()
        self._reclaim.close()

    async def _run_in_background(self, container_id: str, step: Callable[[str], Awaitable[None]]) -> None:
        """Take a step in the background, in order with the root's other changes."""
        await self._behind.acquire()
        self._owner.spawn(self._run_locked(container_id, step), name=f"reclaim {container_id[:12]}")

    async def _run_locked(self, container_id: str, step: Callable[[str], Awaitable[None]]) -> None:
        try:
            async with self._locks.of(container_id):
                await step(container_id)
        finally:
            self._behind.release()


def _unmount_all(target: Path) -> None:
    """Take away all mounts of the target, also those left by a crashed daemon."""
    while os.path.ismount(target):
        mounts.umount(target)
