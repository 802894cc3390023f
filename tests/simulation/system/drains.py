"""A worker that is switched off during or after its drain. `python -m tests.simulation.system.drains CASE` plays one
case, in a process of its own."""

import sys

from tests.simulation.system.cases import play_case
from tests.simulation.system.outages import SENT_WITHIN_S
from tests.simulation.system.project import Project, Service

DATABASE = Service("store", "db", volume="data", dataset="store", moves=True)
SEED_WITH_A_WORKER = 3


async def _drain_worker_with_database(user):
    world, web = user.world, Service("web", "web")
    for project in (Project((web,)), Project((web, DATABASE))):
        world.project = project
        assert (await user.deploy("--prune", "--allow-empty-volumes")).status == 0
    await world.sleep(20)
    await world.shoal("volume", "move", DATABASE.full_name, "w1")
    assert [container.host.name for container in world.containers(DATABASE.full_name)] == ["w1"]
    await world.docker("node", "update", "--availability", "drain", "w1")
    user.drained = "w1"


async def lost_before_its_volume_has_moved(user):
    world = user.world
    await _drain_worker_with_database(user)
    user.power_off(world.hosts["w1"])
    await world.sleep(SENT_WITHIN_S + 10)
    assert not world.containers(DATABASE.full_name)
    assert "Node w1 is down" in world.receivers.hook.messages[0].text
    command = await user.return_to_older_data(DATABASE, "failover")
    assert command.status == 0, command.output
    await world.sleep(300)
    assert world.receivers.hook.messages[-1].is_resolution


async def switched_off_after_its_drain(user):
    world = user.world
    await _drain_worker_with_database(user)
    await world.sleep(60)
    user.power_off(world.hosts["w1"])
    await world.sleep(SENT_WITHIN_S + 10)
    assert world.containers(DATABASE.full_name)
    assert not world.receivers.hook.messages, world.receivers.hook.messages[0].text


CASES = {case.__name__: case for case in (lost_before_its_volume_has_moved, switched_off_after_its_drain)}

if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
