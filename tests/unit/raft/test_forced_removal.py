"""A member forces a new group. The old group goes on if it has a quorum; its members give way if it has none."""

import pytest
from msgspec.structs import replace

from raft.core.limits import Limits
from raft.core.membership import Remove
from raft.core.messages import AppendReply, Heartbeat, PreVote, Removed
from raft.recovery import forced_change
from tests.transcripts.net import Net

GRACE = Limits().removal_grace_ticks


def run(net: Net, ticks: int) -> None:
    for _ in range(ticks):
        for raft_id in net.cores:
            if net.cores[raft_id].up:
                net.tick(raft_id)
        net.settle()


def force(net: Net, raft_id: int) -> None:
    stored = net.cores[raft_id].stored
    hard_state, entry = forced_change(stored, raft_id, f"m{raft_id}")
    net.add(raft_id, replace(stored, hard_state=hard_state, entries=(*stored.entries, entry)))


def group() -> Net:
    net = Net(1, 2, 3)
    net.elect(1)
    run(net, 2)
    return net


def split() -> Net:
    """3 was forced during a partition in which the others committed an entry. The partition has not healed yet."""
    net = group()
    net.isolate(3)
    net.propose(1, "during")
    force(net, 3)
    run(net, 5)
    return net


def run_beside_unchecked_member(net: Net, ticks: int) -> None:
    """3 answers as a forced member of an older release does: with `Removed`, and with its higher term."""
    net.cores[3].up = False
    for _ in range(ticks):
        for raft_id in (1, 2):
            if net.cores[raft_id].up:
                net.tick(raft_id)
        for message in [message for message in net.pending if message.to == 3]:
            if isinstance(message, PreVote):
                net.pending.append(Removed(to=message.sender, sender=3, term=9))
            elif isinstance(message, Heartbeat):
                net.pending.append(
                    AppendReply(to=message.sender, sender=3, term=message.term + 1, index=0, reject=True)
                )
        net.settle()


def test_the_majority_keeps_its_leader_and_term() -> None:
    net = split()
    net.heal()
    run(net, 2 * GRACE)
    net.propose(1, "after")
    run(net, 2)
    assert net.raft(1).term == 2
    assert net.data(2) == ["during", "after"]
    assert net.data(3) == []
    assert net.raft(3).former.rival == 1


def test_a_majority_that_was_seen_is_not_told_to_give_way_in_a_later_outage() -> None:
    """Members of an older release would believe it."""
    net = split()
    net.heal()
    run(net, 50)
    net.cores[1].up = False
    run(net, 3 * GRACE)
    assert 3 not in net.raft(2).claims


def test_a_majority_that_restarts_beside_the_forced_member_elects_a_leader() -> None:
    net = split()
    net.heal()
    net.cores[1].up = False
    net.cores[2].start()
    run(net, GRACE // 2)
    net.cores[1].start()
    run(net, 2 * GRACE)
    assert (net.raft(1).removed, net.raft(2).removed) == (False, False)
    assert net.data(1) == net.data(2) == ["during"]


def test_a_higher_term_of_the_old_group_does_not_change_the_forced_member() -> None:
    net = split()
    for leader in (2, 1, 2, 1):
        net.raft(3 - leader).transfer(leader)
        run(net, 3)
    term, last = net.raft(3).term, net.raft(3).log.last
    assert net.raft(1).term > term
    net.heal()
    run(net, 30)
    assert (net.raft(3).term, net.raft(3).log.last, net.raft(3).leader) == (term, last, 3)


def test_the_majority_outlives_a_forced_member_of_an_older_release() -> None:
    net = split()
    net.heal()
    run_beside_unchecked_member(net, 100)
    term, leader = net.raft(1).term, net.raft(1).leader
    net.propose(leader, "after")
    run_beside_unchecked_member(net, GRACE)
    assert (net.raft(1).term, net.data(3 - leader)) == (term, ["during", "after"])
    net.cores[3 - leader].up = False
    run_beside_unchecked_member(net, 2 * GRACE)
    assert (net.raft(1).removed, net.raft(2).removed) == (False, False)


def test_a_lone_member_gives_way_to_a_forced_member_of_an_older_release() -> None:
    net = split()
    net.cores[1].up = False
    net.heal()
    run_beside_unchecked_member(net, GRACE + 40)
    assert net.raft(2).removed


def test_a_returning_member_without_newer_entries_gives_way_at_once() -> None:
    net = group()
    force(net, 3)
    net.cores[1].up = False
    net.cores[2].start()
    run(net, 20)
    assert net.raft(2).removed


def test_a_returning_member_with_newer_entries_gives_way_after_the_grace_period() -> None:
    net = split()
    net.cores[1].up = False
    net.cores[2].start()
    net.heal()
    run(net, GRACE)
    assert not net.raft(2).removed
    run(net, 60)
    assert net.raft(2).removed


@pytest.mark.parametrize(("down", "ticks"), [((), 20), ((2,), GRACE + 20)])
def test_a_member_that_was_removed_while_offline_learns_it(down: tuple[int, ...], ticks: int) -> None:
    net = group()
    net.cores[3].up = False
    net.raft(1).propose_change(Remove(raft_id=3))
    run(net, 3)
    for raft_id in down:
        net.cores[raft_id].up = False
    net.cores[3].start()
    run(net, ticks)
    assert net.raft(3).removed
