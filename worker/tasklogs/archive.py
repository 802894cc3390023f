"""Keeps the log of each task whose container is removed, and applies the limits."""

import asyncio
import logging
import shutil
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

from api.types.container import TASK_ID_LABEL
from api.types.labels import SERVICE_ID_LABEL, STACK_LABEL
from api.types.logsearch import LoggedTask
from base.clock import Clock
from base.supervise import OnFailure, TaskOwner, to_its_end
from worker.engine.containers.model import ContainerRecord
from worker.engine.logs.drivers.options import is_readable
from worker.tasklogs import files
from worker.tasklogs.retention import KeptLog, Limits, bytes_to_free, select_surplus

log = logging.getLogger(__name__)

PERIOD_S: Final = 30.0
PAUSE_S: Final = 1.0
"""Logs that arrive within this time share a round."""
LOG_BYTES_MAX: Final = 256 << 20
"""Of one log before compression. The end of a longer one is kept."""
_STOPPED: Final = (0, 128 + 9, 128 + 15)
"""The exit codes of a container that has finished, or was told to stop."""


def logged_task(record: ContainerRecord) -> LoggedTask | None:
    """None unless it is a task's container with a readable log. A user's container may have a task's labels from its
    image, but not a task's name."""
    labels = record.config.labels or {}
    task_id = labels.get(TASK_ID_LABEL)
    if not task_id or not record.name.endswith(f".{task_id}") or not is_readable(record.host_config.log_config):
        return None
    service, _, slot = record.name.removesuffix(f".{task_id}").rpartition(".")
    return LoggedTask(
        container_id=record.id,
        task_id=task_id,
        name=f"{service}.{slot}" if slot.isdecimal() else service,
        service_id=labels.get(SERVICE_ID_LABEL, ""),
        service=service,
        stack=labels.get(STACK_LABEL, ""),
        ended_ns=record.finished_ns,
        failed=record.oom_killed or record.exit_code not in _STOPPED,
    )


class LogArchive:
    """One per daemon."""

    def __init__(self, data_root: Path, limits: Limits, clock: Clock) -> None:
        self.root = data_root / files.DIRECTORY
        self._limits = limits
        self._most_bytes = min(LOG_BYTES_MAX, limits.max_bytes // 2)
        self._clock = clock
        self._logs: dict[str, KeptLog] = {}
        """The compressed ones, by container ID. Only rounds use it."""
        self._arriving: set[str] = set()
        self._round = asyncio.Lock()
        self._arrived = asyncio.Event()
        self._stop = threading.Event()
        self._owner = TaskOwner("task-logs")

    def start(self) -> None:
        self._owner.supervise(self._collect_periodically, name="retention", on_failure=OnFailure.RESTART)

    async def close(self) -> None:
        self._stop.set()
        await self._owner.close()

    async def archive_log(self, record: ContainerRecord, path: Path) -> None:
        """Call before a container's files are removed. A failure is logged, and does not prevent the removal."""
        if not self._limits.enabled or (task := logged_task(record)) is None:
            return
        self._arriving.add(record.id)
        try:
            await asyncio.to_thread(files.keep_log, self.root, task, path, self._most_bytes)
        except OSError as error:
            log.warning("cannot keep the log of a removed task task=%s error=%s", record.name, error)
        finally:
            self._arriving.discard(record.id)
        self._arrived.set()

    async def clear(self) -> None:
        """The node has left its swarm. The managers of its next one must not read these logs."""
        async with self._round:
            await asyncio.to_thread(shutil.rmtree, self.root, ignore_errors=True)
            self._logs.clear()

    async def collect(self) -> None:
        """One round: compress new logs, and delete what exceeds the limits."""
        async with self._round:
            try:
                await to_its_end(asyncio.to_thread(self._compress_and_prune))
            except OSError as error:
                log.warning("cannot apply the limits to the logs of removed tasks error=%s", error)

    async def _collect_periodically(self) -> None:
        while True:
            self._arrived.clear()
            await self.collect()
            with suppress(TimeoutError):
                async with asyncio.timeout(PERIOD_S):
                    await self._arrived.wait()
            await asyncio.sleep(PAUSE_S)

    def _compress_and_prune(self) -> None:
        known, self._logs, plain = self._logs, {}, []
        for directory in files.list_directories(self.root):
            if directory.name in known:
                self._logs[directory.name] = known[directory.name]
            elif directory.stem in self._arriving or self._stop.is_set():
                continue
            elif (kept := self._compress(directory)) is None:
                shutil.rmtree(directory, ignore_errors=True)
            elif (directory / files.COMPRESSED).exists():
                self._logs[directory.name] = kept
            else:
                # It counts toward the limits, but is not remembered, so the next round tries to compress it again.
                plain.append(kept)
        if self._stop.is_set() or not (self._logs or plain):
            return
        disk = shutil.disk_usage(self.root)
        lacking = bytes_to_free(disk.free, disk.used + disk.free)
        deleted = select_surplus([*self._logs.values(), *plain], self._limits, self._clock.now_ns(), lacking)
        for expired in deleted:
            self._logs.pop(expired.task.container_id, None)
            shutil.rmtree(self.root / expired.task.container_id, ignore_errors=True)
        if deleted and lacking:
            log.warning("deleted logs of removed tasks, because the disk is nearly full count=%d", len(deleted))

    def _compress(self, directory: Path) -> KeptLog | None:
        """None for what a crash has left."""
        if files.task_of(directory) is None:
            return None
        try:
            files.compress(directory, self._most_bytes, self._stop)
        except OSError as error:
            log.warning("cannot compress the log of a removed task directory=%s error=%s", directory, error)
        return files.read(directory)
