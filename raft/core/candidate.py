"""A candidate, first for pre-votes, which change nothing, then for real votes (thesis §3.4, §9.6)."""

from raft.core import quorum
from raft.core.member import Member
from raft.core.messages import (
    NOBODY,
    Append,
    Heartbeat,
    InstallSnapshot,
    Message,
    PreVote,
    PreVoteReply,
    Vote,
    VoteReply,
)


class Campaign:
    leader = NOBODY

    def __init__(self, raft: Member, *, pre: bool) -> None:
        self._raft = raft
        self.pre = pre
        self._votes = {raft.id}
        self._refused: set[int] = set()
        self._age = 0
        self._timeout = raft.draw_election_timeout()

    def request_votes(self, *, transfer: bool) -> None:
        """Ask every other voter. Our own vote counts only if we are a voter."""
        raft = self._raft
        for peer in raft.membership.voters:
            if peer == raft.id:
                continue
            ends = {"last_index": raft.log.last, "last_term": raft.log.last_term}
            if self.pre:
                raft.send(PreVote(to=peer, sender=raft.id, term=raft.term + 1, **ends))
            else:
                raft.send(Vote(to=peer, sender=raft.id, term=raft.term, transfer=transfer, **ends))
        self._count_votes()

    def goes_before(self, rival: PreVote) -> bool:
        """Whether to refuse a rival's pre-vote. Two members asking at the same time would grant each other the pre-vote
        and then split the votes, as usual on slow links. So for a while the member with the longer log, or else the
        higher id, refuses. Only for a while, because perhaps only the rival reaches a majority."""
        raft = self._raft
        if not self.pre or self._age > raft.limits.election_tick // 2:
            return False
        return (raft.log.last_term, raft.log.last, raft.id) > (rival.last_term, rival.last_index, rival.sender)

    def hears_leader(self) -> bool:
        return False

    def on_vote_granted(self) -> None:
        """A pre-candidate gave its vote to a rival: let the rival try."""
        self._raft.become_follower(self._raft.term, NOBODY)

    def tick(self) -> None:
        if not self._raft.is_vote_durable():
            return  # the requests for votes have not left yet
        self._age += 1
        if self._age >= self._timeout:
            if self._raft.may_campaign():
                self._raft.campaign(pre=True)
            else:
                self._raft.become_follower(self._raft.term, NOBODY)

    def step(self, message: Message) -> None:
        raft = self._raft
        if isinstance(message, PreVoteReply) and self.pre:
            self._on_response(message.sender, message.granted and message.term == raft.term + 1)
        elif isinstance(message, VoteReply) and not self.pre:
            self._on_response(message.sender, message.granted)
        elif isinstance(message, Append | Heartbeat | InstallSnapshot):
            raft.become_follower(raft.term, message.sender)
            raft.role.step(message)

    def _on_response(self, voter: int, granted: bool) -> None:
        (self._votes if granted else self._refused).add(voter)
        self._count_votes()

    def _count_votes(self) -> None:
        raft = self._raft
        voters = raft.membership.voters
        if quorum.has_majority(voters, self._votes):
            if self.pre:
                raft.campaign(pre=False)
            else:
                raft.become_leader()
        elif quorum.has_majority(voters, self._refused):
            raft.become_follower(raft.term, NOBODY)
