"""When a member believes that it was removed, and when it notifies a former member.

A removal is either committed by a quorum or forced by one member alone (raft/recovery.py), which evicts all others. The
evicted members may still have a quorum, and must keep it. Each side guards against that by itself, because the other
side may run a release that sends, or believes, `Removed` without any check.
"""

from typing import NamedTuple

from raft.core import quorum
from raft.core.member import Member
from raft.core.messages import NOBODY, Heartbeat, PreVote, Removed, Vote

LEADER_PROOF_TIMEOUTS = 3
"""A leader without a quorum steps down within two election timeouts: one that leads for longer has a quorum."""


class _Claim(NamedTuple):
    log_end: int
    """This member's last index when the claim first arrived."""
    forced: bool


class RemovalClaims:
    """The peers that say that this member was removed. No other message is exchanged with them: their terms and logs
    may belong to another group."""

    def __init__(self, raft: Member) -> None:
        self._raft = raft
        self._claims: dict[int, _Claim] = {}
        self.refuted: set[int] = set()
        """Peers whose claim is false: the group has committed new entries with this member since."""
        self._leaderless_ticks = 0
        self._had_leader = False

    def __contains__(self, peer: int) -> bool:
        return peer in self._claims

    def add(self, message: Removed) -> None:
        self._claims.setdefault(message.sender, _Claim(self._raft.log.last, message.forced))

    def withdraw(self, peer: int) -> None:
        """The peer asks for this member's vote, so it counts this member in again."""
        self._claims.pop(peer, None)
        self.refuted.discard(peer)

    def tick(self) -> None:
        raft = self._raft
        if raft.role.hears_leader():
            self._leaderless_ticks, self._had_leader = 0, True
        else:
            self._leaderless_ticks += 1
        if self._claims and raft.log.history.at(raft.log.commit).addr(raft.id) is not None:
            self.refuted |= {peer for peer, claim in self._claims.items() if raft.log.commit > claim.log_end}

    @property
    def expects_quorum(self) -> bool:
        """Whether the group has a leader, had one recently, or is known to have outlived a forced removal."""
        outlived = any(peer in self._raft.membership.voters for peer in self.refuted)
        return outlived or self._leaderless_ticks < self._raft.limits.removal_grace_ticks

    def is_removal_confirmed(self) -> bool:
        """Whether the claims amount to a removal."""
        raft = self._raft
        if not self._claims or raft.role.hears_leader():
            return False
        voters = raft.membership.voters
        if not quorum.has_majority(voters, voters.keys() - self._claims.keys()):
            return True
        standing = [claim for peer, claim in self._claims.items() if peer not in self.refuted]
        if any(claim.forced for claim in standing) and not self._had_leader:
            return True  # back after a forced removal, and the sender has checked that no quorum is lost
        return bool(standing) and not self.expects_quorum


class _Campaigning(NamedTuple):
    position: tuple[int, int]
    """Term and index of the candidate's last entry: they change if its group has a leader in between."""
    first_tick: int
    last_tick: int


class FormerMembers:
    """Answers members whose removal is committed in this member's log."""

    def __init__(self, raft: Member) -> None:
        self._raft = raft
        self.rival = NOBODY
        """An evicted member that was seen to lead the old group with a quorum. Stays set until a restart: which of the
        two groups goes on is the operator's decision."""
        self._now = 0
        self._campaigns: dict[int, _Campaigning] = {}
        self._heartbeat_term = 0
        self._heartbeat_tick: int | None = None
        self._heartbeat_count = 0

    def tick(self) -> None:
        self._now += 1

    def on_heartbeat(self, message: Heartbeat) -> None:
        """A former member acts as a leader."""
        limits = self._raft.limits
        if message.sender not in self._raft.membership.evicted or self._heartbeat_tick == self._now:
            return
        if message.term != self._heartbeat_term:
            self._heartbeat_term, self._heartbeat_count = message.term, 0
        self._heartbeat_tick = self._now
        self._heartbeat_count += 1
        if self._heartbeat_count * limits.heartbeat_tick > LEADER_PROOF_TIMEOUTS * limits.election_tick:
            self.rival = message.sender

    def handle_vote_request(self, message: PreVote | Vote) -> None:
        """A former member asks for votes: notify it of its removal, unless that could break up a working group."""
        raft = self._raft
        forced_at = raft.membership.evicted.get(message.sender)
        if forced_at is None or self._may_evict(message, forced_at):
            raft.send(Removed(to=message.sender, sender=raft.id, term=raft.term, forced=forced_at is not None))

    def _may_evict(self, message: PreVote | Vote, forced_at: tuple[int, int]) -> bool:
        """At once if the candidate has no entry that this member lacked; otherwise after it has looked for a quorum in
        vain for the grace period."""
        grace = self._raft.limits.removal_grace_ticks
        position = (message.last_term, message.last_index)
        before = self._campaigns.get(message.sender)
        continues = before is not None and before.position == position and self._now - before.last_tick < grace // 2
        first_tick = before.first_tick if before is not None and continues else self._now
        self._campaigns[message.sender] = _Campaigning(position, first_tick, self._now)
        if self.rival != NOBODY or (self._heartbeat_tick is not None and self._now - self._heartbeat_tick < grace):
            return False
        return position <= forced_at or self._now - first_tick >= grace
