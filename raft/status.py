"""A member's knowledge of itself and of others."""

import msgspec

from raft.core.messages import Role
from raft.core.raft import Raft


class Member(msgspec.Struct, frozen=True, kw_only=True):
    addr: str
    learner: bool
    match: int
    """The last index known to equal the leader's log (0 on members that don't lead)."""
    recent_active: bool
    """Heard within an election timeout (as the leader knows; other members know this only of the leader and
    themselves)."""
    is_leader: bool


class LeadershipChange(msgspec.Struct, frozen=True, kw_only=True):
    """A new `term` with the same leader is a change too: work for the old term must end."""

    term: int
    leader_id: int
    leader_addr: str
    is_leader: bool
    """This member leads and has applied everything committed before its term."""


class Status(msgspec.Struct, frozen=True, kw_only=True):
    raft_id: int
    role: Role
    term: int
    leader_id: int
    leader_addr: str
    is_leader: bool
    commit: int
    applied: int
    removed: bool
    """This member has learned of its removal from the group."""
    members: dict[int, Member]
    former: frozenset[int]
    """Ids of former members, never to be used again."""
    expects_quorum: bool = True
    """False after a long time without a leader (raft/core/removal.py)."""
    forced: bool = False
    """This group began with a forced removal of other members."""
    rival: int = 0
    """One of those members, if it was seen to lead the old group since."""
    seceded: frozenset[int] = frozenset()
    """Members that have forced a group of their own, as far as they have said so."""


def leadership_of(core: Raft, applied: int) -> LeadershipChange:
    """The leader, as known to this member; itself only once it has applied its term's no-op."""
    return LeadershipChange(
        term=core.term,
        leader_id=core.leader,
        leader_addr=core.membership.addr(core.leader) or "",
        is_leader=core.leading is not None and applied >= core.leading.start,
    )


def status_of(core: Raft, applied: int, is_leader: bool) -> Status:
    """A snapshot of this moment."""
    leading = core.leading
    active = leading.active() if leading is not None else {core.leader, core.id}
    matches = {peer: progress.match for peer, progress in leading.progress.items()} if leading else {}
    if leading is not None:
        matches[core.id] = core.log.last
    members = {
        raft_id: Member(
            addr=addr,
            learner=raft_id in core.membership.learners,
            match=matches.get(raft_id, 0),
            recent_active=raft_id in active,
            is_leader=raft_id == core.leader,
        )
        for raft_id, addr in core.membership.all().items()
    }
    return Status(
        raft_id=core.id,
        role=core.soft_state().role,
        term=core.term,
        leader_id=core.leader,
        leader_addr=core.membership.addr(core.leader) or "",
        is_leader=is_leader,
        commit=core.log.commit,
        applied=applied,
        removed=core.removed,
        members=members,
        former=frozenset(core.membership.removed),
        expects_quorum=core.claims.expects_quorum,
        forced=bool(core.membership.evicted),
        rival=core.former.rival,
        seceded=frozenset(core.claims.refuted & members.keys()),
    )
