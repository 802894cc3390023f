"""Docker's json-file logs during their growth."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable
from pathlib import Path

import msgspec

from base.offload import Pool
from worker.engine.logs.entries import LogLine, Selection
from worker.engine.logs.reader import LogReader
from worker.engine.syscalls.inotify import Directories

EVERYTHING = Selection()
POLL_SECONDS = 0.05
"""Pause of a follower without news of changes."""
NOTIFIED_SECONDS = 2.0
"""Pause of a follower with news of changes: the kernel may drop some."""


class Follow(msgspec.Struct, frozen=True):
    """Go on as the log grows."""

    ended: asyncio.Event | None = None
    """Set when nothing more will be written. The follower then reads the rest, and ends."""
    directories: Directories | None = None
    """Notifies the follower of changes. Without it, the follower looks again and again."""

    def over(self) -> bool:
        return self.ended is not None and self.ended.is_set()


async def read_logs(
    path: Path,
    wanted: Selection = EVERYTHING,
    *,
    follow: Follow | None = None,
    pool: Pool | None = None,
    end: tuple[int, int] | None = None,
    pace: int = 0,
) -> AsyncGenerator[list[LogLine]]:
    """The entries of the log at `path`, oldest first, in lists of many: a log is read at the pace of its lists.

    Args:
        pool: threads for the reading; None reads in line (small logs, tests).
        end: (inode, size) of the last file, and the number of its bytes to read.
        pace: bytes of the file for a list, at most; 0 is `reader.CHUNK`.
    """
    run = pool.run if pool is not None else _run_inline
    reader = LogReader(path, end, pace)
    with contextlib.ExitStack() as held:
        held.callback(reader.close)
        changed: asyncio.Event | None = None
        if follow is not None and follow.directories is not None:
            changed = held.enter_context(follow.directories.watch(path.parent))
        if wanted.tail >= 0:
            await run(reader.to_last, wanted)
        elif wanted.since_ns:
            await run(reader.to_time, wanted.since_ns)
        while True:
            # Asked before reading, so all lines written before the end are read.
            over = follow is None or follow.over()
            if changed is not None:
                changed.clear()
            if lines := await run(reader.read):
                lines, passed = wanted.of(lines)
                yield lines
                if passed:
                    return
            elif follow is None or over:
                return
            else:
                await pause(follow.ended, changed)


async def _run_inline[T](work: Callable[..., T], *arguments: object) -> T:
    return work(*arguments)


async def pause(ended: asyncio.Event | None, changed: asyncio.Event | None) -> None:
    """The pause before the next look at a log: until `changed`, if there is such an event, or for a little time; or
    until the end of the container."""
    events = [event for event in (ended, changed) if event is not None]
    try:
        async with asyncio.timeout(POLL_SECONDS if changed is None else NOTIFIED_SECONDS), asyncio.TaskGroup() as group:
            waiting = [group.create_task(event.wait()) for event in events]
            if waiting:
                await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
            else:
                await asyncio.sleep(POLL_SECONDS)
            for task in waiting:
                task.cancel()
    except TimeoutError:
        pass
