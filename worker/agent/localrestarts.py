"""The agent's part in restarts without a manager (`api.rules.specs.localrestarts`)."""

import asyncio
from contextlib import suppress

from api.rules.specs.localrestarts import is_eligible
from api.types.objects import Task
from worker.agent.reporter import Reporter
from worker.agent.storage import AgentStorage


class LocalRestarts:
    """Satisfies `worker.exec.controller.Managers`. What the leader allows is stored, because a daemon may be restarted
    while there is no manager."""

    def __init__(self, storage: AgentStorage, reporter: Reporter) -> None:
        self._storage = storage
        self._reporter = reporter
        self._excepted: list[str] | None = None

    async def start_up(self) -> None:
        self._excepted = await self._storage.restart_exceptions()

    async def update(self, excepted: list[str] | None) -> None:
        """See `HeartbeatResponse.restarts_except`."""
        if excepted != self._excepted:
            await self._storage.save_restart_exceptions(excepted)
            self._excepted = excepted

    def allow_restart(self, task: Task) -> bool:
        return self._excepted is not None and task.service_id not in self._excepted and is_eligible(task, task.labels)

    def have_status(self, task_id: str) -> bool:
        return not self._reporter.is_pending(task_id)

    async def wait_for_status(self, task_id: str, timeout_s: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._reporter.wait_until_sent(task_id)
