"""The queue of changes. Each watcher has its own, bounded queue; a watcher that falls behind is told to scan again.

Invariant: a watcher misses nothing if it handles every batch, and rescans when told to.

In a supervised loop, the time outside `next` counts as work, so a loop that hangs is reported. While the loop skips an
object (`base.taskhealth.isolate_errors`), it is told to rescan at intervals.
"""

import asyncio
from collections import deque
from collections.abc import Collection, Sequence

import msgspec

from base import taskhealth
from manager.store.memory import Change

QUEUE_CHANGES_MAX = 16_384


class Changes(msgspec.Struct, frozen=True):
    """The changes since the last look. With `rescan` they are incomplete: read the tables again."""

    changes: Sequence[Change]
    rescan: bool


class Watch:
    """A watcher's queue, for the named tables; with `async with`, the queue is given up at the end."""

    def __init__(self, owner: WatchHub, tables: Collection[str], limit: int) -> None:
        self._owner = owner
        self._tables = frozenset(tables)
        self._limit = limit
        self._changes: deque[Change] = deque()
        self._rescan = False
        self._woken = asyncio.Event()
        self._activity: taskhealth.Activity | None = None
        self._retry: asyncio.TimerHandle | None = None

    def enqueue(self, changes: Sequence[Change]) -> None:
        """Called by the hub."""
        wanted = [change for change in changes if change.table in self._tables]
        if not wanted:
            return
        if len(self._changes) + len(wanted) > self._limit:
            self.overflow()
            return
        if not self._rescan:
            self._changes.extend(wanted)
        self._woken.set()

    def overflow(self) -> None:
        """Forget the queue; the watcher has to scan."""
        self._changes.clear()
        self._rescan = True
        self._woken.set()

    def wake(self) -> None:
        """End the wait in `next` though nothing changed."""
        self._woken.set()

    async def next(self, timeout_s: float | None = None) -> Changes:
        """Wait for changes, at most `timeout_s`; an empty batch when the time is up."""
        if self._activity is not None:
            self._activity.end()
            if self._retry is None and self._activity.health.skips_objects():
                self._retry = asyncio.get_running_loop().call_later(taskhealth.RETRY_OBJECT_S, self._retry_objects)
        try:
            async with asyncio.timeout(timeout_s):
                await self._woken.wait()
        except TimeoutError:
            pass
        if self._activity is not None:
            self._activity.begin()
        return self.take()

    def _retry_objects(self) -> None:
        self._retry = None
        self.overflow()

    def take(self) -> Changes:
        """The queued changes, without waiting."""
        batch = Changes(tuple(self._changes), self._rescan)
        self._changes.clear()
        self._rescan = False
        self._woken.clear()
        return batch

    async def __aenter__(self) -> Watch:
        self._activity = taskhealth.own_activity()
        if self._activity is not None:
            self._activity.begin()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._owner.forget(self)
        if self._activity is not None:
            self._activity.end()
        if self._retry is not None:
            self._retry.cancel()


class WatchHub:
    """All watchers of a store."""

    def __init__(self) -> None:
        self._watches: set[Watch] = set()

    def watch(self, tables: Collection[str], limit: int = QUEUE_CHANGES_MAX) -> Watch:
        """A watch with every change from this moment on."""
        watch = Watch(self, tables, limit)
        self._watches.add(watch)
        return watch

    def forget(self, watch: Watch) -> None:
        self._watches.discard(watch)

    def publish(self, changes: Sequence[Change]) -> None:
        for watch in self._watches:
            watch.enqueue(changes)

    def rescan(self) -> None:
        """Everything was replaced (a snapshot)."""
        for watch in self._watches:
            watch.overflow()
