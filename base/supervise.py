"""Owners of asyncio tasks. Only this module may create a task outside an asyncio.TaskGroup.

A `TaskOwner` holds background work that outlives its first caller. Its tasks have names. A failed task is logged and
passed to `on_failure`. `close()` cancels all tasks and waits until they are gone.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any, TypeVar

log = logging.getLogger(__name__)
T = TypeVar("T")


class TaskOwner:
    """Owns a set of named tasks until `close()`."""

    def __init__(self, name: str, on_failure: Callable[[BaseException], None] | None = None) -> None:
        self.name = name
        self._on_failure = on_failure
        self._tasks: set[asyncio.Task[Any]] = set()
        self._closed = False

    def spawn(self, work: Coroutine[Any, Any, T], *, name: str) -> asyncio.Task[T]:
        """Start `work`. A failure is logged, and reported to the owner's `on_failure`."""
        if self._closed:
            work.close()
            raise RuntimeError(f"{self.name} is closed")
        task = asyncio.get_running_loop().create_task(work, name=f"{self.name}/{name}")
        self._tasks.add(task)
        task.add_done_callback(self._done)
        return task

    def _done(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if task.cancelled():
            return
        error = task.exception()
        if error is not None:
            log.error("background task failed task=%s", task.get_name(), exc_info=error)
            if self._on_failure is not None:
                self._on_failure(error)

    def names(self) -> list[str]:
        """The running tasks, for debug output and leak checks."""
        return sorted(task.get_name() for task in self._tasks)

    async def drain(self) -> None:
        """Wait until all tasks have ended, also tasks begun meanwhile."""
        while self._tasks:
            await asyncio.wait(set(self._tasks))

    async def close(self) -> None:
        """Cancel every task and wait for its end. New tasks are refused from here on."""
        self._closed = True
        current = asyncio.current_task()
        while tasks := [task for task in self._tasks if task is not current]:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)


async def cancel_and_wait(task: asyncio.Task[Any]) -> None:
    """Cancel a task and wait for its end, whatever its result."""
    task.cancel()
    await asyncio.wait([task])


@contextlib.asynccontextmanager
async def alongside(work: Coroutine[Any, Any, T]) -> AsyncIterator[asyncio.Task[T]]:
    """Work during a block, cancelled at the block's end. Await the task to see its result."""
    task = asyncio.get_running_loop().create_task(work)
    try:
        yield task
    finally:
        await cancel_and_wait(task)
        if not task.cancelled():
            task.exception()  # otherwise the loop complains of an error nobody has seen


async def to_its_end(work: Coroutine[Any, Any, T]) -> T:
    """For work that must not be left half done, or that runs in threads, which no cancellation stops.

    A caller cancelled meanwhile still gets the result, and can undo the work: the cancellation comes with the caller's
    next await. If the work fails, the caller is cancelled at once.
    """
    caller, task = asyncio.current_task(), asyncio.get_running_loop().create_task(work)
    assert caller is not None
    cancelled = False
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError:
            cancelled = True
    if cancelled:
        if task.cancelled() or task.exception() is not None:
            raise asyncio.CancelledError
        caller.uncancel()  # counted once already
        caller.cancel()
    return task.result()


def end_if_cancelled() -> None:
    """Where a failure of a TaskGroup is survived: raise CancelledError if the task was cancelled besides. The group
    raises the failure only, and nobody cancels twice."""
    task = asyncio.current_task()
    if task is not None and task.cancelling():
        raise asyncio.CancelledError
