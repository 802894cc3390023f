"""Whether a container that has never been healthy is still changing its data, as during a migration.

A stop would leave that data half written for the earlier version. The data is read only when a failure would count.
`is_untouched` asks for more: that the earlier version would find its data exactly as it has left it.
"""

import logging
import os
import re
import stat
import time
from collections.abc import Generator, Sequence
from contextlib import closing
from functools import partial
from typing import Final

from msgspec import UNSET

from api.errors import ShoalError
from api.types.container import ContainerInspect
from api.types.mountsharing import holds_data
from api.types.readiness import DATA_QUIET_S
from base.clock import NS, parse_time
from worker.engine.containers.lifecycle.health import INTERVAL_NS, RETRIES
from worker.engine.files import pathcalls, walk

log = logging.getLogger(__name__)

SEARCH_S: Final = 10.0
"""A volume can have millions of files, and a failed version must not wait for all of them to be read."""
_CLOCK_ERROR_NS: Final = 60 * NS
"""The times on a network file system are from its server's clock."""
_TICK_NS: Final = NS // 100
"""The times of files are from a coarse clock, which is up to so much behind."""
_NOT_DATA: Final = re.compile(
    # The names of only digits are the write-ahead logs of LevelDB, RocksDB and Kafka.
    r"(?!\d+\.log$)(.*[._-])?(log|pid|lock|lck|sock)([._-][\d._-]*(gz|old|txt)?)?|nohup\.out",
    re.IGNORECASE,
)
"""A program that only fails also writes these."""
_LOG_DIRECTORIES: Final = ("log", "logs")


class DataChanges:
    """One per node. It remembers each change that it has found, so a long migration costs one search a minute."""

    def __init__(self) -> None:
        self._changing_until: dict[str, int] = {}
        """By container."""

    async def is_changing(self, container: ContainerInspect) -> bool:
        state, now_ns = container.state, time.time_ns()
        if not state.running or (state.health is not UNSET and state.health.status == "healthy"):
            return False
        self._changing_until = {key: until for key, until in self._changing_until.items() if until > now_ns}
        if container.id in self._changing_until:
            return True
        quiet_ns = _quiet_ns(container)
        since_ns = max(parse_time(state.started_at), now_ns - quiet_ns)
        paths = _list_data_paths(container)
        try:
            changed_ns = await pathcalls.run_long(paths, partial(find_change, paths, since_ns))
        except (OSError, ShoalError) as error:
            log.warning("data not searched for changes container=%s error=%s", container.id, error)
            return False
        if changed_ns:
            self._changing_until[container.id] = changed_ns + quiet_ns
        return bool(changed_ns)


async def is_untouched(container: ContainerInspect) -> bool:
    """Whether a complete search finds no change since the container's start. Here any file and directory counts."""
    is_any_hidden = any(mount.type == "volume" and mount.rw and not mount.source for mount in container.mounts)
    if not container.state.running or is_any_hidden:
        return False
    paths, since_ns = _list_data_paths(container), parse_time(container.state.started_at) - _TICK_NS
    try:
        return await pathcalls.run_long(paths, partial(are_unchanged, paths, since_ns))
    except (OSError, ShoalError) as error:
        log.warning("data not searched for changes container=%s error=%s", container.id, error)
        return False


def are_unchanged(paths: Sequence[str], since_ns: int) -> bool:
    """Returns False also if the search takes too long. Blocking."""
    deadline = time.monotonic() + SEARCH_S
    for path in paths:
        with closing(_read_attributes(path)) as found:
            for status in found:
                if status is None or change_time_ns(status) > since_ns or time.monotonic() > deadline:
                    return False
    return True


def _read_attributes(path: str) -> Generator[os.stat_result | None]:
    """Of the path and all below it. None stands for an entry that has just vanished."""
    yield (status := os.stat(path))
    if not stat.S_ISDIR(status.st_mode):
        return
    top = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        with closing(walk.walk(top)) as directories:
            for directory in directories:
                for entry in directory.entries():
                    if entry.is_directory:
                        directory.descend(entry)
                    yield directory.stat(entry.name)
    finally:
        os.close(top)


def _quiet_ns(container: ContainerInspect) -> int:
    """After its last write, the program gets at least the time that its check allows for an ordinary start."""
    check = container.config.healthcheck
    allowed_ns = (check.interval or INTERVAL_NS) * (check.retries or RETRIES) if check else 0
    return max(DATA_QUIET_S * NS, allowed_ns)


def _list_data_paths(container: ContainerInspect) -> list[str]:
    paths = []
    for mount in container.mounts:
        is_data = mount.type == "volume" or (mount.type == "bind" and holds_data(mount.source))
        is_for_logs = any(name in _LOG_DIRECTORIES for name in mount.destination.lower().split("/"))
        if is_data and mount.rw and mount.source and not is_for_logs:
            paths.append(mount.source)
    return paths


def find_change(paths: Sequence[str], since_ns: int) -> int:
    """Returns the time of any change of a data file after `since_ns`, or 0. Blocking."""
    deadline = time.monotonic() + SEARCH_S
    for path in paths:
        try:
            top = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        except NotADirectoryError:  # a single file is mounted
            changed_ns = _find_change_of_file(os.path.basename(path), os.stat(path), since_ns)
        else:
            try:
                changed_ns = _find_change_below(top, since_ns, deadline)
            finally:
                os.close(top)
        if changed_ns:
            return changed_ns
    return 0


def _find_change_below(top: int, since_ns: int, deadline: float) -> int:
    """A directory's own time does not count, because a lock file changes it too."""
    with closing(walk.walk(top)) as directories:
        for directory in directories:
            for entry in directory.entries():
                if time.monotonic() > deadline:
                    return 0
                if entry.is_directory and entry.name.lower() not in _LOG_DIRECTORIES:
                    directory.descend(entry)
                status = directory.stat(entry.name) if entry.is_file else None
                if status is not None and (changed_ns := _find_change_of_file(entry.name, status, since_ns)):
                    return changed_ns
    return 0


def _find_change_of_file(name: str, status: os.stat_result, since_ns: int) -> int:
    changed_ns = change_time_ns(status)
    if since_ns < changed_ns <= time.time_ns() + _CLOCK_ERROR_NS and not _NOT_DATA.fullmatch(name):
        return changed_ns
    return 0


def change_time_ns(status: os.stat_result) -> int:
    """Not the time of modification, which a program keeps when it renames or unpacks a file."""
    return status.st_ctime_ns
