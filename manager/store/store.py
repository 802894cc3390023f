"""The store for the manager's parts: synchronous reads, transactions through the log, watches.

Order of a write: decide on the state after all earlier writes → propose → committed on a majority → applied → the
caller goes on. Transactions don't wait for each other: a transaction is decided while others are on their way (see
pending.py), each is a log entry of its own, and Raft takes them along together. Nobody may see a state that was never
committed. So a transaction decided on unfinished ones has its outcome only after theirs.
"""

import asyncio
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from msgspec.structs import replace

from api import errors
from api.types.objects import Service
from base.clock import Clock
from base.taskhealth import Outcome, isolate_errors, report_progress
from manager.store.memory import Action, Change, Decided, Decoded, Memory, Rejection, Transaction, decode_transaction
from manager.store.pending import PendingView
from manager.store.proposer import Applied, MemoryProposer, Proposer
from manager.store.tables import TABLE_OF, StoreObject, encode
from manager.store.transitions import Component
from manager.store.view import View
from manager.store.watch import QUEUE_CHANGES_MAX, Watch, WatchHub

TRANSACTION_BYTES_MAX = 1_500_000
"""A proposal must fit into an RPC message with room to spare; loops split larger batches."""
ACTIONS_MAX, ACTIONS_BYTES = 500, 500_000
"""Limits for a loop's commit, so no loop holds the log for long; changes that belong together may go beyond them."""
SPEC_BYTES_MAX = 300_000
"""Size of a service's spec. Each of its tasks holds a copy, and three of them must fit into a begun transaction."""
assert ACTIONS_BYTES + 3 * SPEC_BYTES_MAX < TRANSACTION_BYTES_MAX


class Batch:
    """A transaction in the making. Reads show the state before it, with all proposals on their way."""

    def __init__(self, view: View, now_ns: int) -> None:
        self.view = view
        self.now = now_ns
        self.actions: list[Action] = []
        self.decoded: Decoded = []
        self._bytes = 0

    @property
    def full(self) -> bool:
        """Whether a loop should leave the rest to the next transaction."""
        return len(self.actions) >= ACTIONS_MAX or self._bytes >= ACTIONS_BYTES

    def put(self, item: StoreObject) -> None:
        """Create or replace. The object's `meta.version` is the read version: 0 for a new object."""
        table = TABLE_OF[type(item)].name
        if isinstance(item, Service) and item.spec_unchanged_since:
            old = self.view.get(Service, item.id)
            if old is None or old.spec != item.spec:
                item = replace(item, spec_unchanged_since=0)
        self._add_action(Action(table=table, id=item.id, base=item.meta.version, data=encode(item)), item)

    def put_state(self, service: Service) -> None:
        """Write what a loop has recorded about a service, without making clients' updates fail as out of sequence."""
        self.put(replace(service, spec_unchanged_since=service.spec_unchanged_since or service.meta.version))

    def delete(self, item: StoreObject) -> None:
        self._add_action(Action(table=TABLE_OF[type(item)].name, id=item.id, base=item.meta.version), None)

    @contextmanager
    def isolate_errors(self, object_id: str) -> Iterator[Outcome]:
        """As `base.taskhealth.isolate_errors`. After an exception, nothing that the block has put is committed."""
        count, size = len(self.actions), self._bytes
        with isolate_errors(object_id) as outcome:
            yield outcome
        if outcome.failed:
            del self.actions[count:], self.decoded[count:]
            self._bytes = size

    def _add_action(self, action: Action, item: StoreObject | None) -> None:
        self._bytes += len(action.data or b"")
        self.actions.append(action)
        self.decoded.append((action, item))


_check: ContextVar[Callable[[Batch], None]] = ContextVar("check", default=lambda batch: None)


@contextmanager
def check_transactions(check: Callable[[Batch], None]) -> Iterator[None]:
    """`check` sees each transaction of this block before it is proposed, and raises to refuse it."""
    token = _check.set(check)
    try:
        yield
    finally:
        _check.reset(token)


