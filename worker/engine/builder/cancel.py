"""Running builds by the names that clients have given them, for cancelling."""

import asyncio
import contextlib
from collections.abc import Iterator

from api.errors import Cancelled, Conflict


class RunningBuilds:
    """The tasks of named builds."""

    def __init__(self) -> None:
        self._tasks: dict[str, asyncio.Task[object]] = {}

    @contextlib.contextmanager
    def register(self, name: str) -> Iterator[None]:
        """Register the present task's build for the time of a `with` block. A build without a name can't be cancelled.

        Raises: Conflict if another running build has this name, Cancelled after `cancel`.
        """
        task = asyncio.current_task()
        if task is None or not name:
            yield
            return
        if name in self._tasks:
            raise Conflict(f"a build with the ID {name} is already running")
        self._tasks[name] = task
        try:
            yield
        except asyncio.CancelledError:
            if name in self._tasks:  # `cancel` was not the cause
                raise
            task.uncancel()
            raise Cancelled("build canceled") from None
        finally:
            self._tasks.pop(name, None)

    def cancel(self, name: str) -> None:
        """End a build; nothing happens for an unknown name."""
        task = self._tasks.pop(name, None)
        if task is not None:
            task.cancel()
