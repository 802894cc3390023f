"""Every bound of the core in a single place, with the relations between them checked once.

Times are in ticks: the core has no clock.
"""

import msgspec

from api.errors import InvalidArgument

SLOW_WRITE_TIMEOUTS = 2
"""A write is slow once it has waited for this many election timeouts."""


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """Bounds and timings of a member."""

    election_tick: int = 10
    """After a random silence in [election_tick, 2 * election_tick) a follower asks for pre-votes."""
    heartbeat_tick: int = 1
    append_bytes_max: int = 1024 * 1024
    """Payload of an Append; a single larger entry travels alone."""
    proposal_bytes_max: int = 3 * 512 * 1024
    """Payload of an entry."""
    uncommitted_bytes_max: int = 32 * 1024 * 1024
    """Payload of uncommitted entries. Beyond this a leader refuses proposals."""
    inflight_max: int = 64
    """Unanswered Appends to a follower."""
    apply_entries_max: int = 512
    """Committed entries in a Ready."""
    snapshot_tick: int = 600
    """A snapshot without acknowledgement or report after this time counts as lost."""
    promote_lag_max: int = 64
    """How many entries a learner may lack and still be made a voter (thesis §4.2.1)."""

    @property
    def idle_heartbeat_ticks(self) -> int:
        """Between heartbeats that tell nothing new. They are most of an idle member's work."""
        return min(self.heartbeat_tick * 3 // 2, self.election_tick // 3)

    @property
    def removal_grace_ticks(self) -> int:
        """How long a member looks for a quorum before a removal that the quorum may never have committed counts."""
        return 30 * self.election_tick

    @property
    def slow_disk_ticks(self) -> int:
        return SLOW_WRITE_TIMEOUTS * self.election_tick

    @property
    def hung_disk_ticks(self) -> int:
        """How long a member responds to heartbeats while its disk completes no write. After that it is silent, so that
        the leader does not count on a member that can store nothing."""
        return 15 * self.election_tick

    def validate(self) -> Limits:
        """Raises InvalidArgument for contradicting values."""
        for name in self.__struct_fields__:
            if getattr(self, name) <= 0:
                raise InvalidArgument(f"raft: {name} must be positive")
        if self.election_tick < 3 * self.heartbeat_tick:
            raise InvalidArgument("raft: election_tick must be at least three times heartbeat_tick")
        if self.uncommitted_bytes_max < self.proposal_bytes_max:
            raise InvalidArgument("raft: uncommitted_bytes_max must hold at least one proposal")
        return self
