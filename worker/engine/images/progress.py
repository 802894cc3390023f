"""Progress messages of long image operations, in Docker's words, and their way to a slow client.

Invariant: a feed holds at most one pending progress message a layer; all other messages are kept in order.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

Message = dict[str, Any]
Report = Callable[[Message], None]
BAR_WIDTH = 50
PENDING_MAX = 1000
_INTERVAL_S = 0.1
_UNITS = ("B", "kB", "MB", "GB", "TB", "PB")


def ignore_progress(_message: Message) -> None:
    """For callers without interest in progress."""


def human_size(size: float) -> str:
    """Four significant digits and a decimal unit: `32.77kB`."""
    unit = 0
    while size >= 1000 and unit < len(_UNITS) - 1:
        size /= 1000
        unit += 1
    return f"{size:.4g}{_UNITS[unit]}"


def format_bar(current: int, total: int) -> str:
    """`[====>    ]  32.77kB/1.293MB`; without a known total only the size so far."""
    if total <= 0 or current > total:
        return human_size(current)
    done = current * BAR_WIDTH // total
    head = "=" * done + (">" if done < BAR_WIDTH else "")
    return f"[{head:<{BAR_WIDTH}}]  {human_size(current)}/{human_size(total)}"


def progress_message(status: str, current: int, total: int, key: str) -> Message:
    """The progress of a layer."""
    detail = {"current": current, **({"total": total} if total > 0 else {})}
    return {"status": status, "progressDetail": detail, "progress": format_bar(current, total), "id": key}


def state_message(status: str, key: str) -> Message:
    """A layer's new state."""
    return {"status": status, "progressDetail": {}, "id": key}


def make_throttled_reporter(report: Report, status: str, total: int, key: str) -> Callable[[int], None]:
    """A function that takes a layer's bytes so far, and reports them at most once per interval."""
    last = 0.0

    def progress(current: int) -> None:
        nonlocal last
        now = time.monotonic()
        if now - last >= _INTERVAL_S:
            last = now
            report(progress_message(status, current, total, key))

    return progress


class Feed:
    """Takes messages from a worker (call it), gives them to a sender (iterate)."""

    def __init__(self) -> None:
        self._pending: dict[object, Message] = {}
        self._arrived = asyncio.Event()
        self._taken = asyncio.Event()
        self._closed = False

    def __call__(self, message: Message) -> None:
        """Add a message. Newer progress of a layer replaces older progress."""
        key: object = object()
        if message.get("progressDetail"):
            key = message.get("id")
        self._pending[key] = message
        self._arrived.set()

    async def drain(self) -> None:
        """Wait while too many messages are pending for a slow client; for workers with endless output."""
        while len(self._pending) >= PENDING_MAX and not self._closed:
            self._taken.clear()
            await self._taken.wait()

    def close(self) -> None:
        self._closed = True
        self._arrived.set()
        self._taken.set()

    async def __aiter__(self) -> AsyncIterator[Message]:
        while True:
            await self._arrived.wait()
            self._arrived.clear()
            while self._pending:
                yield self._pending.pop(next(iter(self._pending)))
                self._taken.set()
            if self._closed:
                return


async def run_with_progress[T](work: Callable[[Report], Awaitable[T]], send: Callable[[Message], Awaitable[None]]) -> T:
    """Run `work` and send its reports. All reports are sent before this function returns or raises.

    Cancellation, or a failing `send` (the client left), cancels the work and waits for its end.
    """
    feed = Feed()

    async def run() -> T | Exception:
        try:
            return await work(feed)
        except Exception as error:  # noqa: BLE001 - raised again below, after the last message was sent
            return error
        finally:
            feed.close()

    try:
        async with asyncio.TaskGroup() as group:
            task = group.create_task(run(), name="image-operation")
            async for message in feed:
                await send(message)
    except BaseExceptionGroup as group_error:
        raise group_error.exceptions[0] from None
    result = task.result()
    if isinstance(result, Exception):
        raise result
    return result
