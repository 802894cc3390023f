"""After a restart of the daemon: adopt running containers, write down ended runs, remove abandoned directories.

Records are the source of truth; runtime and network are brought in line with them; restart policies come last.

Invariant: no process is ended and no directory removed only for lack of a record. Directories marked as abandoned are
removed (`mirror.abandon`). All other unknown processes and directories are left alone. The log names them, and `shoald
recover` lists them.
"""

import asyncio
import contextlib
import logging
import os
from pathlib import Path

from api.errors import NotFound, ShoalError
from api.rules.wording.taskerrors import LOST
from base.hostsocket import DOCKER
from worker.engine.containers.deps import Deps, Layout
from worker.engine.containers.lifecycle.attachments import Attachments
from worker.engine.containers.lifecycle.execs import Execs
from worker.engine.containers.lifecycle.oci import process_io
from worker.engine.containers.lifecycle.orphans import Orphans
from worker.engine.containers.lifecycle.remove import Remover
from worker.engine.containers.lifecycle.restarts import starts_with_daemon
from worker.engine.containers.lifecycle.supervisor import Supervisor
from worker.engine.containers.rootfs.rootfs import DIRECTORY_MODE, Rootfs
from worker.engine.containers.rootfs.secrets import SecretMounts
from worker.engine.containers.states import WITH_PROCESS, Status
from worker.engine.containers.store import Container
from worker.engine.interfaces import Exit, Process
from worker.engine.syscalls.clonemount import share_mount

log = logging.getLogger(__name__)

LOST_EXIT_CODE = 255
STARTS_AT_ONCE = 4
RETURN_S = 5.0
"""So long the API waits for starts by restart policies: a start may hang on a plugin, or on a swarm's managers."""


