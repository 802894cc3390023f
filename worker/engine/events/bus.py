"""The engine's event bus: every package publishes, GET /events and the engine itself subscribe.

Invariants: every subscriber sees all messages in the order of their publication, with times that never go back. No
message is dropped silently: a subscriber who falls behind the limit gets an error, and is ended.
"""

import asyncio
import heapq
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence

import msgspec

from api.errors import Unavailable
from api.types.event import EventActor, EventMessage
from base.clock import NS, Clock
from worker.engine.events.filter import matches

HISTORY_MESSAGES = 2048
"""How many past messages of each scope `since` can reach."""
BACKLOG_MESSAGES = 6144
"""How far a subscriber may lag."""
assert BACKLOG_MESSAGES > 2 * HISTORY_MESSAGES, "a replay must fit in the backlog of a new subscriber"

_LEGACY_KINDS = ("container", "image")


class Subscription:
    """A reader. Iterate the subscription; leave with `close()` (also after an error)."""

    def __init__(
        self, bus: EventBus, until_ns: int | None, filters: Mapping[str, Sequence[str]], whole_names: bool = False
    ) -> None:
        self._bus = bus
        self._until_ns = until_ns
        self._filters = filters
        self._whole_names = whole_names
        self._queue: deque[EventMessage] = deque()
        self._wake = asyncio.Event()
        self._lagged = False
        self._closed = False
        self.is_internal = False
        """The daemon itself reads it."""

    def enqueue_if_matching(self, message: EventMessage) -> None:
        """Queue a message if it passes the filters; called by the bus."""
        if self._lagged or not matches(message, self._filters, whole_names=self._whole_names):
            return
        if len(self._queue) >= BACKLOG_MESSAGES:
            self._lagged = True
            self._bus.leave(self)
        else:
            self._queue.append(message)
        self._wake.set()

    def __aiter__(self) -> AsyncIterator[EventMessage]:
        return self

    async def __anext__(self) -> EventMessage:
        while not self._queue:
            if self._closed:
                raise StopAsyncIteration
            if self._lagged:
                raise Unavailable(f"the reader of events fell more than {BACKLOG_MESSAGES} messages behind")
            self._wake.clear()
            try:
                async with asyncio.timeout(self._remaining_s()):
                    await self._wake.wait()
            except TimeoutError:
                self.close()
        message = self._queue.popleft()
        if self._until_ns is not None and message.time_ns > self._until_ns:
            self.close()
            self._queue.clear()
            raise StopAsyncIteration
        return message

    def _remaining_s(self) -> float | None:
        if self._until_ns is None:
            return None
        return max(0.0, (self._until_ns - self._bus.clock.now_ns()) / NS)

    def close(self) -> None:
        """Take no more messages; queued messages can still be read."""
        self._closed = True
        self._bus.leave(self)
        self._wake.set()


class EventBus:
    """Satisfies `interfaces.Events`. Used from the event loop only."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self._history = {scope: deque[EventMessage](maxlen=HISTORY_MESSAGES) for scope in ("local", "swarm")}
        self._subscribers: set[Subscription] = set()
        self._last_ns = 0
        self._muted: set[str] = set()
        self.keep: Callable[[EventMessage], None] | None = None
        """Stores each swarm event for `restore`."""

    def restore(self, messages: Iterable[EventMessage]) -> None:
        """Swarm events from before a restart, the oldest first. Call before the first one is published."""
        now = self.clock.now_ns()
        self._history["swarm"].extend(message for message in messages if message.time_ns < now)

    def mute(self, container_id: str) -> None:
        """Emit no events for a container, neither of its networks and volumes, until `unmute`."""
        self._muted.add(container_id)

    def unmute(self, container_id: str) -> None:
        """Idempotent."""
        self._muted.discard(container_id)

    def publish(
        self, kind: str, action: str, actor_id: str, attributes: Mapping[str, str], scope: str = "local"
    ) -> None:
        """Send an event to all subscribers. `kind` is container, image, network, volume, daemon or plugin; of a swarm
        also service and node."""
        if actor_id in self._muted or attributes.get("container") in self._muted:
            return
        now = max(self.clock.now_ns(), self._last_ns + 1)
        self._last_ns = now
        legacy = kind in _LEGACY_KINDS
        message = EventMessage(
            status=action if legacy else msgspec.UNSET,
            id=actor_id if legacy else msgspec.UNSET,
            origin=attributes.get("image", "") if kind == "container" else msgspec.UNSET,
            type=kind,
            action=action,
            actor=EventActor(id=actor_id, attributes=dict(attributes)),
            scope=scope,
            time=now // NS,
            time_ns=now,
        )
        self._history[scope].append(message)
        if scope == "swarm" and self.keep is not None:
            self.keep(message)
        for subscriber in tuple(self._subscribers):
            subscriber.enqueue_if_matching(message)

    def subscribe(
        self,
        since_ns: int | None = None,
        until_ns: int | None = None,
        filters: Mapping[str, Sequence[str]] | None = None,
        *,
        whole_names: bool = False,
    ) -> Subscription:
        """From now on, after a replay of the events since `since_ns` (of the whole known past, if only `until_ns` is
        given and lies in the past). Registered before the call returns, so nothing in between is missed."""
        subscription = Subscription(self, until_ns, filters or {}, whole_names)
        replay = since_ns is not None or (until_ns is not None and until_ns < self.clock.now_ns())
        if replay:
            for message in heapq.merge(*self._history.values(), key=lambda message: message.time_ns):
                if message.time_ns >= (since_ns or 0):
                    subscription.enqueue_if_matching(message)
        self._subscribers.add(subscription)
        return subscription

    def leave(self, subscription: Subscription) -> None:
        """Forget a subscriber; idempotent."""
        self._subscribers.discard(subscription)

    def subscriber_count(self) -> int:
        """Those that are not internal, for debug output and leak checks."""
        return sum(not subscriber.is_internal for subscriber in self._subscribers)
