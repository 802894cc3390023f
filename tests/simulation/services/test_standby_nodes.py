"""A standby copy leaves a node that would refuse the failover, but stays fresh if no other node can take it."""

import pytest
from msgspec.structs import replace

from base.clock import NS
from manager.volumes.standby import PATIENCE_NS, RETRY_NS
from tests.simulation.services.scenarios import spec_of
from tests.simulation.services.specs import LOCAL, with_replicas
from tests.simulation.services.test_locations import DIRECTORY
from tests.simulation.services.test_second_writers import EXCLUSIVE, OWN_VOLUME, with_mounts
from tests.simulation.services.test_volumes import STANDBY
from tests.simulation.services.volumeworld import VolumeWorld

PATIENCE_S = PATIENCE_NS // NS


@pytest.fixture
def swarm():
    """Of four nodes. n3 and n4 are drained, and the disk of n3 is full."""
    world = VolumeWorld(4)
    world.drain("n3", "n4")
    world.disks["n3"].full = True
    yield world
    world.close()


def beside_an_exclusive_replica(swarm):
    swarm.create(with_mounts(spec_of(EXCLUSIVE | STANDBY, replicas=2), DIRECTORY, OWN_VOLUME), wait_s=40)


def beside_a_volume_of_the_same_name(swarm):
    swarm.create(spec_of(STANDBY, mount=LOCAL), wait_s=40)
    swarm.update(with_replicas, 2, wait_s=30)
    swarm.update(with_replicas, 1, wait_s=30)


def on_a_paused_node(swarm):
    beside_an_exclusive_replica(swarm)
    swarm.update_node("n2", availability="pause")


def standby_of_n1(swarm):
    (volume_set,) = [volume_set for volume_set in swarm.sets() if volume_set.node_id == "n1"]
    return volume_set.standby


def assert_is_fresh_on(swarm, node_id):
    standby = standby_of_n1(swarm)
    assert standby.node_id == node_id
    assert swarm.clock.now_ns() - standby.taken_at < 60 * NS


def try_the_full_node(swarm):
    swarm.update_node("n3", availability="active")
    swarm.wait(10)
    assert standby_of_n1(swarm).target == "n3"


places = pytest.mark.parametrize(
    "place_copy", [beside_an_exclusive_replica, beside_a_volume_of_the_same_name, on_a_paused_node]
)


@places
def test_the_old_copy_is_refreshed_until_the_better_node_is_tried_again(swarm, place_copy):
    place_copy(swarm)
    try_the_full_node(swarm)
    for _ in range(2):
        swarm.wait(PATIENCE_S + 30)
        assert_is_fresh_on(swarm, "n2")

    swarm.disks["n3"].full = False
    swarm.wait(RETRY_NS // NS)
    assert_is_fresh_on(swarm, "n3")


@places
def test_a_node_that_works_takes_over_from_one_that_fails(swarm, place_copy):
    place_copy(swarm)
    try_the_full_node(swarm)
    swarm.update_node("n4", availability="active")
    swarm.wait(PATIENCE_S + 30)
    assert_is_fresh_on(swarm, "n4")


@places
def test_the_old_copy_is_refreshed_if_all_better_nodes_fail(swarm, place_copy):
    place_copy(swarm)
    try_the_full_node(swarm)
    swarm.disks["n4"].full = True
    swarm.update_node("n4", availability="active")
    swarm.wait(2 * PATIENCE_S + 30)
    assert_is_fresh_on(swarm, "n2")


def test_a_copy_passes_two_nodes_that_fail(swarm):
    swarm.create(spec_of(STANDBY, mount=LOCAL), wait_s=40)
    swarm.update_node("n3", availability="active")
    swarm.update_node("n4", availability="active")
    swarm.disks["n2"].full = True
    swarm.wait(PATIENCE_S + 30)
    assert standby_of_n1(swarm).target == "n3"
    swarm.wait(PATIENCE_S + 30)
    assert_is_fresh_on(swarm, "n4")


def test_a_failure_that_a_wrong_clock_has_recorded_does_not_count(swarm):
    beside_an_exclusive_replica(swarm)
    tomorrow = swarm.clock.now_ns() + 24 * 3600 * NS
    for volume_set in swarm.sets():
        changed = replace(volume_set, standby=replace(volume_set.standby, failed_at={"n4": tomorrow}))
        swarm.write(lambda batch, changed=changed: batch.put(changed))
    swarm.update_node("n4", availability="active")
    swarm.wait(30)
    assert_is_fresh_on(swarm, "n4")


@places
def test_the_old_copy_is_refreshed_if_the_better_nodes_take_hours_to_fail(swarm, place_copy):
    place_copy(swarm)
    try_the_full_node(swarm)
    swarm.disks["n4"].full = True
    swarm.update_node("n4", availability="active")
    for target in ("n3", "n4"):
        assert standby_of_n1(swarm).target == target
        swarm.clock.offset_s += RETRY_NS // NS + 60
        swarm.wait(30)
    assert_is_fresh_on(swarm, "n2")
    assert standby_of_n1(swarm).target == "n3", "after the refresh, a better node is tried again"
