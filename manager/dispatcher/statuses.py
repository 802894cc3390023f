"""Task statuses on their way into the store: gathered for a moment, committed together, acknowledged once durable."""

import asyncio
import logging

import msgspec

from api import errors
from api.rules.wording.logins import without_logins
from api.types.dispatch import TaskStatusUpdate
from api.types.objects import Task, TaskState, TaskStatus
from base.clock import NS
from base.histogram import DurationHistogram
from base.taskhealth import mark_busy
from manager.store.futuretimes import TOLERANCE_NS
from manager.store.store import Batch, Store
from manager.store.transitions import TRANSITIONS, Component

log = logging.getLogger(__name__)

BATCH_S = 0.03
"""Statuses within this time are committed together, more during a commit."""


def merge_status(task: Task, status: TaskStatus) -> Task | None:
    """The task with a reported status; None for an old or backward status. Pure."""
    before = task.status
    # Only a task's newest status arrives after a pause of the session: its end may be the first word of its run.
    status = msgspec.structs.replace(status, ran_at=before.ran_at or status.ran_at)
    if status.state is TaskState.RUNNING and not status.ran_at:
        status = msgspec.structs.replace(status, ran_at=status.timestamp)
    if status.state is TaskState.SHUTDOWN and not status.err:  # the managers' reason for the order to stop
        status = msgspec.structs.replace(status, err=before.err, port_check=before.port_check)
    if before.state is status.state:
        return None if before == status else msgspec.structs.replace(task, status=status)
    if (before.state, status.state) not in TRANSITIONS[Component.DISPATCHER]:
        return None
    return msgspec.structs.replace(task, status=status)


def _clamp_future_times(status: TaskStatus, now: int) -> TaskStatus:
    """Delays count from these times, and must not wait for a node whose clock is ahead."""
    if max(status.timestamp, status.ran_at) <= now + TOLERANCE_NS:
        return status
    ahead_ns = max(status.timestamp - now, 0)
    ran_at = min(status.ran_at - ahead_ns, now) if status.ran_at else 0
    return msgspec.structs.replace(status, timestamp=status.timestamp - ahead_ns, ran_at=ran_at)


class StatusWriter:
    """Collects reports of all nodes; only the newest of a task counts."""

    def __init__(self, store: Store, delays: DurationHistogram | None = None) -> None:
        """`delays` gets the time from the making of each task to its run."""
        self._store = store
        self._delays = delays or DurationHistogram()
        self._pending: dict[str, tuple[str, TaskStatus]] = {}
        self._waiting: list[asyncio.Future[None]] = []
        self._woken = asyncio.Event()

    async def report(self, node_id: str, updates: list[TaskStatusUpdate]) -> None:
        """Returns after the reports are committed. A report about another node's task is dropped."""
        if not updates:
            return
        for update in updates:
            known = self._pending.get(update.task_id)
            if known is None or known[1].state <= update.status.state:
                self._pending[update.task_id] = (node_id, update.status)
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append(done)
        self._woken.set()
        await done

    async def run(self) -> None:
        """Runs until cancelled; waiting callers are then told to try another manager."""
        try:
            while True:
                await self._woken.wait()
                await asyncio.sleep(BATCH_S)
                with mark_busy():
                    await self.flush()
        finally:
            self._fail_pending(errors.Unavailable("this manager is no longer the leader"))

    async def flush(self) -> None:
        """Commit all gathered statuses."""
        waiting, self._waiting = self._waiting, []
        self._woken.clear()
        try:
            while self._pending:
                await self._store.update(Component.DISPATCHER, self._write_pending_statuses)
        except BaseException:
            self._waiting = waiting + self._waiting
            raise
        for done in waiting:
            if not done.done():
                done.set_result(None)

    def _write_pending_statuses(self, batch: Batch) -> None:
        while self._pending and not batch.full:
            task_id, (node_id, status) = self._pending.popitem()
            task = batch.view.get(Task, task_id)
            if task is None or task.node_id != node_id:
                continue
            new = merge_status(task, _clamp_future_times(status, batch.now))
            if new is None:
                continue
            with batch.isolate_errors(task.service_id or task.id):
                batch.put(new)
            if new.status.state is not task.status.state:
                _log_change(task, new)
                if new.status.state is TaskState.RUNNING:
                    self._delays.observe((batch.now - task.meta.created_at) / NS)

    def _fail_pending(self, error: Exception) -> None:
        for done in self._waiting:
            if not done.done():
                done.set_exception(error)
        self._waiting.clear()
        self._pending.clear()


def _log_change(old: Task, new: Task) -> None:
    level = logging.WARNING if new.status.state in (TaskState.FAILED, TaskState.REJECTED) else logging.DEBUG
    log.log(
        level,
        "task state task=%s node=%s from=%s to=%s desired=%s err=%s",
        new.id,
        new.node_id,
        old.status.state.label,
        new.status.state.label,
        new.desired_state.label,
        without_logins(new.status.err) or "-",
    )
