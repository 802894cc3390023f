"""The replicated log as seen by a member: a snapshot, the entries after a base, and three indexes.

Invariants: base <= snapshot.index <= commit <= last; handed <= commit; nothing at or below commit is ever cut off;
memberships follow appends and cuts in step. `stable` is the last index known to be on disk.
"""

from collections.abc import Sequence

from raft.core import membership
from raft.core.messages import Entry, EntryKind, Snapshot, Stored


class RaftLog:
    """Pure: the caller persists the result of `take_unstable` and confirms with `on_persisted`."""

    def __init__(self, stored: Stored) -> None:
        self.snapshot = stored.snapshot
        self._base = stored.base_index
        self._base_term = stored.base_term
        self._entries: list[Entry] = list(stored.entries)
        self.history = membership.History(self.snapshot.index, self.snapshot.membership)
        for entry in self._entries:
            self._note_membership(entry)
        self.commit = max(stored.hard_state.commit, self.snapshot.index)
        assert self._base <= self.snapshot.index <= self.commit <= self.last
        self.handed_out = self.snapshot.index
        self.stable = self.last
        self._taken = self.last
        self._unsaved_snapshot: Snapshot | None = None

    @property
    def first(self) -> int:
        """The lowest index with a held entry."""
        return self._base + 1

    @property
    def last(self) -> int:
        return self._base + len(self._entries)

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self._base_term

    def term_at(self, index: int) -> int | None:
        """The term at `index`; None for a compacted or future index."""
        if index == self._base:
            return self._base_term
        if index < self._base or index > self.last:
            return None
        return self._entries[index - self._base - 1].term

    def slice(self, start: int, bytes_max: int) -> tuple[Entry, ...]:
        """Entries from `start` on, up to `bytes_max` of data but at least one, if there is any."""
        assert start > self._base
        end = size = 0
        position = start - self._base - 1
        for end, entry in enumerate(self._entries[position : position + 1024], 1):
            size += len(entry.data)
            if size > bytes_max and end > 1:
                end -= 1
                break
        return tuple(self._entries[position : position + end])

    def is_no_newer_than(self, last_index: int, last_term: int) -> bool:
        """Whether a log with this end is at least as up to date as this log (thesis §3.6.1)."""
        return (self.last_term, self.last) <= (last_term, last_index)

    # Growing and cutting

    def append(self, term: int, kind: EntryKind, data: bytes) -> Entry:
        """The leader's own append."""
        entry = Entry(self.last + 1, term, kind, data)
        self._entries.append(entry)
        self._note_membership(entry)
        return entry

    def accept(self, prev_index: int, prev_term: int, entries: Sequence[Entry]) -> int | None:
        """A follower's append: cut conflicting entries, add new entries (thesis §3.5).

        Returns the last index now equal to the leader's, or None if `prev` does not match.
        """
        if self.term_at(prev_index) != prev_term:
            return None
        for position, entry in enumerate(entries):
            if self.term_at(entry.index) == entry.term:
                continue
            if entry.index <= self.last:
                self._truncate(entry.index)
            for new in entries[position:]:
                self._entries.append(new)
                self._note_membership(new)
            break
        return prev_index + len(entries)

    def _truncate(self, index: int) -> None:
        assert index > self.commit, f"entry {index} conflicts with what is committed up to {self.commit}"
        del self._entries[index - self._base - 1 :]
        self.history.truncate(index)
        self.stable = min(self.stable, index - 1)
        self._taken = min(self._taken, index - 1)

    def _note_membership(self, entry: Entry) -> None:
        if entry.kind == EntryKind.CHANGE and entry.index > self.snapshot.index:
            self.history.append(entry.index, membership.decode(entry.data))

    def last_possible_match(self, index: int, term: int) -> tuple[int, int]:
        """The highest index <= `index` whose term is <= `term`, and its term (0 if compacted).

        With this, both sides skip whole terms instead of stepping back entry by entry (thesis §3.5).
        """
        index = min(index, self.last)
        while index > self._base and (self.term_at(index) or 0) > term:
            index -= 1
        return index, self.term_at(index) or 0

    def commit_to(self, index: int) -> bool:
        """Everything up to `index` is committed. Returns whether this is news."""
        index = min(index, self.last)
        if index <= self.commit:
            return False
        self.commit = index
        return True

    # Snapshots

    def restore(self, snapshot: Snapshot) -> None:
        """Put a leader's snapshot in the place of the whole log."""
        assert snapshot.index > self.commit
        self.snapshot = self._unsaved_snapshot = snapshot
        self._base, self._base_term = snapshot.index, snapshot.term
        self._entries.clear()
        self.history = membership.History(snapshot.index, snapshot.membership)
        self.commit = self.handed_out = snapshot.index
        self.stable = self._taken = snapshot.index

    def compact(self, snapshot: Snapshot, keep: int) -> None:
        """An own snapshot is on disk: drop the entries before, except for the last `keep` (for slow followers).

        Does nothing if a newer snapshot came from the leader meanwhile.
        """
        if snapshot.index <= self.snapshot.index:
            return
        assert snapshot.index <= self.handed_out
        base = max(self._base, snapshot.index - keep)
        base_term = self.term_at(base)
        assert base_term is not None
        self.snapshot = snapshot
        self.history.compact(snapshot.index)
        del self._entries[: base - self._base]
        self._base, self._base_term = base, base_term

    def entries_within(self, index: int, count_max: int, bytes_max: int) -> int:
        """How many of the entries that end at `index` fit both limits."""
        end, size = index - self._base, 0
        entries = self._entries[max(end - count_max, 0) : end]
        for count, entry in enumerate(reversed(entries)):
            size += len(entry.data)
            if size > bytes_max:
                return count
        return len(entries)

    def base_for(self, snapshot_index: int, keep: int) -> tuple[int, int]:
        """Index and term of the base after `compact`: storage records them with the snapshot."""
        base = max(self._base, snapshot_index - keep)
        return base, self.term_at(base) or 0

    # For the shell

    def has_unstable(self) -> bool:
        return self._unsaved_snapshot is not None or self._taken < self.last

    def take_unstable(self) -> tuple[Snapshot | None, tuple[Entry, ...]]:
        """Content to be persisted. Confirm with `on_persisted` before taking again."""
        start = self._taken + 1
        self._taken = self.last
        return self._unsaved_snapshot, tuple(self._entries[start - self._base - 1 :])

    def on_persisted(self, snapshot: Snapshot | None) -> None:
        """The content last taken is on disk (unless cut off since)."""
        if snapshot is not None and snapshot is self._unsaved_snapshot:
            self._unsaved_snapshot = None
        self.stable = max(self.stable, self._taken)

    def take_committed(self, limit: int) -> tuple[Entry, ...]:
        """Committed entries not returned to the caller yet, at most `limit`."""
        start = self.handed_out - self._base
        entries = tuple(self._entries[start : min(self.commit - self._base, start + limit)])
        self.handed_out += len(entries)
        return entries
