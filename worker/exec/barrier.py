"""Holds a task back until its predecessors on this node have exited (`predecessors.py` has the rules)."""

import asyncio
import contextlib
import os
from functools import partial

from msgspec.structs import replace

from api.errors import InvalidArgument, Unavailable
from api.types.mountsharing import is_persistent, is_system_path, place_of
from api.types.objects import Task, TaskState, TaskStatus
from api.types.swarm import Mount
from base.clock import Clock
from worker.engine.files import pathcalls
from worker.exec.dependencies import expand_templates
from worker.exec.predecessors import Hold, LocalTask, shared_uses, why_blocked


class StartBarrier:
    """Shared by all controllers of a node. A task counts as running from `track` until `release`, so after a restart of
    the daemon every task counts until its controller has seen the container."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._tasks: dict[str, LocalTask] = {}
        self._slots: dict[tuple[str, int], dict[str, None]] = {}
        """Task IDs by service ID and slot."""
        self._with_data: dict[str, None] = {}
        """The IDs of the tasks with volumes or bind mounts. With both indexes, a task without data costs the same
        however many tasks the node has."""
        self._unresolved: set[str] = set()
        """The IDs of the tasks with paths that may be symbolic links."""
        self._strays: set[str] = set()
        self._changed = asyncio.Event()

    def track(self, task: Task, status: TaskStatus) -> None:
        """Record a task's current desired state and status."""
        known = self._tasks.get(task.id) or self._add_task(task)
        since = known.stopping_since
        if since is None and (task.desired_state > TaskState.RUNNING or status.state.terminal):
            since = self._clock.monotonic()
        started = known.started or status.state >= TaskState.STARTING
        self._tasks[task.id] = replace(known, task=task, started=started, stopping_since=since)
        if started and not known.started and task.id in self._with_data:
            self._note_sharing(task.id)
        if known.stopping_since != since:
            self._notify_waiters()

    def _add_task(self, task: Task) -> LocalTask:
        local = LocalTask(task, _mounts_of(task), started=False)
        self._slots.setdefault((task.service_id, task.slot), {})[task.id] = None
        if any(map(is_persistent, local.mounts)):
            self._with_data[task.id] = None
        if any(map(_has_path, local.mounts)):
            self._unresolved.add(task.id)
        return local

    async def resolve_links(self, task: Task) -> None:
        """Call this before `why_blocked`, so that two names of one directory count as the same data."""
        if task.id not in self._with_data or not any(map(_has_path, self._tasks[task.id].mounts)):
            return
        for task_id in sorted(self._unresolved):
            if task_id not in self._unresolved:
                continue  # released or resolved during an earlier wait
            real = await _real_mounts(self._tasks[task_id].mounts)
            if task_id in self._unresolved:
                self._unresolved.remove(task_id)
                known = self._tasks[task_id]
                self._tasks[task_id] = replace(known, mounts=[*known.mounts, *real])

    def _note_sharing(self, task_id: str) -> None:
        for other_id in self._with_data:
            one, other = self._tasks[task_id], self._tasks[other_id]
            if uses := shared_uses(one, other):
                self._tasks[task_id] = replace(one, shared_with=one.shared_with | shared_uses(other, one))
                self._tasks[other_id] = replace(other, shared_with=other.shared_with | uses)

    def release(self, task: Task) -> None:
        """The task's container is not running and will never start. Idempotent."""
        if self._tasks.pop(task.id, None) is None:
            return
        self._with_data.pop(task.id, None)
        self._unresolved.discard(task.id)
        slot = (task.service_id, task.slot)
        del self._slots[slot][task.id]
        if not self._slots[slot]:
            del self._slots[slot]
        self._notify_waiters()

    def has_stopping_task(self, service_id: str) -> bool:
        return any(
            other.task.service_id == service_id and other.started and other.stopping_since is not None
            for other in self._tasks.values()
        )

    def track_stray(self, container_id: str) -> None:
        """A container of an unknown task is stopping. It may be the predecessor of any task with persistent data."""
        self._strays.add(container_id)

    def release_stray(self, container_id: str) -> None:
        self._strays.discard(container_id)
        self._notify_waiters()

    def why_blocked(self, task: Task) -> Hold | None:
        """Why a tracked task must not start yet; None if it may."""
        related = self._slots[task.service_id, task.slot]
        if task.id in self._with_data:
            if self._strays:
                return Hold(f"waiting for container {min(self._strays)[:12]} of an unknown task to stop")
            related = related | self._with_data
        others = [self._tasks[task_id] for task_id in related if task_id != task.id]
        return why_blocked(self._tasks[task.id], others, self._clock.monotonic())

    async def wait(self, task: Task) -> None:
        """Wait until the result of `why_blocked` may have changed."""
        hold = self.why_blocked(task)
        if hold is not None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None if hold.until is None else hold.until - self._clock.monotonic()):
                    await self._changed.wait()

    def _notify_waiters(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()


def _mounts_of(task: Task) -> list[Mount]:
    mounts = task.spec.container_spec.mounts
    if any("{{" in mount.source for mount in mounts):
        with contextlib.suppress(InvalidArgument):  # such a task is rejected when it is prepared
            return expand_templates(task).spec.container_spec.mounts
    return mounts


def _has_path(mount: Mount) -> bool:
    return is_persistent(mount) and place_of(mount).startswith("/") and not is_system_path(place_of(mount))


async def _real_mounts(mounts: list[Mount]) -> list[Mount]:
    """For each path that goes through a symbolic link, a mount of the path to which it leads."""
    resolved = []
    for mount in filter(_has_path, mounts):
        path = place_of(mount)
        # A file system that hangs, or a path that is invalid, must not hold up the node's other tasks.
        with contextlib.suppress(Unavailable, OSError, ValueError):
            real = await pathcalls.run(path, partial(os.path.realpath, path))
            if real != path:
                resolved.append(Mount(type="bind", source=real, target=mount.target, read_only=mount.read_only))
    return resolved
