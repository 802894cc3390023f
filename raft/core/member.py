"""A role's view of its member: facts and requests."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Protocol

from raft.core.limits import Limits
from raft.core.log import RaftLog
from raft.core.membership import Membership
from raft.core.messages import Message, Stored

if TYPE_CHECKING:
    from random import Random


class Role(Protocol):
    """A role."""

    leader: int

    def tick(self) -> None: ...

    def step(self, message: Message) -> None: ...

    def hears_leader(self) -> bool: ...

    def voted(self) -> None: ...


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

    @abstractmethod
    def send(self, message: Message) -> None:
        """Queue a message: a leader's at once, if its term is on disk; otherwise after the next persisted batch."""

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
