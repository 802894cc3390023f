"""A group whose disks all need two to three seconds for each write keeps its leader, and can elect another."""

import pytest

from tests.simulation.scenario import Scenario

SEEDS = range(20)


def group(seed, size, *, slow):
    scenario = Scenario(seed)
    scenario._grow(size)
    scenario.world.run_until(scenario.world.now + 1000)
    if slow:
        scenario.world.disk_delay = lambda: scenario.rng.uniform(2000, 3000)
    return scenario


def failover_ms(scenario):
    """From the leader's loss of power until its successor has committed an entry."""
    world = scenario.world
    scenario.leader().propose(b"last words")
    world.run_until(world.now + 50)
    scenario.leader().crash()
    began = world.now

    def has_committed():
        leader = scenario.leader()
        return leader is not None and leader.core.log.commit >= leader.core.leading.start

    assert world.run_until(began + 120_000, done=has_committed)
    return world.now - began


@pytest.mark.parametrize("size", [3, 5])
def test_the_leader_stays_and_commits_every_change(size):
    for seed in SEEDS[:4]:
        scenario = group(seed, size, slow=True)
        leader, term = scenario.leader(), scenario.leader().core.term
        for number in range(6):
            leader.propose(b"%d" % number)
            scenario.world.run_until(scenario.world.now + 10_000)
            assert (leader.core.term, leader.core.log.commit) == (term, leader.core.log.last)
            assert leader.core.leading is not None


@pytest.mark.parametrize("size", [3, 5])
def test_a_lost_leader_is_replaced(size):
    times = sorted(failover_ms(group(seed, size, slow=True)) for seed in SEEDS)
    assert times[len(times) // 2] < 25_000
    assert times[-1] < 60_000


@pytest.mark.parametrize("size", [3, 5])
def test_healthy_disks_keep_a_failover_short(size):
    times = sorted(failover_ms(group(seed, size, slow=False)) for seed in SEEDS)
    assert times[len(times) // 2] < 1600


def test_a_member_whose_disk_hangs_is_not_active_for_ever():
    scenario = group(1, 3, slow=False)
    leader = scenario.leader()
    follower = next(member for member in scenario.members.values() if member is not leader)
    follower.busy = True  # it takes no further batch
    leader.propose(b"never written")
    scenario.world.run_until(scenario.world.now + 5000)
    assert follower.id in leader.core.leading.active()
    scenario.world.run_until(scenario.world.now + 20_000)
    assert follower.id not in leader.core.leading.active()
