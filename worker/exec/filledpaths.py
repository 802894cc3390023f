"""Keeps a task from starting on an empty directory in place of one that has had its service's files.

A bind mount of a Compose file creates its source. So a disk that is not mounted, or a fresh clone of the project,
would start a database without its rows, and the next backup would be of that.
"""

import asyncio
import hashlib
import logging
import os
import shlex
import socket
from functools import partial
from pathlib import Path
from typing import Final

from api.errors import InvalidArgument, Unavailable
from api.rules.labels import disposable
from api.rules.volumes.datamounts import is_data
from api.types.labels import DEPLOYED_BY, PREFER, VOLUMES
from api.types.mountsharing import place_of
from api.types.objects import Task
from base.atomicfile import write_durably
from worker.engine.files import pathcalls
from worker.volumes import directories

log = logging.getLogger(__name__)

POLL_S: Final = 10.0
"""Nothing tells the daemon of the first write to a directory."""
_PLAIN: Final = b""
_MOUNT_POINT: Final = b" mount point"


class FilledPaths:
    """The paths in which this node has seen a service's files. It is stored here, because a task may start after a
    reboot before the managers know anything about the node's disks."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    async def require(self, task: Task) -> None:
        """Raises InvalidArgument. The task's successors fail in the same way until the path is back."""
        for path in _list_paths(task):
            if await self._is_missing(task, path):
                raise InvalidArgument(
                    f"{path} had the service's files, and is missing on {socket.gethostname()}. Mount its disk, or put "
                    f"it back. To start without the files, run shoal deploy --allow-empty-volumes={shlex.quote(path)}"
                )

    async def record(self, task: Task) -> bool:
        """Store the task's paths that have files. Returns whether all have."""
        unrecorded = [path for path in _list_paths(task) if self._read_kind(task, path) is None]
        try:
            filled = await directories.with_data(unrecorded)
            for path in filled:
                kind = _MOUNT_POINT if await pathcalls.run(path, partial(os.path.ismount, path)) else _PLAIN
                await asyncio.to_thread(self._write, self._record_of(task, path), _identify(task, path) + kind)
        except (OSError, Unavailable) as error:  # a full disk must not end the task
            log.warning("failed to record a task's directories task_id=%s error=%s", task.id, error)
            return False
        return len(filled) == len(unrecorded)

    async def _is_missing(self, task: Task, path: str) -> bool:
        """A service may empty its own directory. A mount point is also empty without its disk."""
        if (kind := self._read_kind(task, path)) is None:
            return False
        if kind == _MOUNT_POINT and not await pathcalls.run(path, partial(os.path.ismount, path)):
            return not await directories.with_data([path])
        return not await pathcalls.run(path, partial(_exists, path))

    def _read_kind(self, task: Task, path: str) -> bytes | None:
        """None if the path has no record."""
        try:
            content = self._record_of(task, path).read_bytes()
        except FileNotFoundError:
            return None
        return next((kind for kind in (_PLAIN, _MOUNT_POINT) if content == _identify(task, path) + kind), None)

    def _record_of(self, task: Task, path: str) -> Path:
        """By the service's name, so that a service that is created again leaves no further record."""
        return self._directory / hashlib.sha256(f"{task.service_name}\0{path}".encode()).hexdigest()

    def _write(self, record: Path, content: bytes) -> None:
        self._directory.mkdir(mode=0o700, exist_ok=True)
        write_durably(record, content)


def _exists(path: str) -> bool:
    return os.path.exists(path)


def _identify(task: Task, path: str) -> bytes:
    """A record does not apply to a later service with this name, nor after a user has given the files up."""
    return f"{task.service_id} {task.given_up.get(path, 0)}".encode()


def _list_paths(task: Task) -> list[str]:
    if DEPLOYED_BY not in task.labels or task.labels.get(VOLUMES) == PREFER:
        return []
    mounts = [mount for mount in task.spec.container_spec.mounts if mount.type == "bind" and is_data(mount)]
    kept = [mount for mount in mounts if not disposable.covers_path(task.labels, mount.target)]
    # The flag names a path as the file has it.
    return [place_of(mount) for mount in kept if "{{" not in mount.source]