class Store:
    """Satisfies `raft.node.StateMachine` below and serves the loops above."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._memory = Memory()
        self._hub = WatchHub()
        self._proposer: Proposer | None = None
        self._pending_view = PendingView(self._memory)
        self._own: dict[int, tuple[bytes, Decided]] = {}
        """By index, our own proposals: committed unchanged, they need no decoding."""
        self._last: asyncio.Future[Applied] | None = None
        """The latest proposal: its arrival means the arrival of all earlier ones; a lost proposal means the loss of the
        latest."""

    def bind(self, proposer: Proposer) -> None:
        """Say where transactions go; the log needs the store first, and the store the log."""
        self._proposer = proposer

    def copy(self) -> Store:
        """A store with the state applied here, whose transactions go to no log."""
        store, proposer = Store(self._clock), MemoryProposer()
        store._memory.rows = {name: rows.copy() for name, rows in self._memory.rows.items()}
        store._memory.index, store._memory.time = self._memory.index, self._memory.time
        store._pending_view.clear()
        proposer.apply, proposer.index = store.apply, self._memory.index
        store.bind(proposer)
        return store

    # --- the state machine's side -------------------------------------------------------------------------------

    def apply(self, index: int, data: bytes) -> list[Change] | Rejection:
        """Apply a committed entry. Deterministic; the proposer gets the return value."""
        own, transaction = self._own.pop(index, (b"", None))
        if transaction is None or own != data:
            transaction = decode_transaction(data)
        outcome = self._memory.apply(index, transaction)
        self._pending_view.mark_applied(index)
        if isinstance(outcome, list):
            self._hub.publish(outcome)
        return outcome

    def snapshot(self) -> bytes:
        return self._memory.snapshot()

    def restore(self, index: int, data: bytes) -> None:
        self._memory.restore(index, data)
        self._own.clear()
        self._pending_view.clear()
        self._hub.rescan()

    # --- the loops' side ----------------------------------------------------------------------------------------

    @property
    def clock(self) -> Clock:
        return self._clock

    def view(self) -> View:
        """Reads of the state applied here. A follower's state may lag: take a read barrier first."""
        return View(self._memory)

    def watch(self, tables: Collection[str], limit: int = QUEUE_CHANGES_MAX) -> Watch:
        """Changes from now on. Opened before the first scan, a watch misses nothing."""
        return self._hub.watch(tables, limit)

    async def update[T](self, component: Component, change: Callable[[Batch], T]) -> T:
        """Run `change`, at once, on the state after all earlier writes, and commit its puts; nothing put, nothing
        proposed.

        Raises:
            OutOfSequence: an object was changed by another writer since it was read.
            Conflict: a name is taken.
            Unavailable: not the leader, or leadership was lost and the outcome is unknown.
            The errors of `change`.

        Cancellation: the transaction is on its way and may be committed; the next transaction decides on the state
        after it.
        """
        if self._last is not None and self._last.done() and self._last.exception() is not None:
            self._pending_view.clear()
            self._last = None
        batch = Batch(self._pending_view.current_view(), self._clock.now_ns())
        try:
            value = change(batch)
            _check.get()(batch)
            data = encode_batch(component, batch)
        except Exception:
            await self._wait_for_proposals()
            raise
        if not batch.actions:
            await self._wait_for_proposals()
            return value
        if self._proposer is None:
            raise errors.Unavailable("the store has no log yet")
        index, self._last = self._proposer.submit(data)
        transaction = Decided(component, batch.now, batch.decoded)
        self._own[index] = data, transaction
        self._pending_view.propose(index, transaction)
        applied = await asyncio.shield(self._last)
        report_progress()
        _raise_rejection(applied.result)
        return value

    async def _wait_for_proposals(self) -> None:
        """Wait for the application of all proposals on their way. Raises Unavailable after their loss."""
        if self._last is not None:
            await asyncio.shield(self._last)


def encode_batch(component: Component, batch: Batch) -> bytes:
    data = encode(Transaction(component=component.value, time=batch.now, actions=batch.actions))
    if len(data) > TRANSACTION_BYTES_MAX:
        raise errors.InvalidArgument(f"the change is too large ({len(data)} bytes, at most {TRANSACTION_BYTES_MAX})")
    return data


def _raise_rejection(result: Any) -> None:
    if not isinstance(result, Rejection):
        return
    if result.reason == "sequence":
        raise errors.OutOfSequence(result.message)
    if result.reason == "name":
        raise errors.Conflict(result.message)
    raise AssertionError(result.message)
