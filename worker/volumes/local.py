"""This node's volumes and their containers, as copies need them."""

import asyncio
import logging
import os
import signal
import socket
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path

from api.errors import Conflict, NotFound, ShoalError, Unavailable
from api.types.container import TASK_ID_LABEL, ContainerSummary, MountPoint
from api.types.mountsharing import bound_device, holds_data
from base import faultpoint, interpreter
from base.clock import NS
from base.supervise import to_its_end
from worker.engine.containers.engine import Containers
from worker.engine.files import pathcalls
from worker.engine.files.root import Root
from worker.engine.runtime import freezer
from worker.engine.runtime.runtimes import Runtimes
from worker.engine.volumes.model import VolumeRecord
from worker.engine.volumes.pruning import is_plain_directory
from worker.engine.volumes.store import VolumeStore
from worker.volumes import filesystems
from worker.volumes.directories import has_files

log = logging.getLogger(__name__)

_GUARD_SLACK_S = 2.0
_EXEC_WAIT_MS = 2000
"""An exec that is just starting would fail in a paused container."""
_OUTPUT_BYTES = 400


class LocalVolumes:
    def __init__(self, store: VolumeStore, containers: Containers, runtime: Runtimes, frozen: Path) -> None:
        """`frozen`: a directory for the IDs of the containers that are frozen for a copy."""
        self.store = store
        self._containers = containers
        self._runtime = runtime
        self._frozen = frozen
        self._freezing = asyncio.Lock()

    def find_existing(self, names: Collection[str]) -> list[VolumeRecord]:
        """Raises Conflict for a volume whose data is not in the data root."""
        records = [record for name in names if (record := self.store.find(name)) is not None]
        for record in records:
            if not is_plain_directory(record):
                raise Conflict(f"volume {record.name} has a driver or driver options, so Shoal cannot copy its data")
        return records

    async def size(self, record: VolumeRecord) -> int:
        """Allocated bytes; -1 if unknown."""
        return await filesystems.used_bytes(self.store.data(record.name)) if is_plain_directory(record) else -1

    async def list_users(self, names: Collection[str]) -> Sequence[ContainerSummary]:
        """The running and paused containers that mount one of the volumes."""
        return await self._containers.list(filters={"volume": list(names)}) if names else []

    async def list_running(self, container_ids: Collection[str]) -> Sequence[ContainerSummary]:
        """Those of these containers that are running or paused."""
        return await self._containers.list(filters={"id": list(container_ids)}) if container_ids else []

    async def list_writers(self, directories: Collection[Path]) -> list[str]:
        """The IDs of the running containers with a writable mount in or above one of these real paths."""
        if not directories:
            return []
        return [container.id for container, _, path in await self._list_written_paths() if _reaches(path, directories)]

    async def list_mounts_of(self, real: Path) -> list[tuple[int, str]]:
        """For each running container with a writable bind mount of this real path: its process, and its path there."""
        mounts = []
        for container, mount, path in await self._list_written_paths():
            if path == real and mount.type == "bind":
                with suppress(NotFound):
                    mounts.append((self._containers.get(container.id).record.pid, mount.destination))
        return mounts

    async def _list_written_paths(self) -> list[tuple[ContainerSummary, MountPoint, Path]]:
        """Each writable mount of a host's path in a running container, with its real source."""
        return [
            (container, mount, await _resolve(source))
            for container in await self._containers.list(filters={})
            for mount in container.mounts
            if mount.rw and (source := self._host_path_of(mount))
        ]

    def _host_path_of(self, mount: MountPoint) -> str:
        if mount.type == "bind":
            return mount.source
        record = self.store.find(mount.name) if mount.type == "volume" else None
        return bound_device(record.options) if record is not None and record.driver == "local" else ""

    async def require_unused(self, names: Collection[str]) -> None:
        for user in await self.list_users(names):
            raise Conflict(f"container {container_name(user)} on node {socket.gethostname()} uses the volume")

    async def remove(self, name: str) -> None:
        """With the containers of ended tasks, which the task history keeps. Any other container refuses the removal."""
        holders = await self._containers.list(all=True, filters={"volume": [name]})
        if all(holder.state == "exited" and TASK_ID_LABEL in holder.labels for holder in holders):
            for holder in holders:
                with suppress(NotFound):
                    await self._containers.remove(holder.id)
        await self.store.remove(name)

    async def rename(self, name: str, new: str, generation: int, labels: Mapping[str, str]) -> None:
        """Idempotent. Raises Conflict while a container runs on the volume, or if `new` is another volume."""
        await self.require_unused([name])
        if (record := self.store.find(name)) is not None:
            wanted = VolumeRecord(name=new, labels=dict(labels), created_ns=record.created_ns, generation=generation)
            await to_its_end(self.store.rename(name, wanted))
            for container in await self._containers.list(all=True, filters={"volume": [new]}):
                await self.store.hold(new, container.id)  # stopped containers of the volume that had this name
            log.info("volume renamed volume=%s new=%s", name, new)

    async def run_command(self, container_id: str, command: str) -> None:
        """Raises Conflict with the end of the command's output if it fails."""
        async with self._freezing:  # nothing starts in a frozen container
            container = self._containers.get(container_id)
            process, stream = await self._containers.execs.run(container, ["/bin/sh", "-c", command])
        tail = b""
        try:
            async for _, data in stream:
                tail = (tail + data)[-_OUTPUT_BYTES:]
            code = (await process.wait()).code
        except BaseException:
            with suppress(OSError):
                if process.pid:
                    os.kill(process.pid, signal.SIGKILL)
            raise
        finally:
            await stream.close()
        if code:
            output = " ".join(tail.decode(errors="replace").split())
            raise Conflict(f"the backup command exited with code {code}" + (f": {output}" if output else ""))

    @asynccontextmanager
    async def keep_unused(self, names: Collection[str]) -> AsyncIterator[None]:
        """Raises Conflict unless no container uses the volumes during the block."""
        mounts = self.store.mount_count(names)
        await self.require_unused(names)
        yield
        await self.require_unused(names)
        if self.store.mount_count(names) != mounts:
            raise Conflict("a container mounted the volume during the copy")

    @asynccontextmanager
    async def freeze(
        self,
        list_containers: Callable[[], Awaitable[Sequence[ContainerSummary]]],
        names: Collection[str],
        limit_ns: int,
    ) -> AsyncIterator[list[int]]:
        """Pause the containers that can write to the data, for the block. Afterwards the yielded list has the duration
        in ns. `names`: the volumes among that data.

        Raises Unavailable after `limit_ns`, and Conflict if a container ran during the block after all.
        """
        loop, duration = asyncio.get_running_loop(), list[int]()
        async with self._freezing, AsyncExitStack() as thaw:
            mounts = self.store.mount_count(names)
            containers = await list_containers()
            users = [*{user.id for user in containers if user.state == "running"}]
            began = loop.time()
            thaw.callback(lambda: duration.append(int((loop.time() - began) * NS) if users else 0))
            if users:
                await thaw.enter_async_context(self._guarded(users, limit_ns / NS + _GUARD_SLACK_S))
            try:
                async with asyncio.timeout(limit_ns / NS if users else None):
                    for container_id in users:
                        thaw.push_async_callback(lambda container: to_its_end(self._thaw(container)), container_id)
                        await to_its_end(self._freeze(container_id))
                    faultpoint.reach("copy.frozen")
                    yield duration
                    if users and loop.time() - began > limit_ns / NS:
                        raise TimeoutError  # the daemon itself was stopped, and the guard may have thawed them
            except TimeoutError:
                raise Unavailable(
                    f"copying the last changes took longer than the freeze limit of {limit_ns / NS:g} s "
                    "(label shoal.volumes.max-freeze)"
                ) from None
            # A stop signal wakes a paused container, which may then write, and be gone by now.
            states = {container.id: container.state for container in await list_containers()}
            if states != {user.id: "paused" for user in containers} or self.store.mount_count(names) != mounts:
                raise Conflict("a container was started, stopped or unpaused during the copy")

    @asynccontextmanager
    async def _guarded(self, container_ids: Sequence[str], seconds: float) -> AsyncIterator[None]:
        pids = (self._containers.get(container_id).record.pid for container_id in container_ids)
        files = [word for pid in pids for word in freezer.thaw_file(self._runtime.cgroup(pid))]
        # Not asyncio's subprocess, which is killed when the event loop ends.
        guard = subprocess.Popen(  # noqa: ASYNC220
            interpreter.command("worker.volumes.thawguard", seconds, *files),
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        try:
            yield
        finally:
            await to_its_end(asyncio.to_thread(guard.communicate, b"x"))

    async def _freeze(self, container_id: str) -> None:
        self._frozen.mkdir(exist_ok=True)
        (self._frozen / container_id).touch()
        container = self._containers.get(container_id)
        container.thawed.clear()
        for _ in range(_EXEC_WAIT_MS):
            if not container.launching_execs:
                break
            await asyncio.sleep(0.001)
        await self._containers.pause(container_id)

    async def _thaw(self, container_id: str) -> None:
        with suppress(NotFound, Conflict):  # it has ended, or was unpaused
            container = self._containers.get(container_id)
            try:
                await self._containers.unpause(container_id)
            finally:
                container.thawed.set()
        (self._frozen / container_id).unlink(missing_ok=True)

    async def thaw_leftovers(self) -> None:
        """The guard has thawed the containers of a daemon that died, but their records still say paused."""
        for path in list(self._frozen.glob("*")):
            try:
                await self._thaw(path.name)
            except ShoalError as error:
                log.error("failed to unpause container=%s error=%s", path.name[:12], error)


async def _resolve(source: str) -> Path:
    with suppress(Unavailable, OSError):  # another container's storage that hangs must not fail this backup
        return Path(await pathcalls.run(source, partial(os.path.realpath, source)))
    return Path(source)


def _reaches(path: Path, directories: Collection[Path]) -> bool:
    # An agent that mounts the whole host writes no service's data.
    is_above = holds_data(str(path)) and any(directory.is_relative_to(path) for directory in directories)
    return is_above or any(map(path.is_relative_to, directories))


def container_name(container: ContainerSummary) -> str:
    return container.names[0].lstrip("/") if container.names else container.id[:12]


def empty_directories(data: dict[str, Path]) -> set[str]:
    """The names of the volumes that have no files. One that cannot be read may have some."""
    empty = set()
    for name, directory in data.items():
        with suppress(OSError):
            if not has_files(Root(directory)):
                empty.add(name)
    return empty
