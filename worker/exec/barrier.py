"""Holds a task back until its predecessors on this node have exited (`predecessors.py` has the rules)."""

from __future__ import annotations

import asyncio
import contextlib

from api.errors import InvalidArgument
from api.types.mountsharing import is_persistent
from api.types.objects import Task, TaskState, TaskStatus
from api.types.swarm import Mount
from base.clock import Clock
from worker.exec.dependencies import filled
from worker.exec.predecessors import Hold, LocalTask, hold_for


class StartBarrier:
    """Shared by all controllers of a node. A task counts as running from `track` until `release`, so after a restart of
    the daemon every task counts until its controller has seen the container."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._services: dict[str, dict[str, LocalTask]] = {}
        """By service name and task ID. By name, because a service that is created again gets a new ID."""
        self._strays: set[str] = set()
        self._changed = asyncio.Event()

    def track(self, task: Task, status: TaskStatus) -> None:
        """Record a task's current desired state and status."""
        tasks = self._services.setdefault(task.service_name, {})
        known = tasks.get(task.id)
        since = known.stopping_since if known is not None else None
        if since is None and (task.desired_state > TaskState.RUNNING or status.state.terminal):
            since = self._clock.monotonic()
        mounts = known.mounts if known is not None else _mounts(task)
        started = status.state >= TaskState.STARTING or (known is not None and known.started)
        tasks[task.id] = LocalTask(task, mounts, started, since)
        if known is not None and known.stopping_since != since:
            self._notify()

    def release(self, task: Task) -> None:
        """The task's container is not running and will never start. Idempotent."""
        tasks = self._services.get(task.service_name, {})
        if tasks.pop(task.id, None) is not None:
            if not tasks:
                del self._services[task.service_name]
            self._notify()

    def track_stray(self, container_id: str) -> None:
        """A container of an unknown task is stopping. It may be the predecessor of any task with persistent data."""
        self._strays.add(container_id)

    def release_stray(self, container_id: str) -> None:
        self._strays.discard(container_id)
        self._notify()

    def hold(self, task: Task) -> Hold | None:
        """Why a tracked task must not start yet; None if it may."""
        tasks = self._services[task.service_name]
        if self._strays and any(map(is_persistent, tasks[task.id].mounts)):
            return Hold(f"waiting for container {min(self._strays)[:12]} of an unknown task to stop")
        others = [other for task_id, other in tasks.items() if task_id != task.id]
        return hold_for(tasks[task.id], others, self._clock.monotonic())

    async def wait(self, task: Task) -> None:
        """Wait until the result of `hold` may have changed."""
        hold = self.hold(task)
        if hold is not None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None if hold.until is None else hold.until - self._clock.monotonic()):
                    await self._changed.wait()

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()


def _mounts(task: Task) -> list[Mount]:
    mounts = task.spec.container_spec.mounts
    if any("{{" in mount.source for mount in mounts):
        with contextlib.suppress(InvalidArgument):  # such a task is rejected when it is prepared
            return filled(task).spec.container_spec.mounts
    return mounts
