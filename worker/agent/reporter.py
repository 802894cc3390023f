"""Reports the state of tasks to the managers: the latest status of each, in batches, again and again until
acknowledged.

A status overtaken before its sending is never sent. A status overtaken on its way leaves the newer status pending.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from api.types.dispatch import TaskStatusUpdate
from api.types.objects import TaskState, TaskStatus
from worker.agent.limits import ERROR_CHARACTERS_MAX, REPORT_BYTES_MAX, REPORT_GATHER_S, REPORT_PASSING_S

Send = Callable[[list[TaskStatusUpdate]], Awaitable[None]]
"""Returns when a manager has made the updates durable; raises otherwise."""
PASSING = frozenset({TaskState.ACCEPTED, TaskState.PREPARING, TaskState.STARTING})
"""States without importance to others."""
Acknowledged = Callable[[dict[str, TaskStatus]], Awaitable[None]]


class Reporter:
    """Unacknowledged statuses, at most one for each task of the node."""

    def __init__(self, acknowledged: Acknowledged) -> None:
        self._acknowledged = acknowledged
        self._pending: dict[str, TaskStatus] = {}
        self._wake = asyncio.Event()
        self._urgent = asyncio.Event()
        """An important status is pending."""
        self._sent = asyncio.Event()

    @property
    def pending(self) -> dict[str, TaskStatus]:
        return dict(self._pending)

    def is_pending(self, task_id: str) -> bool:
        return task_id in self._pending

    async def wait_until_sent(self, task_id: str) -> None:
        """Until a manager has acknowledged the task's latest status."""
        while task_id in self._pending:
            await self._sent.wait()

    def report(self, task_id: str, status: TaskStatus) -> None:
        """Send this status, in place of an older status of the same task."""
        if len(status.err) > ERROR_CHARACTERS_MAX:
            status = replace(status, err=status.err[:ERROR_CHARACTERS_MAX] + "…")
        self._pending[task_id] = status
        self._wake.set()
        if status.state not in PASSING:
            self._urgent.set()

    def forget(self, task_id: str) -> None:
        """The task has left this node: nobody waits for its status."""
        self._pending.pop(task_id, None)

    async def run(self, send: Send) -> None:
        """Send pending and new statuses for the length of a session. Raises the errors of `send`; the next session's
        run sends unacknowledged statuses again."""
        while True:
            if not self._pending:
                self._wake.clear()
                await self._wake.wait()
            with suppress(TimeoutError):
                async with asyncio.timeout(REPORT_PASSING_S):
                    await self._urgent.wait()
            self._urgent.clear()
            await asyncio.sleep(REPORT_GATHER_S)
            batch = self._next_batch()
            if not batch:
                continue
            await send([TaskStatusUpdate(task_id=task_id, status=status) for task_id, status in batch.items()])
            settled = {task_id: status for task_id, status in batch.items() if self._pending.get(task_id) is status}
            for task_id in settled:
                del self._pending[task_id]
            self._sent.set()
            self._sent = asyncio.Event()
            await self._acknowledged(settled)

    def _next_batch(self) -> dict[str, TaskStatus]:
        batch, size = {}, 0
        for task_id, status in self._pending.items():
            batch[task_id] = status
            size += len(msgspec.msgpack.encode((task_id, status)))
            if size > REPORT_BYTES_MAX:
                break
        return batch