class Restorer:
    def __init__(
        self,
        deps: Deps,
        rootfs: Rootfs,
        unknown: Orphans,
        secret_mounts: SecretMounts,
        runs: Supervisor,
        remover: Remover,
        attachments: Attachments,
        execs: Execs,
    ) -> None:
        self._deps = deps
        self._execs = execs
        self._rootfs = rootfs
        self._secret_mounts = secret_mounts
        self._runs = runs
        self._remover = remover
        self._attachments = attachments
        self._unknown = unknown
        self._starts: dict[str, asyncio.Task[None]] = {}
        self._due: list[Container] = []
        """The containers without a process at the daemon's start; `wait_for_restarts` waits for their restart
        policies."""

    async def restore(self) -> None:
        """Everything; restart policies go on in the background."""
        deps = self._deps
        deps.layout.containers.mkdir(parents=True, exist_ok=True, mode=DIRECTORY_MODE)
        deps.layout.bundles.mkdir(parents=True, exist_ok=True, mode=0o700)
        await self._secret_mounts.sweep()
        await deps.subpaths.sweep()
        await self._rootfs.start_up()
        await deps.store.load()
        for container in deps.store.all():
            if container.record.hidden:
                deps.events.mute(container.id)
        await self._execs.restore()
        adopted = [
            (container, await self._adopt_process(container)) for container in deps.store.all() if container.running
        ]
        alive = [container for container, process in adopted if process is not None]
        running = {container.id for container, process in adopted if process is not None and not process.ended}
        without_files = await self._report_missing_files({container.id for container in alive})
        adopted = [(container, process) for container, process in adopted if container.id not in without_files]
        self._due = [container for container in deps.store.all() if container.id not in running]
        await self._sweep_runtime({container.id for container in alive})
        await deps.networks.reconcile([*(container.id for container in alive), *self._unknown.ids])
        await self._sweep_disk()
        await self._release_stale_holds()
        for container, process in adopted:
            await self._resume_supervision(container, process)
        self._deps.owner.spawn(self._renew_sockets(alive), name="renew sockets")
        for container in deps.store.all():
            if container.record.status in (Status.REMOVING, Status.DEAD) and not container.damaged:
                await self._finish_removal(container)
        self._apply_policies(without_files)
        for container in deps.store.all():
            self._remover.remove_after_end(container)

    async def wait_for_restarts(self) -> None:
        """Wait until restart policies have tried to start their containers, for `RETURN_S` at most."""
        due, self._due = self._due, []
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(RETURN_S):
                for container in due:
                    # A container that gets the API's socket can start only after this wait.
                    if not any(self._deps.docker_paths.is_socket(mount.source) for mount in container.record.mounts):
                        await self._wait_for_start_attempt(container)
        self._starts.clear()

    async def _wait_for_start_attempt(self, container: Container) -> None:
        if container.process is not None and container.process.ended:
            await container.run_ended.wait()
        await container.settled.wait()
        if start := self._starts.get(container.id) or container.restart_task:
            await asyncio.wait([start])
        async with container.lock:  # a restart that has begun holds the lock
            pass

    async def _adopt_process(self, container: Container) -> Process | None:
        record, layout = container.record, self._deps.layout
        try:
            return await self._deps.runtime.adopt(record.id, process_io(record, layout), layout.exit_file(record.id))
        except (ShoalError, OSError) as error:
            log.error("container can't be adopted container=%s error=%s", record.id[:12], error)
            return None

    async def _report_missing_files(self, alive: set[str]) -> set[str]:
        """Mark containers whose files are missing as exited, with the reason. Returns their ids.

        A power loss can lose the record of a removal that a full disk refused. But the files may as well be on a disk
        that is not mounted, so nothing is removed, and the next start of the daemon checks again.
        """
        deps = self._deps
        ids = [
            container.id
            for container in deps.store.all()
            if container.id not in alive
            and not container.damaged
            and container.record.status not in (Status.CREATED, Status.REMOVING, Status.DEAD)
        ]
        missing = await deps.disk.run(_missing_directories, deps.layout, ids)
        for container_id, path in missing.items():
            container = deps.store.get(container_id)
            log.error("container is not restarted, its files are missing container=%s path=%s", container_id[:12], path)
            lost = {"exit_code": LOST_EXIT_CODE, "finished_ns": deps.clock.now_ns()} if container.running else {}
            error = (
                f"the container's files are missing: {path}. Restore them and start the container, or remove it with "
                f"{DOCKER} rm {container.record.name}"
            )
            await deps.store.save(container, status=Status.EXITED, pid=0, error=error, **lost)
        return set(missing)

    async def _resume_supervision(self, container: Container, process: Process | None) -> None:
        container.begin_run()
        self._rootfs.mark_in_use(container.id)
        if process is not None:
            container.process = process
            await self._attachments.reconcile_after_restart(container)
            self._runs.watch(container, process)
            return
        log.warning("container exited without leaving an exit status container=%s", container.id[:12])
        lost = Exit(LOST_EXIT_CODE, self._deps.clock.now_ns(), error=LOST)
        await self._runs.handle_exit(container, lost)

    async def _renew_sockets(self, running: list[Container]) -> None:
        """Mount the new API socket in running containers: the socket of the former daemon is dead."""
        deps = self._deps
        for container in running:
            for mount in container.record.mounts:
                if mount.type != "bind" or not deps.docker_paths.is_socket(mount.source) or container.process is None:
                    continue
                try:
                    if socket := await deps.docker_paths.of(mount.source):
                        pid, path = container.process.pid, mount.destination
                        await deps.disk.run(share_mount, os.getpid(), pid, str(socket), path, readonly=not mount.rw)
                except (ShoalError, OSError) as error:
                    log.error("container lost the API's socket container=%s error=%s", container.id[:12], error)

    async def _sweep_runtime(self, alive: set[str]) -> None:
        """Remove half-created containers, and remains of ended runs."""
        for container_id in await self._deps.runtime.known_ids():
            if container_id not in alive:
                if self._deps.store.find(container_id) is None and not await self._may_end(container_id):
                    log.warning("a process of no known container is left alone container=%s", container_id)
                    self._unknown.ids.add(container_id)
                    continue
                try:
                    await self._deps.runtime.delete(container_id)
                except (ShoalError, OSError) as error:
                    log.error("remains of a container stay container=%s error=%s", container_id[:12], error)

    async def _may_end(self, container_id: str) -> bool:
        """Whether an unknown process may be ended: yes, if the container's creation or removal was interrupted. Also
        yes for a container of another user namespace, because a change of `userns-remap` ends such containers."""
        if await self._rootfs.is_abandoned(container_id):
            return True
        return await self._deps.disk.run(self._deps.layout.is_elsewhere, container_id)

    async def _sweep_disk(self) -> None:
        """Remove directories of interrupted creations and removals, and mounts of stopped containers."""
        deps = self._deps
        for name in await deps.disk.run(os.listdir, deps.layout.containers):
            container = deps.store.find(name)
            if container is None and await self._rootfs.is_abandoned(name):
                log.info("removing what a crash left container=%s", name[:12])
                await self._rootfs.remove(name)
            elif container is None:
                log.warning("a directory of no known container is left alone path=%s", deps.layout.directory(name))
                self._unknown.ids.add(name)
            elif container.record.status not in WITH_PROCESS:
                await self._rootfs.unmount(container.id)

    async def _release_stale_holds(self) -> None:
        """Release images and volumes held for containers that were never finished."""
        images = {container.id: container.record.image_id for container in self._deps.store.all()}
        everyone = images.keys() | self._unknown.ids
        users = {container.id for container in self._deps.store.all() if container.record.status in WITH_PROCESS}
        users |= self._unknown.ids
        await self._hold_mounts()
        try:
            await self._deps.volumes.reconcile(everyone, users)
            await self._deps.images.reconcile(images, self._unknown.ids)
        except (ShoalError, OSError) as error:
            log.error("what a crash left held stays held error=%s", error)

    async def _hold_mounts(self) -> None:
        """Records of volumes and images name their containers. A record rebuilt from files lacks these names."""
        for container in self._deps.store.all():
            if container.record.status not in (Status.REMOVING, Status.DEAD):
                for mount in container.record.mounts:
                    if mount.type == "volume":
                        # the volume is lost: the container's next start reports the loss
                        with contextlib.suppress(NotFound):
                            await self._deps.volumes.hold(mount.name, container.id)
                    elif mount.type == "image":
                        with contextlib.suppress(NotFound):
                            await self._deps.images.hold(mount.source, container.id)

    async def _finish_removal(self, container: Container) -> None:
        try:
            await self._remover.finish_interrupted(container)
        except (ShoalError, OSError) as error:
            log.error("removal can't be finished container=%s error=%s", container.id[:12], error)
            await self._deps.store.save(container, status=Status.DEAD)

    def _apply_policies(self, excluded: set[str]) -> None:
        limit = asyncio.Semaphore(STARTS_AT_ONCE)
        for container in reversed(self._deps.store.all()):
            record = container.record
            if record.id in excluded:
                continue
            if record.status is Status.RESTARTING:
                container.begin_run()
                self._runs.restart_later(container, 0.0)
            elif record.status is Status.EXITED and starts_with_daemon(
                record.host_config.restart_policy,
                exit_code=record.exit_code,
                failures=record.failures,
                manually_stopped=record.manually_stopped,
                ever_started=record.started_ns != 0,
            ):
                start = self._start(container, limit)
                self._starts[record.id] = self._deps.owner.spawn(start, name=f"start {record.id[:12]}")

    async def _start(self, container: Container, limit: asyncio.Semaphore) -> None:
        async with limit, container.lock:
            if container.record.status is not Status.EXITED:
                return
            try:
                await self._runs.start(container)
            except ShoalError as error:
                log.warning("failed to start container container=%s error=%s", container.id[:12], error.message)


def _missing_directories(layout: Layout, container_ids: list[str]) -> dict[str, Path]:
    """For each container that lacks a directory of its root file system, the first such directory. Blocking."""
    missing = {}
    for container_id in container_ids:
        upper = layout.upper(container_id).host_path()
        merged = layout.merged_root(container_id).host_path()
        for path in (layout.directory(container_id), upper, layout.work_directory(container_id), merged):
            if not os.path.isdir(path):
                missing[container_id] = path
                break
    return missing
