"""A member: its term, vote, log and role, the common part of all roles, and the output for the shell.

A role (follower.py, candidate.py, leader.py) is an object with `tick()` and `step(message)`. A change of role replaces
the object, so nothing of an old role can be left behind. The rules about terms and votes are here: they hold in every
role.

Invariants (thesis §3): the term never goes back; a member has a single vote a term; both are returned for persistence
before any message that follows from them. A leader whose term is on disk already sends without waiting for its own disk
(thesis §10.2.1), and so does a follower that responds to a heartbeat: these messages come out of `take_early`, all
others in a `Ready`.
"""

from typing import TYPE_CHECKING

from api.rpc.codes import NotLeader
from raft.core.candidate import Campaign
from raft.core.follower import Follower
from raft.core.leader import Leadership
from raft.core.limits import Limits
from raft.core.member import Member
from raft.core.membership import Change
from raft.core.messages import (
    NOBODY,
    Append,
    AppendReply,
    Entry,
    HardState,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    PreVote,
    PreVoteReply,
    ReadIndex,
    ReadState,
    Ready,
    Removed,
    Role,
    Snapshot,
    SoftState,
    Stored,
    Vote,
    VoteReply,
)
from raft.core.removal import FormerMembers, RemovalClaims

if TYPE_CHECKING:
    from random import Random


