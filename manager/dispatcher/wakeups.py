"""Wakeups for streams: a change wakes the streams of the nodes concerned and leaves the others asleep.

If each stream watched the store itself, a thousand nodes would look at every change of every task.
"""

import asyncio
import contextlib
from collections.abc import Iterable, Iterator


class Wakeup:
    """A stream's signal. An event before the wait ends the wait at once."""

    def __init__(self) -> None:
        self.due = False
        """There was an event after the stream's last look."""
        self._woken = asyncio.Event()

    def wake(self) -> None:
        self.due = True
        self._woken.set()

    async def wait(self, timeout_s: float | None = None) -> None:
        """Wait for an event, at most `timeout_s`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._woken.wait()

    def consume(self) -> bool:
        """Whether there was an event; the stream looks now."""
        due, self.due = self.due, False
        self._woken.clear()
        return due


class Wakeups:
    """The streams of a kind, by node."""

    def __init__(self) -> None:
        self._by_node: dict[str, set[Wakeup]] = {}

    @contextlib.contextmanager
    def open(self, node_id: str) -> Iterator[Wakeup]:
        """A stream's signal for as long as the stream lasts."""
        signal = Wakeup()
        self._by_node.setdefault(node_id, set()).add(signal)
        try:
            yield signal
        finally:
            left = self._by_node[node_id]
            left.discard(signal)
            if not left:
                del self._by_node[node_id]

    def wake(self, node_ids: Iterable[str]) -> None:
        for node_id in set(node_ids):
            for signal in self._by_node.get(node_id, ()):
                signal.wake()

    def wake_all(self) -> None:
        self.wake(list(self._by_node))
