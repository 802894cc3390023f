"""A standby copy leaves a node that would refuse the failover, but stays fresh if no other node can take it."""

from __future__ import annotations

import pytest

from base.clock import NS
from manager.volumes.standby import PATIENCE_NS
from tests.simulation.services import test_volume_identity
from tests.simulation.services.scenarios import spec_of
from tests.simulation.services.test_locations import DIRECTORY, scale_onto_the_standby_node, with_constraint
from tests.simulation.services.test_second_writers import EXCLUSIVE, OWN_VOLUME, with_mounts
from tests.simulation.services.test_volumes import STANDBY

swarm = test_volume_identity.swarm
PATIENCE_S = PATIENCE_NS // NS


def beside_an_exclusive_replica(swarm):
    swarm.drain("n3")
    swarm.create(with_mounts(spec_of(EXCLUSIVE | STANDBY, replicas=2), DIRECTORY, OWN_VOLUME), wait_s=40)
    swarm.disks["n3"].full = True
    swarm.update_node("n3", availability="active")


def beside_a_volume_of_the_same_name(swarm):
    scale_onto_the_standby_node(swarm)
    swarm.disks["n3"].full = True
    swarm.update(with_constraint, "")


def standby_of_n1(swarm):
    (volume_set,) = [volume_set for volume_set in swarm.sets() if volume_set.node_id == "n1"]
    return volume_set.standby


@pytest.mark.parametrize("place_copy", [beside_an_exclusive_replica, beside_a_volume_of_the_same_name])
def test_the_old_copy_is_refreshed_while_the_better_node_fails(swarm, place_copy):
    place_copy(swarm)
    for _ in range(3):
        swarm.wait(PATIENCE_S)
        standby = standby_of_n1(swarm)
        assert standby.node_id == "n2"
        assert (swarm.clock.now_ns() - standby.taken_at) / NS < PATIENCE_S + 60

    swarm.disks["n3"].full = False
    swarm.wait(60)
    assert standby_of_n1(swarm).node_id == "n3"
