"""A role's view of its member: facts and requests."""

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Final, Protocol

from raft.core.limits import Limits
from raft.core.log import RaftLog
from raft.core.membership import Membership
from raft.core.messages import Message, Stored

if TYPE_CHECKING:
    from random import Random

BACKOFF_MAX: Final = 8
"""The factor by which failed elections can stretch the election timeout."""


class Role(Protocol):
    """A role."""

    leader: int

    def tick(self) -> None: ...

    def step(self, message: Message) -> None: ...

    def hears_leader(self) -> bool: ...

    def on_vote_granted(self) -> None: ...


class Member(ABC):
    """Its identity, term, vote and log (`raft.py` has the rest)."""

    role: Role

    def __init__(self, *, raft_id: int, limits: Limits, rng: Random, stored: Stored) -> None:
        self.id = raft_id
        self.limits = limits.validate()
        self.rng = rng
        self.term = stored.hard_state.term
        self.vote = stored.hard_state.vote
        self.log = RaftLog(stored)
        self.removed = False
        self.rolled_back = False
        """The log lacks an entry that this member has acknowledged. It may have forgotten a vote too, so it takes no
        further part under this id."""
        self.leaderless_terms = 0
        """Terms that this member has entered since it last knew a leader."""

    @property
    def membership(self) -> Membership:
        """The present membership: the latest in the log."""
        return self.log.history.latest

    def may_campaign(self) -> bool:
        """True for a voter, and for a member whose removal is not committed yet: this member may hold the only log that
        can win (thesis §4.2.2)."""
        if self.removed:
            return False
        return self.id in self.membership.voters or self.id in self.log.history.at(self.log.commit).voters

    def draw_election_timeout(self) -> int:
        """In ticks. It doubles with each election that has failed: a vote needs two writes in a row, and on slow disks
        a fixed timeout would end every election before its votes arrive."""
        failed = max(self.leaderless_terms - 1, 0)
        shortest = self.limits.election_tick * min(1 << failed, BACKOFF_MAX)
        return self.rng.randrange(shortest, 2 * shortest)

    @abstractmethod
    def is_vote_durable(self) -> bool:
        """Whether the present term and vote are on disk."""

    @abstractmethod
    def send(self, message: Message) -> None:
        """Queue a message: at once if it promises nothing that is not on disk, otherwise after the next persisted
        batch."""

    @abstractmethod
    def read_ready(self, context: int, index: int) -> None:
        """A requested read has its point."""

    @abstractmethod
    def become_follower(self, term: int, leader: int) -> None: ...

    @abstractmethod
    def campaign(self, *, pre: bool, transfer: bool = False) -> None:
        """Ask for pre-votes in the next term, or enter it and ask for votes."""

    @abstractmethod
    def become_leader(self) -> None: ...
