"""Replicas and restarts stay with their files. `python -m tests.simulation.system.writercases CASE` plays one case."""

import json
import sys
from dataclasses import replace

from tests.simulation.system.cases import play_case
from tests.simulation.system.datasteps import PLAIN_IMAGE
from tests.simulation.system.project import DATA_PATH, Project, Service

WEB = Service("web", "web")
UPLOADS = Service("files", "worker", volume="uploads", replicas=3)


async def _deploy(user, *services):
    user.world.project = Project((WEB, *services))
    command = await user.deploy("--prune", "--allow-empty-volumes")
    assert command.status == 0, command.output
    await user.world.until_quiet()


async def _succeeds(command):
    done = await command
    assert done.status == 0, done.output


def _hosts(world, service):
    return [container.host.name for container in world.containers() if container.service == service]


async def replicas_that_share_a_volume_run_on_its_node(user):
    world = user.world
    await _deploy(user, replace(UPLOADS, shares_volumes=True))
    host = _hosts(world, "shop_files")[0]
    await _succeeds(world.shoal("scale", "shop_files=5"))
    assert _hosts(world, "shop_files") == [host] * 5, "a replica has another copy of the volume"


async def a_replica_that_joins_a_single_one_runs_on_its_node(user):
    world = user.world
    await _deploy(user, replace(UPLOADS, replicas=1))
    (host,) = _hosts(world, "shop_files")
    assert "shoal.share-volumes" in (await world.shoal("scale", "shop_files=3")).output
    assert _hosts(world, "shop_files") == [host]
    await _deploy(user, replace(UPLOADS, shares_volumes=True))
    assert _hosts(world, "shop_files") == [host] * 3, "a replica has another copy of the volume"


async def a_service_of_a_docker_command_returns_to_its_volume(user):
    """Its node is the busiest one, so the scheduler would prefer any other."""
    world = user.world
    worker = Service("db", "worker")
    await world.build(world.default_manager(), worker, PLAIN_IMAGE)

    async def deploy(name, volumes=(), **keys):
        entry = {"image": PLAIN_IMAGE, "environment": worker.variables(), "volumes": volumes}
        config = json.dumps({"services": {name: entry | {"deploy": {"replicas": 1, "labels": {}} | keys}}})
        await _succeeds(world.docker("stack", "deploy", "--detach", "--compose-file", "-", "plain", stdin=config))
        await world.until_quiet()

    await deploy("db", [f"rows:{DATA_PATH}"])
    (host,) = _hosts(world, "plain_db")
    await deploy("busy", replicas=6, placement={"constraints": [f"node.hostname=={host}"]})
    for commands in ([("restart", "plain_db")], [("stop", "plain_db", "--yes"), ("start", "plain_db")]):
        for words in commands:
            await _succeeds(world.shoal(*words))
        await world.until_quiet()
        assert _hosts(world, "plain_db") == [host], "the task has left its volume"
    await _succeeds(world.docker("service", "update", "--detach", "--force", "plain_db"))
    await world.until_quiet()
    assert _hosts(world, "plain_db") != [host], "a docker command keeps Docker's meaning"


CASES = {
    case.__name__: case
    for case in (
        replicas_that_share_a_volume_run_on_its_node,
        a_replica_that_joins_a_single_one_runs_on_its_node,
        a_service_of_a_docker_command_returns_to_its_volume,
    )
}


def main(case):
    async def play(user):
        user.had_trouble = True
        await CASES[case](user)
        user.deployed = None

    return play_case(play)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
