"""A service without `restart` that exits with 0.
`python -m tests.simulation.system.completions CASE` plays one case."""

import sys
from dataclasses import replace

from tests.simulation.system import behaviors
from tests.simulation.system.cases import play_troubled_case
from tests.simulation.system.directories import SEED
from tests.simulation.system.project import STACK, Service
from tests.simulation.system.renames import _deploy

ONCE = Service("seed", "worker", replicas=1, fails=behaviors.ENDS_AT_ONCE)
WEB = Service("web", "web", replicas=1, depends_on=("seed",))
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


async def _count_runs(world):
    """After the time for several restarts."""
    await world.sleep(40)
    (service,) = (one for one in await world.inspect("/services") if one["Spec"]["Name"] == ONCE.full_name)
    return sum(task["ServiceID"] == service["ID"] for task in await world.inspect("/tasks"))


async def _succeeds(world, *words):
    command = await world.shoal(*words)
    assert command.status == 0, command.output
    return command.output


@case
async def a_seed_runs_once_for_each_of_its_versions(user):
    world = user.world
    assert "exited" not in await _deploy(user, ONCE, WEB)
    assert await _count_runs(world) == 1
    assert not await world.inspect("/swarm/troubles")
    await _deploy(user, ONCE, replace(WEB, setting=1))
    assert "would run them again: shop_seed" in await _succeeds(world, "restart", STACK)
    await _succeeds(world, "stop", STACK, "--yes")
    await _succeeds(world, "start", STACK)
    assert await _count_runs(world) == 1

    await _deploy(user, replace(ONCE, setting=1), WEB)
    assert await _count_runs(world) == 2
    await _succeeds(world, "rollback", STACK)
    assert await _count_runs(world) == 2
    await _deploy(user, replace(WEB, depends_on=()))  # the last check expects each service to run


@case
async def a_later_exit_is_restarted(user):
    await _deploy(user, replace(ONCE, fails=behaviors.ENDS_AFTER_8_S))
    assert await _count_runs(user.world) > 2


@case
async def a_seed_that_becomes_a_worker_is_restarted(user):
    await _deploy(user, ONCE)
    await _deploy(user, replace(ONCE, fails=""))
    for host in user.world.hosts.values():
        for container in [one for one in host.containers.all.values() if one in user.world.containers(ONCE.full_name)]:
            host.containers.end(container, 0)
    assert await _count_runs(user.world) == 3


@case
async def a_restart_key_or_a_port_shows_that_it_is_a_server(user):
    await _deploy(user, ONCE)
    assert "exited with 0" in await _deploy(user, replace(ONCE, restart="always"), status=1)
    assert "exited with 0" in await _deploy(user, replace(ONCE, name="api", port=8080), status=1)
    await _deploy(user, replace(WEB, depends_on=()))


if __name__ == "__main__":
    sys.exit(play_troubled_case(CASES[sys.argv[1]], SEED))
