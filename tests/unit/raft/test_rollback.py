"""A member whose disk was put back to an earlier state, together with everything that could reveal that locally."""

from msgspec.structs import replace

from raft.core.messages import AppendReply, Entry, EntryKind, Heartbeat, Vote
from raft.status import status_of
from tests.transcripts.net import Net


def rolled_back(*stale: Entry) -> Net:
    """3 has forgotten two entries that it acknowledged to the leader, 1."""
    net = Net(1, 2, 3)
    old = net.cores[3].stored
    net.elect(1)
    net.propose(1, "acknowledged")
    net.settle()
    net.add(3, replace(old, entries=(*old.entries, *stale)))
    return net


def beat(net: Net, ticks: int) -> None:
    for _ in range(ticks):
        net.tick(1)
        net.settle()


def reachable(net: Net, raft_id: int) -> bool:
    return status_of(net.raft(1), 0, True).members[raft_id].recent_active


def test_a_member_detects_its_rolled_back_disk_and_stops_voting_and_answering() -> None:
    net = rolled_back()
    beat(net, 12)
    assert net.raft(3).rolled_back
    assert not reachable(net, 3)
    net.step(Vote(to=3, sender=2, term=9, last_index=9, last_term=9, transfer=True))
    net.tick(3, 50)
    assert net.pending == []


def test_old_uncommitted_entries_are_not_taken_for_the_acknowledged_ones() -> None:
    net = rolled_back(*(Entry(index, 1, EntryKind.DATA, b"never committed") for index in (2, 3, 4)))
    beat(net, 1)
    assert (net.raft(3).rolled_back, net.data(3)) == (True, [])


def test_a_member_of_an_older_release_that_cannot_follow_is_not_reachable() -> None:
    """Such a member does not check heartbeats."""
    net = rolled_back()
    net.raft(1).report_unreachable(3)
    for _ in range(25):
        net.tick(1)
        net.pending = [replace(m, commit=0, commit_term=0) if isinstance(m, Heartbeat) else m for m in net.pending]
        net.settle()
    assert (reachable(net, 2), reachable(net, 3)) == (True, False)


def test_a_delayed_rejection_does_not_count_against_a_healthy_member() -> None:
    net = rolled_back()
    net.step(AppendReply(to=1, sender=2, term=2, index=2, reject=True))
    beat(net, 25)
    assert reachable(net, 2)
