"""The store's way to the log: Raft in a manager; straight into the machine in a test of a single loop."""

import asyncio
from collections.abc import Callable
from typing import Any, Protocol

import msgspec

from api.errors import ShoalError


class Applied(Protocol):
    """The outcome of a proposal."""

    @property
    def index(self) -> int: ...

    @property
    def result(self) -> Any: ...


class Proposer(Protocol):
    """Puts proposals into the replicated log."""

    def submit(self, data: bytes) -> tuple[int, asyncio.Future[Any]]:
        """The proposal's index in the log, and its outcome (`Applied`) after its application here.

        Everything before this index is applied here, or was proposed here too. After an Unavailable outcome (leadership
        was lost), the outcome of all later proposals is Unavailable, too.

        Raises Unavailable if nothing was done: this manager is not the leader, or takes no more now.
        """
        ...


class MemoryApplied(msgspec.Struct, frozen=True):
    index: int
    result: Any


class MemoryProposer:
    """A forgetful log with a single member: for copies of the store and tests of loops, which need no Raft."""

    def __init__(self) -> None:
        self.apply: Callable[[int, bytes], Any] | None = None
        self.index = 0
        self.log: list[bytes] = []

    def submit(self, data: bytes) -> tuple[int, asyncio.Future[Any]]:
        self.index += 1
        self.log.append(data)
        loop = asyncio.get_running_loop()
        outcome: asyncio.Future[Any] = loop.create_future()
        loop.call_soon(self._resolve_proposal, self.index, data, outcome)
        return self.index, outcome

    def _resolve_proposal(self, index: int, data: bytes, outcome: asyncio.Future[Any]) -> None:
        try:
            outcome.set_result(self.agree(index, data))
        except ShoalError as error:
            outcome.set_exception(error)

    def agree(self, index: int, data: bytes) -> MemoryApplied:
        """Replaced in tests of faults."""
        assert self.apply is not None, "bind the store first"
        return MemoryApplied(index, self.apply(index, data))
