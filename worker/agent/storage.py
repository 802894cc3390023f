"""A node's memory of the swarm across restarts: its tasks with their last status, and the managers' addresses.

A SQLite file, `worker.db`. A task is written before its controller starts, a status before its report.
"""

from collections.abc import Iterable
from pathlib import Path

from api.errors import Internal
from api.types.base import Record
from api.types.dispatch import ManagerPeer
from api.types.objects import Task, TaskStatus
from worker.engine.database.records import Delete, Put, Records

_TASKS, _MANAGERS, _RESTARTS = "task", "manager", "restarts"


class AssignedTask(Record, frozen=True, kw_only=True):
    """A task on this node."""

    task: Task
    status: TaskStatus
    reported: bool = False
    """A manager has acknowledged `status`."""
    retired: bool = False
    """No longer assigned: only to be stopped and removed."""


class _Managers(Record, frozen=True, kw_only=True):
    peers: list[ManagerPeer]


class _Restarts(Record, frozen=True, kw_only=True):
    excepted: list[str] | None = None


class AgentStorage:
    """The node's own records."""

    def __init__(self, directory: Path, spare: Path | None = None) -> None:
        """`spare`: see `Records`."""
        self._records = Records(directory / "worker.db", spare=spare)

    async def open(self) -> None:
        await self._records.open()

    async def tasks(self) -> dict[str, AssignedTask]:
        return await self._records.all(_TASKS, AssignedTask)

    async def managers(self) -> list[ManagerPeer]:
        """As last heard; empty on a fresh node."""
        stored = await self._records.all(_MANAGERS, _Managers)
        return stored["all"].peers if "all" in stored else []

    async def save_managers(self, peers: list[ManagerPeer]) -> None:
        await self._records.write(Put(_MANAGERS, "all", _Managers(peers=peers)), deferrable=True)

    async def restart_exceptions(self) -> list[str] | None:
        """The last `HeartbeatResponse.restarts_except`."""
        return (await self._records.all(_RESTARTS, _Restarts)).get("all", _Restarts()).excepted

    async def save_restart_exceptions(self, excepted: list[str] | None) -> None:
        await self._records.write(Put(_RESTARTS, "all", _Restarts(excepted=excepted)), deferrable=True)

    async def save(self, tasks: Iterable[AssignedTask]) -> None:
        """All tasks in a single transaction, durable on return. A full disk gets them later: tasks are still carried
        out, and a task without disk space for its container fails with that reason."""
        changes = [Put(_TASKS, item.task.id, item) for item in tasks]
        if changes:
            await self._records.write(*changes, deferrable=True)

    async def remove(self, task_id: str) -> None:
        await self._records.write(Delete(_TASKS, task_id))

    async def close(self) -> None:
        await self._records.close()


async def known_managers(directory: Path) -> list[str]:
    """The last known addresses (`host:port`) of managers, for a node without a running agent."""
    storage = AgentStorage(directory)
    try:
        await storage.open()
        return [peer.addr for peer in await storage.managers()]
    except Internal:
        return []
    finally:
        await storage.close()