class Raft(Member):
    """Inputs: tick, step, propose, propose_change, read_index, transfer, connection_lost, report_*. Outputs: take_early
    at any time; ready, then advance after its work is done."""

    def __init__(self, *, raft_id: int, limits: Limits, rng: Random, stored: Stored) -> None:
        super().__init__(raft_id=raft_id, limits=limits, rng=rng, stored=stored)
        self._durable = HardState(term=self.term, vote=self.vote)
        self._early: list[Message] = []
        self._after: list[Message] = []
        self._reads: list[ReadState] = []
        self._notified: SoftState | None = None
        self._outstanding = False
        self._disk_wait_ticks = 0
        """For how long work has been waiting, without the end of a batch."""
        self.role: Follower | Campaign | Leadership = Follower(self, NOBODY)
        self.claims = RemovalClaims(self)
        self.former = FormerMembers(self)

    # For roles and shells

    @property
    def leader(self) -> int:
        """The known leader of this term, or NOBODY."""
        return self.role.leader

    @property
    def leading(self) -> Leadership | None:
        return self.role if isinstance(self.role, Leadership) else None

    # Inputs

    def tick(self) -> None:
        """A unit of time has passed."""
        if self.rolled_back:
            return
        if self._outstanding or self.has_ready():
            self._disk_wait_ticks += 1
        self.role.tick()
        self.former.tick()
        self.claims.tick()
        self.removed = self.removed or self.claims.is_removal_confirmed()

    def needs_ticks(self) -> bool:
        """False while further ticks would change nothing: this member leads alone, and waits for no write."""
        if self.leading is None or self.leading.has_timers():
            return True
        # The grace period of an evicted member is counted in ticks.
        return bool(self.membership.evicted or self._outstanding) or self.has_ready()

    def are_all_active(self) -> bool:
        """Whether the leader is known to hear every member."""
        if self.leading is not None:
            return self.leading.are_all_active()
        return isinstance(self.role, Follower) and self.role.are_all_active()

    def propose(self, data: bytes) -> Entry:
        """Append an entry of data. The entry counts once it comes out committed with the same term.

        Raises:
            NotLeader: this member does not lead.
            Unavailable: too many uncommitted bytes, or leadership is being transferred.
            InvalidArgument: larger than `proposal_bytes_max`.
        """
        return self._must_lead().propose(data)

    def propose_change(self, change: Change) -> Entry:
        """Append a membership change. Raises as `propose` and `membership.apply_change`."""
        return self._must_lead().propose_change(change)

    def read_index(self, context: int) -> None:
        """Ask for a read point. The response is a ReadState, or nothing at all (leader lost: ask again).

        Raises NotLeader without a known leader.
        """
        if self.leading is not None:
            self.leading.read_index(self.id, context)
        elif self.leader == NOBODY:
            raise NotLeader
        else:
            self.send(ReadIndex(to=self.leader, sender=self.id, term=self.term, context=context))

    def transfer(self, to: int | None) -> None:
        """Hand leadership to `to`, or to the furthest voter. Raises NotLeader, Unavailable, NotFound."""
        self._must_lead().transfer(to)

    def faster_voter(self) -> int:
        """A voter whose disk has kept up while this leader's has not, or NOBODY. Both are counted in ticks: a starved
        member skips ticks, so its own wait in seconds would make an equally slow disk look faster."""
        if self.leading is None or self._disk_wait_ticks < self.limits.slow_disk_ticks:
            return NOBODY
        return self.leading.prompt_voter()

    def connection_lost(self, peer: int) -> None:
        """The connection to `peer` broke. If the peer leads, its lease is over and the next pre-vote is near."""
        if isinstance(self.role, Follower):
            self.role.connection_lost(peer)

    def report_unreachable(self, peer: int) -> None:
        """Messages to `peer` were dropped."""
        if self.leading is not None:
            self.leading.report_unreachable(peer)

    def report_snapshot(self, peer: int, *, delivered: bool) -> None:
        """The transport is done with a snapshot."""
        if self.leading is not None:
            self.leading.report_snapshot(peer, delivered=delivered)

    def step(self, message: Message) -> None:
        """Take a message of another member."""
        if message.to != self.id or self.rolled_back or not self._from_own_group(message):
            return
        if message.term > self.term:
            if not self._follow_newer_term(message):
                return
        elif message.term < self.term:
            self._older_term(message)
            return
        if isinstance(message, PreVote | Vote):
            self._respond_to_vote(message)
        else:
            self.role.step(message)

    def _from_own_group(self, message: Message) -> bool:
        """Handle messages across a removal, in either direction. They never change the term or the log."""
        if isinstance(message, Removed):
            self.claims.add(message)
            self.removed = self.removed or self.claims.is_removal_confirmed()
            return False
        if message.sender in self.log.history.at(self.log.commit).removed:
            if isinstance(message, PreVote | Vote):
                self.former.handle_vote_request(message)
                return False
            if isinstance(message, Heartbeat):
                self.former.on_heartbeat(message)
            return (message.sender, message.term) == (self.leader, self.term)  # a leader that removed itself hands over
        if isinstance(message, PreVote):
            self.claims.withdraw(message.sender)
        return message.sender not in self.claims

    def _follow_newer_term(self, message: Message) -> bool:
        """Follow a higher term. False when the message is to be ignored."""
        if isinstance(message, PreVote | Vote):
            forced = isinstance(message, Vote) and message.transfer
            if not forced and self.role.hears_leader():
                return False  # thesis §4.2.3: a member with a live leader does not help to depose the leader
            if isinstance(message, PreVote):
                return True
        if isinstance(message, PreVoteReply) and message.granted:
            return True
        leads = isinstance(message, Append | Heartbeat | InstallSnapshot)
        self.become_follower(message.term, message.sender if leads else NOBODY)
        return True

    def _older_term(self, message: Message) -> None:
        """Answer a lagging member: a deposed leader steps down, a candidate learns the term. Other messages are
        stale."""
        if isinstance(message, Append | Heartbeat | InstallSnapshot):
            self.send(AppendReply(to=message.sender, sender=self.id, term=self.term, index=0, reject=True))
        elif isinstance(message, PreVote):
            self.send(PreVoteReply(to=message.sender, sender=self.id, term=self.term, granted=False))
        elif isinstance(message, Vote):
            self.send(VoteReply(to=message.sender, sender=self.id, term=self.term, granted=False))

    def _respond_to_vote(self, message: PreVote | Vote) -> None:
        """Thesis §3.4, §3.6.1, §9.6. Learners and strangers answer too: they may have missed their own promotion to
        voters."""
        new_enough = self.log.is_no_newer_than(message.last_index, message.last_term)
        if isinstance(message, PreVote):
            rivals = isinstance(self.role, Campaign) and self.role.goes_before(message)
            granted = new_enough and message.term > self.term and not rivals
            term = message.term if granted else self.term
            self.send(PreVoteReply(to=message.sender, sender=self.id, term=term, granted=granted))
            return
        free = self.vote == message.sender or (self.vote == NOBODY and self.leader == NOBODY)
        granted = new_enough and free
        if granted:
            self.vote = message.sender
            self.role.on_vote_granted()
        self.send(VoteReply(to=message.sender, sender=self.id, term=self.term, granted=granted))

    def _must_lead(self) -> Leadership:
        if self.leading is None:
            raise NotLeader(self.membership.addr(self.leader) or "")
        return self.leading

    # Changes of role

    def become_follower(self, term: int, leader: int) -> None:
        self._enter_term(term)
        self.role = Follower(self, leader)

    def campaign(self, *, pre: bool, transfer: bool = False) -> None:
        if not pre:
            self._enter_term(self.term + 1)
            self.vote = self.id
        self.role = Campaign(self, pre=pre)
        self.role.request_votes(transfer=transfer)

    def become_leader(self) -> None:
        self.leaderless_terms = 0
        self.role = Leadership(self)
        self.role.begin()

    def _enter_term(self, term: int) -> None:
        assert term >= self.term
        if term > self.term:
            self.term, self.vote = term, NOBODY
            self.leaderless_terms += 1

    # Outputs

    def send(self, message: Message) -> None:
        if message.to in self.claims and not isinstance(message, PreVote | Removed):
            return
        (self._after if self._waits_for_disk(message) else self._early).append(message)

    def _waits_for_disk(self, message: Message) -> bool:
        if self._durable.term != self.term:
            return True
        # It acknowledges no entry. Behind a slow write, it would make the leader give up a majority that works.
        if isinstance(message, HeartbeatReply):
            return self._disk_wait_ticks > self.limits.hung_disk_ticks
        return self.leading is None

    def is_vote_durable(self) -> bool:
        return (self.term, self.vote) == (self._durable.term, self._durable.vote)

    def read_ready(self, context: int, index: int) -> None:
        self._reads.append(ReadState(context=context, index=index))

    def take_early(self, *, gather: bool = False) -> list[Message]:
        """Messages that need not wait for the disk. To be called after every input.

        With `gather` new entries stay back, so more entries can go with them.
        """
        if self.leading is not None and not gather:
            self.leading.flush()
        messages, self._early = self._early, []
        return messages

    def has_ready(self) -> bool:
        """Whether there is work, and the work before is done."""
        return not self._outstanding and bool(
            self._after
            or self._reads
            or self.log.has_unstable()
            or self.log.handed_out < self.log.commit
            or self._state_to_save() is not None
            or self.soft_state() != self._notified
        )

    def _state_to_save(self) -> HardState | None:
        if self.is_vote_durable() and not self.log.has_unstable():
            return None
        return HardState(term=self.term, vote=self.vote, commit=self.log.commit)

    def soft_state(self) -> SoftState:
        """Role, leader and term as of now."""
        names = {Follower: Role.FOLLOWER, Leadership: Role.LEADER}
        if isinstance(self.role, Campaign):
            role = Role.PRE_CANDIDATE if self.role.pre else Role.CANDIDATE
        else:
            role = names[type(self.role)]
        return SoftState(role=role, leader=self.leader, term=self.term, removed=self.removed)

    def ready(self) -> Ready:
        """The next batch. Nothing else comes out before `advance`; inputs may go on meanwhile."""
        assert not self._outstanding
        self._outstanding = True
        hard_state = self._state_to_save()
        snapshot, entries = self.log.take_unstable()
        soft, reported = self.soft_state(), self._notified
        self._notified = soft
        messages, self._after = tuple(self._after), []
        reads, self._reads = tuple(self._reads), []
        return Ready(
            hard_state=hard_state,
            snapshot=snapshot,
            entries=entries,
            messages=messages,
            committed=self.log.take_committed(self.limits.apply_entries_max),
            reads=reads,
            soft_state=soft if soft != reported else None,
        )

    def advance(self) -> None:
        """The work of the last `ready` is done: persisted, sent, applied."""
        assert self._outstanding
        self._outstanding = False
        self._disk_wait_ticks = 0

    def on_persisted(self, ready: Ready) -> None:
        """The state of `ready` is on disk (called once, before its messages are sent)."""
        if ready.hard_state is not None:
            self._durable = ready.hard_state
            self.log.on_persisted(ready.snapshot)
            if self.leading is not None:
                self.leading.on_persisted()

    def compact(self, snapshot: Snapshot, keep: int) -> None:
        """A snapshot of the applied state is on disk; `keep` entries before it stay for slow followers."""
        self.log.compact(snapshot, keep)
