"""The user's part of Raft (a state machine, settings), and the result of a proposal."""

from typing import Any, Protocol

import msgspec

from raft.core.limits import Limits


class StateMachine(Protocol):
    """Driven by the log. Called on the event loop: must be quick, deterministic, and must not raise."""

    def apply(self, index: int, data: bytes) -> Any:
        """Apply a committed entry. The return value is the proposer's result."""
        ...

    def snapshot(self) -> bytes:
        """The whole state as of the last applied entry. Called in a thread; nothing is applied meanwhile."""
        ...

    def restore(self, index: int, data: bytes) -> None:
        """Replace the whole state by the state at `index`."""
        ...


class RaftConfig(msgspec.Struct, frozen=True, kw_only=True):
    tick_s: float = 0.1
    limits: Limits = Limits()
    snapshot_interval: int = 10_000
    """Entries between two snapshots."""
    snapshot_bytes: int = 64 * 1024 * 1024
    """Bytes of entries between two snapshots; the last snapshot's size if that is more, so that a large state is not
    written again and again."""
    bytes_for_slow_followers: int = 16 * 1024 * 1024
    """Limit for the entries that are kept before a snapshot."""
    log_entries_for_slow_followers: int = 500
    """Entries kept before a snapshot: a slightly slow follower then needs no snapshot."""
    keep_old_snapshots: int = 0
    """Snapshots kept on disk beside the newest."""
    catch_up_timeout_s: float = 60.0
    """How long `promote` waits for a learner."""


class Applied(msgspec.Struct, frozen=True):
    index: int
    result: Any
