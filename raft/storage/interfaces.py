"""The interface between node and storage. Every call blocks; the node makes them from its only writer thread."""

from typing import Protocol

from raft.core.messages import Entry, HardState, Snapshot, Stored


class Storage(Protocol):
    def raft_id(self) -> int | None:
        """The log's owner; None before `create`."""
        ...

    def create(self, raft_id: int, stored: Stored) -> None:
        """Write the first content: a founder's first membership, or nothing for a joiner."""
        ...

    def load(self) -> Stored:
        """Everything, verified. Raises StorageCorrupt naming the record; nothing is ever repaired silently."""
        ...

    def save(self, hard_state: HardState, snapshot: Snapshot | None, entries: tuple[Entry, ...]) -> None:
        """Durable on return, all or nothing. A snapshot replaces the log; then entries replace all stored entries from
        their first index on."""
        ...

    def save_snapshot(self, snapshot: Snapshot, base_index: int, base_term: int, keep_old: int = 0) -> None:
        """Store an own snapshot, durable on return. Entries up to `base_index` are dropped, and all earlier snapshots
        but the `keep_old` newest."""
        ...

    def close(self) -> None: ...
