"""Owners of asyncio tasks. Only this module may create a task outside an asyncio.TaskGroup.

A `TaskOwner` holds background work that outlives its first caller; `close()` cancels it and waits until it is gone.
`spawn` is for work that ends by itself, such as one request. Loops and other long-lived work use `supervise`, and
declare what happens when they fail. `base.taskhealth` reports the failures of both.

Task names have the form `owner/kind`, followed by a space and an object's ID if there is one task for each object.

Each attempt of supervised work runs in a task of its own, so the supervisor can tell its owner's cancellation from a
failure without `Task.cancelling()`.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any, Final

from base import taskhealth
from base.backoff import backoff_delay
from base.taskhealth import Health
from base.taskhealth import OnFailure as OnFailure

log = logging.getLogger(__name__)
type Work[T] = Callable[[], Coroutine[Any, Any, T]]

BACKOFF_MIN_S: Final = 0.25
BACKOFF_MAX_S: Final = 10.0

exit_handlers: Final[list[Callable[[str], None]]] = []
"""Called with the reason when a task with `OnFailure.EXIT` fails. The daemon adds one that ends it."""


class TaskFailed(Exception):
    """A task with `OnFailure.EXIT` has failed. The cause is already logged."""


class TaskOwner:
    """Owns a set of named tasks until `close()`."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._tasks: set[asyncio.Task[Any]] = set()
        self._closed = False

    def spawn[T](self, work: Coroutine[Any, Any, T], *, name: str) -> asyncio.Task[T]:
        """Start work that ends by itself. A failure is logged and reported, and the work is not repeated."""
        task = self._start(work, name)
        taskhealth.short.add(task)
        return task

    def supervise[T](self, work: Work[T], *, name: str, on_failure: OnFailure) -> asyncio.Task[T]:
        """Start long-lived work; see `run_supervised`."""
        return self._start(run_supervised(work, name=f"{self.name}/{name}", on_failure=on_failure), name)

    def _start[T](self, work: Coroutine[Any, Any, T], name: str) -> asyncio.Task[T]:
        if self._closed:
            work.close()
            raise RuntimeError(f"{self.name} is closed")
        task = asyncio.get_running_loop().create_task(work, name=f"{self.name}/{name}")
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        taskhealth.short.discard(task)
        if task.cancelled():
            return
        error = task.exception()
        if error is not None and not isinstance(error, TaskFailed):
            taskhealth.report_failure(task.get_name(), error)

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


async def run_supervised[T](
    work: Work[T], *, name: str, on_failure: OnFailure, expected: tuple[type[Exception], ...] = ()
) -> T:
    """Run `work` until it returns or the caller is cancelled, and apply `on_failure` whenever it fails.

    Each attempt runs in a task of its own. So the caller's cancellation cannot be mistaken for a failure or be
    swallowed by one, and a CancelledError that leaks from a future inside the work counts as a failure.

    Args:
        expected: errors that are normal now and then. They are reported only if they keep recurring.

    Raises: TaskFailed, only with `OnFailure.EXIT`.
    """
    health = Health(name, on_failure)
    taskhealth.supervised[health] = None
    try:
        while True:
            attempt = await _run_once(work, health)
            try:
                return attempt.result()
            except (Exception, asyncio.CancelledError) as raised:  # noqa: BLE001 - `failed` logs it
                error, health.interruption = health.interruption or raised, None
                failures = health.record_failure(error, expected=_consists_of(error, expected))
                reason = f"background task {name} failed: {taskhealth.describe(error)}"
            if on_failure is OnFailure.EXIT:
                for handler in exit_handlers:
                    handler(reason)
                raise TaskFailed(reason)
            await asyncio.sleep(backoff_delay(failures, BACKOFF_MIN_S, BACKOFF_MAX_S))
    finally:
        del taskhealth.supervised[health]


async def _run_once[T](work: Work[T], health: Health) -> asyncio.Task[T]:
    """Run `work` once, and return its finished task. The caller's cancellation is passed on, and raised afterwards."""

    async def run() -> T:
        taskhealth.current.set(health)
        return await work()

    attempt = health.attempt = asyncio.get_running_loop().create_task(run(), name=health.name)
    health.starts += 1
    end = _End(attempt)
    try:
        await end
        if end.cancel_requested:
            raise asyncio.CancelledError
    except asyncio.CancelledError:
        if not attempt.cancelled() and (error := attempt.exception()) is not None:
            log.info("background task failed as it ended task=%s error=%s", health.name, taskhealth.describe(error))
        raise
    health.attempt = None
    return attempt


class _End(asyncio.Future[None]):
    """Resolves when a task has ended, however it ended. Cancelling the waiter cancels the task at once, so that it
    takes no further step, and is remembered."""

    def __init__(self, task: asyncio.Task[Any]) -> None:
        super().__init__()
        self._task = task
        self.cancel_requested = False
        task.add_done_callback(lambda _: self.set_result(None))

    def cancel(self, msg: Any = None) -> bool:
        if self.done():
            return False
        self.cancel_requested = True
        self._task.cancel(msg)
        return True


def _consists_of(error: BaseException, kinds: tuple[type[Exception], ...]) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return all(_consists_of(inner, kinds) for inner in error.exceptions)
    return isinstance(error, kinds)


async def cancel_and_wait(task: asyncio.Task[Any]) -> None:
    """Cancel a task and wait for its end, whatever its result."""
    task.cancel()
    await asyncio.wait([task])


@contextlib.asynccontextmanager
async def run_alongside[T](work: Coroutine[Any, Any, T]) -> AsyncIterator[asyncio.Task[T]]:
    """Work during a block, cancelled at the block's end. Await the task to see its result."""
    task = asyncio.get_running_loop().create_task(work)
    try:
        yield task
    finally:
        await cancel_and_wait(task)
        if not task.cancelled():
            task.exception()  # otherwise the loop complains of an error nobody has seen


async def to_its_end[T](work: Coroutine[Any, Any, T]) -> T:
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
