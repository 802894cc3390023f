"""A peer's progress as seen by its leader, and the present limit for messages to this peer.

PROBE: a single Append at a time until the match is found. REPLICATE: optimistic, up to `inflight_max` on the way.
SNAPSHOT: only heartbeats until the snapshot is acknowledged, reported or given up. Invariant: match < next, and match
only grows within a term.
"""

import enum
from collections import deque


class Flow(enum.Enum):
    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class Progress:
    def __init__(self, next_index: int) -> None:
        self.match = 0
        self.next = next_index
        self.flow = Flow.PROBE
        self.silent = 0
        """Ticks since the peer was last heard."""
        self.denying: int | None = None
        """Ticks since the peer rejected an entry that it had acknowledged; None once it accepts one again. A delayed
        response does that for a moment, a peer whose disk was rolled back for ever."""
        self.prompt = 0
        """Ticks since the peer last took longer than an election timeout to acknowledge an entry."""
        self._unacknowledged = 0
        """Ticks since the peer last acknowledged an entry, while it lacks some."""
        self.pending_snapshot = 0
        self.snapshot_age = 0
        self._probe_sent = False
        self._inflight: deque[int] = deque()

    def tick(self, last_index: int, election_tick: int) -> None:
        self.silent += 1
        self._unacknowledged = self._unacknowledged + 1 if self.match < last_index else 0
        self.prompt = 0 if self._unacknowledged > election_tick else self.prompt + 1
        self.snapshot_age += 1
        if self.denying is not None:
            self.denying += 1

    def is_following(self, election_tick: int) -> bool:
        """Whether the peer answers, and can take entries."""
        return self.silent <= election_tick and (self.denying or 0) <= 2 * election_tick

    def needs_append(self, last_index: int) -> bool:
        """Whether the peer lacks entries, or has to confirm that it still has those it acknowledged."""
        return self.match < last_index or self.flow is Flow.PROBE or self.denying is not None

    def may_send(self, inflight_max: int) -> bool:
        if self.flow is Flow.PROBE:
            return not self._probe_sent
        return self.flow is Flow.REPLICATE and len(self._inflight) < inflight_max

    def record_sent(self, last_index: int, count: int) -> None:
        """An Append with `count` entries ending at `last_index` is on its way."""
        if self.flow is Flow.PROBE:
            self._probe_sent = True
        elif count:
            self.next = last_index + 1
            self._inflight.append(last_index)

    def sent_snapshot(self, index: int) -> None:
        self._set_flow(Flow.SNAPSHOT)
        self.pending_snapshot = index
        self.snapshot_age = 0

    def record_heartbeat_response(self, inflight_max: int) -> None:
        """A heartbeat was answered: the link works, so a stalled flow may try once more."""
        self._probe_sent = False
        if len(self._inflight) >= inflight_max:
            self._inflight.popleft()

    def record_accepted(self, index: int, log_first: int) -> bool:
        """The peer's log equals ours up to `index`. Returns whether this is news."""
        self._probe_sent = False
        while self._inflight and self._inflight[0] <= index:
            self._inflight.popleft()
        if index >= self.match:
            self.denying = None
        news = index > self.match
        if news:
            self._unacknowledged = 0
        self.match = max(self.match, index)
        self.next = max(self.next, self.match + 1)
        if self.flow is Flow.PROBE or (self.flow is Flow.SNAPSHOT and self.match + 1 >= log_first):
            self._set_flow(Flow.REPLICATE)
            self.next = self.match + 1
        return news

    def record_rejected(self, index: int, may_match: int) -> bool:
        """The peer has no match at `index`; try after `may_match`. False for an old response."""
        if 0 < index <= self.match and self.denying is None:
            self.denying = 0
        if self.flow is Flow.SNAPSHOT or index <= self.match:
            return False
        if self.flow is Flow.PROBE and index != self.next - 1:
            return False
        self._set_flow(Flow.PROBE)
        self.next = max(min(index, may_match + 1), self.match + 1)
        return True

    def on_unreachable(self) -> None:
        """Messages on the way may be lost."""
        if self.flow is Flow.REPLICATE:
            self._set_flow(Flow.PROBE)
            self.next = self.match + 1

    def on_snapshot_finished(self, *, delivered: bool) -> None:
        """The transport finished with the snapshot, or has given up."""
        if self.flow is Flow.SNAPSHOT:
            self._set_flow(Flow.PROBE)
            self.next = max(self.match, self.pending_snapshot if delivered else 0) + 1

    def _set_flow(self, flow: Flow) -> None:
        self.flow = flow
        self._probe_sent = False
        self._inflight.clear()
