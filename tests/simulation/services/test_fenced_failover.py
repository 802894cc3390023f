"""A failover of an exclusive service waits for the lease of the lost node."""

from contextlib import closing

from tests.simulation.services.scenarios import spec_of
from tests.simulation.services.specs import LOCAL
from tests.simulation.services.volumeworld import HEARTBEAT_S, VolumeWorld

LABELS = {"shoal.volumes": "move", "shoal.volumes.standby": "10s", "shoal.exclusive": "true"}


def test_the_standby_copy_becomes_current_only_after_the_old_task_has_stopped():
    with closing(VolumeWorld()) as swarm:
        swarm.create(spec_of(LABELS, mount=LOCAL), wait_s=15)
        (home,) = swarm.nodes()
        swarm.lose_node(home, unnoticed_s=HEARTBEAT_S)
        swarm.request("failover")
        assert swarm.machines[home].containers
        for _ in range(60):
            swarm.wait(1)
            if swarm.machines[home].containers:
                assert swarm.sets()[0].node_id == home, "the failover has finished while the old task writes"
        assert swarm.sets()[0].node_id != home
