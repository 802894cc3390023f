"""The variables that a task gets from secrets. No record has their values.

They stay in the run's bundle, in memory, beside the OCI specification that has them too. So execs and health checks get
them also after a restart of the daemon, while no manager can be reached.
"""

from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from api.errors import Conflict, Internal
from base import decoding, smallfiles
from worker.engine.containers.deps import Layout
from worker.engine.containers.model import ContainerRecord
from worker.engine.syscalls import mounts

FILE: Final = "secret-env"
Source = Callable[[str], Awaitable[Sequence[str]]]
"""`NAME=VALUE` for each variable of a container, by its id. Raises an error kind if they are unavailable."""


async def no_secret_variables(container_id: str) -> Sequence[str]:
    """The source of an engine without a swarm."""
    raise Conflict(f"container {container_id} can't start: its secrets belong to a swarm that this node has left")


class SecretEnv:
    """One per engine."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self.source: Source = no_secret_variables

    async def prepare_for_start(self, record: ContainerRecord) -> Sequence[str]:
        """Raises Conflict if the runtime's files would put the values on a disk."""
        if not record.secret_env:
            return ()
        if not mounts.is_in_memory(self._layout.exec_root):
            raise Conflict(
                f"secrets as variables would be written to a disk: the exec-root {self._layout.exec_root} is no tmpfs"
            )
        entries = await self.source(record.id)
        smallfiles.write(str(_file_path(self._layout, record)), msgspec.json.encode(entries), 0o600)
        return entries


def read_running_variables(layout: Layout, record: ContainerRecord) -> list[str]:
    """Those of the running process. Raises Internal."""
    if not record.secret_env:
        return []
    try:
        return decoding.from_json(_file_path(layout, record).read_bytes(), list[str])
    except OSError, msgspec.DecodeError:
        raise Internal(f"cannot read the secret variables of container {record.id[:12]}: restart it") from None


def _file_path(layout: Layout, record: ContainerRecord) -> Path:
    return layout.bundle(record.id) / FILE
