"""The members of the group: voters, learners, and ids gone for good.

Invariant: two consecutive memberships of a log differ in at most a single voter, so any two of their majorities meet
(thesis §4.1). A membership counts from the moment its entry is appended, committed or not; after a cut of the entry,
the membership before counts again. A change entry holds the whole resulting membership.
"""

import msgspec

from api.errors import Conflict, InvalidArgument, NotFound
from base import decoding


class Membership(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Addresses by raft id."""

    voters: dict[int, str] = {}
    learners: dict[int, str] = {}
    """Learners get the log and have no vote."""
    removed: tuple[int, ...] = ()
    """Ids of former members; never used again."""
    evicted: dict[int, tuple[int, int]] = {}
    """Former members that no quorum removed (raft/recovery.py), each with the term and index of the last entry before
    the forced change."""

    def addr(self, raft_id: int) -> str | None:
        """A member's address; None for other ids."""
        return self.voters.get(raft_id, self.learners.get(raft_id))

    def all(self) -> dict[int, str]:
        """Voters and learners."""
        return self.voters | self.learners


class AddLearner(msgspec.Struct, frozen=True, kw_only=True):
    raft_id: int
    addr: str


class Promote(msgspec.Struct, frozen=True, kw_only=True):
    """Make a learner a voter."""

    raft_id: int


class Remove(msgspec.Struct, frozen=True, kw_only=True):
    raft_id: int


class UpdateAddr(msgspec.Struct, frozen=True, kw_only=True):
    raft_id: int
    addr: str


Change = AddLearner | Promote | Remove | UpdateAddr


def apply_change(now: Membership, change: Change) -> Membership:
    """The membership after a change.

    Raises:
        Conflict: the member exists already, its id was used before, or it is the last voter.
        NotFound: no such member.
        InvalidArgument: an id below 1.
    """
    raft_id = change.raft_id
    if raft_id <= 0:
        raise InvalidArgument(f"raft id {raft_id} is not positive")
    if isinstance(change, AddLearner):
        if now.addr(raft_id) is not None:
            raise Conflict(f"raft member {raft_id:x} is in the group already")
        if raft_id in now.removed:
            raise Conflict(f"raft member {raft_id:x} was removed; its id can't be used again")
        return msgspec.structs.replace(now, learners=now.learners | {raft_id: change.addr})
    if now.addr(raft_id) is None:
        raise NotFound(f"raft member {raft_id:x} is not in the group")
    voters, learners = dict(now.voters), dict(now.learners)
    if isinstance(change, Promote):
        if raft_id in voters:
            raise Conflict(f"raft member {raft_id:x} is a voter already")
        voters[raft_id] = learners.pop(raft_id)
        return msgspec.structs.replace(now, voters=voters, learners=learners)
    if isinstance(change, UpdateAddr):
        (voters if raft_id in voters else learners)[raft_id] = change.addr
        return msgspec.structs.replace(now, voters=voters, learners=learners)
    voters.pop(raft_id, None)
    learners.pop(raft_id, None)
    if not voters:
        raise Conflict("the last voter of the raft group can't be removed")
    return msgspec.structs.replace(now, voters=voters, learners=learners, removed=(*now.removed, raft_id))


_encoder = msgspec.msgpack.Encoder()
_decoder = decoding.msgpack_decoder(Membership)


def encode(membership: Membership) -> bytes:
    """The data of a change entry."""
    return _encoder.encode(membership)


def decode(data: bytes) -> Membership:
    """The membership in a change entry's data."""
    return _decoder.decode(data)


class History:
    """The memberships of a log, by the index of their entries; the first is the snapshot's."""

    def __init__(self, index: int, membership: Membership) -> None:
        self._steps: list[tuple[int, Membership]] = [(index, membership)]

    @property
    def latest(self) -> Membership:
        return self._steps[-1][1]

    @property
    def latest_index(self) -> int:
        return self._steps[-1][0]

    def at(self, index: int) -> Membership:
        """The membership as of `index` (which is not before the snapshot)."""
        return next(membership for since, membership in reversed(self._steps) if since <= index)

    def append(self, index: int, membership: Membership) -> None:
        assert index > self.latest_index
        self._steps.append((index, membership))

    def truncate(self, index: int) -> None:
        """Forget memberships from `index` on."""
        assert index > self._steps[0][0]
        while self.latest_index >= index:
            self._steps.pop()

    def compact(self, index: int) -> None:
        """`index` is the snapshot's now."""
        self._steps = [(index, self.at(index))] + [step for step in self._steps if step[0] > index]
