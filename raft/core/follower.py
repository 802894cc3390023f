"""A follower: takes the leader's entries, and asks for pre-votes when the leader is silent (thesis §3.4, §3.5)."""

from raft.core.member import Member
from raft.core.messages import (
    NOBODY,
    Append,
    AppendReply,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    PreVote,
    ReadIndexReply,
    TimeoutNow,
)


class Follower:
    def __init__(self, raft: Member, leader: int) -> None:
        self._raft = raft
        self.leader = leader
        self._lease = leader != NOBODY
        """False without a leader, and after its connection broke: then nobody waits for the election timeout before a
        campaign."""
        self._silent = 0
        self._timeout = raft.draw_election_timeout()
        self._all_active = False

    def hears_leader(self) -> bool:
        """Was the leader heard within the shortest election timeout?"""
        return self._lease and self._silent < self._raft.limits.election_tick

    def are_all_active(self) -> bool:
        return self._all_active and self.hears_leader()

    def on_vote_granted(self) -> None:
        """Having voted, give the candidate time."""
        self._silent = 0

    def tick(self) -> None:
        if self.leader == NOBODY and not self._raft.is_vote_durable():
            return  # the candidate cannot have this member's vote yet
        self._silent += 1
        alone = set(self._raft.membership.voters) == {self._raft.id}
        if (self._silent >= self._timeout or alone) and self._raft.may_campaign():
            self._raft.campaign(pre=not alone)
        elif self._silent and self._silent % self._timeout == 0:
            self._ask_whether_removed()

    def _ask_whether_removed(self) -> None:
        """A member without a vote does not campaign. But the member may have missed its own removal, and a former
        member that asks for votes is notified of the removal."""
        raft = self._raft
        ends = {"last_index": raft.log.last, "last_term": raft.log.last_term}
        for peer in raft.membership.voters:
            raft.send(PreVote(to=peer, sender=raft.id, term=raft.term + 1, **ends))

    def connection_lost(self, peer: int) -> None:
        if peer == self.leader and self._lease:
            self._lease = False
            self._silent = max(self._silent, self._timeout - self._raft.rng.randint(1, 3))

    def step(self, message: Message) -> None:
        if isinstance(message, Append | Heartbeat | InstallSnapshot):
            self.leader, self._lease, self._silent = message.sender, True, 0
            self._end_backoff()
        if isinstance(message, Append):
            self._handle_append(message)
        elif isinstance(message, Heartbeat):
            self._on_heartbeat(message)
        elif isinstance(message, InstallSnapshot):
            self._install_snapshot(message)
        elif isinstance(message, TimeoutNow):
            if self._raft.may_campaign():
                self._raft.campaign(pre=False, transfer=True)
        elif isinstance(message, ReadIndexReply):
            self._raft.read_ready(message.context, message.index)

    def _end_backoff(self) -> None:
        """The next failover must not be slow because the last election was."""
        stretched = self._raft.leaderless_terms > 1
        self._raft.leaderless_terms = 0
        if stretched:
            self._timeout = self._raft.draw_election_timeout()

    def _on_heartbeat(self, message: Heartbeat) -> None:
        """The leader sends min(match, commit): this member has acknowledged that entry in this term."""
        raft = self._raft
        differs = message.commit_term and raft.log.term_at(message.commit) not in (None, message.commit_term)
        if message.commit > raft.log.last or differs:
            raft.rolled_back = True
            return
        self._all_active = message.all_active
        raft.log.commit_to(message.commit)
        raft.send(HeartbeatReply(to=message.sender, sender=raft.id, term=raft.term, read=message.read))

    def _handle_append(self, message: Append) -> None:
        log = self._raft.log
        if message.prev_index < log.commit:
            self._acknowledge_index(message.sender, log.commit)
            return
        matched = log.accept(message.prev_index, message.prev_term, message.entries)
        if matched is not None:
            log.commit_to(min(message.commit, matched))
            self._acknowledge_index(message.sender, matched)
            return
        hint_index, hint_term = log.last_possible_match(message.prev_index, message.prev_term)
        self._raft.send(
            AppendReply(
                to=message.sender,
                sender=self._raft.id,
                term=self._raft.term,
                index=message.prev_index,
                reject=True,
                hint_index=hint_index,
                hint_term=hint_term,
            )
        )

    def _install_snapshot(self, message: InstallSnapshot) -> None:
        log, snapshot = self._raft.log, message.snapshot
        if snapshot.index > log.commit:
            if log.term_at(snapshot.index) == snapshot.term:
                # the log holds the whole snapshot: keep the entries after it (thesis §5.1)
                log.commit_to(snapshot.index)
            else:
                log.restore(snapshot)
        self._acknowledge_index(message.sender, log.commit)

    def _acknowledge_index(self, leader: int, index: int) -> None:
        self._raft.send(AppendReply(to=leader, sender=self._raft.id, term=self._raft.term, index=index))
