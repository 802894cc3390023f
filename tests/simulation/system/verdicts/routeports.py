"""A route whose port opens late, or never."""

import sys
from dataclasses import replace

from tests.simulation.system import behaviors
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import SEED_WITH_A_WORKER, deploy, kill, serving_settings, start_with
from tests.simulation.system.project import STACK
from tests.simulation.system.verdicts import ALLOW, WEB, WEB_WITH_DATA, record_failures, request

CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


@case
async def a_closed_route_holds_no_update_and_no_restart_back(user):
    world, web = user.world, replace(WEB_WITH_DATA, debug_port="closed", check_interval="1s")
    await start_with(user, web)
    async with record_failures(world) as failures:
        output = await deploy(user, replace(web, setting=2))
        kill(world, web)
        await world.sleep(20)
    assert len(failures) / 4 < 12, failures
    assert "port 9229 is closed" in output, output
    await start_with(user, replace(web, volume=""))
    await deploy(user, replace(web, volume="", setting=2))


@case
async def a_successor_waits_for_the_ports_that_the_old_task_serves(user):
    world, web = user.world, replace(WEB, debug_port="open", check_interval="1s")
    await start_with(user, web)
    async with record_failures(world, "/debug") as failures:
        output = await deploy(user, replace(web, debug_port="closed"), status=1)
    assert failures == []
    assert "Check the label shoal.http.route.debug.port" in output, output
    await deploy(user, replace(web, debug_port="closed"), options=[ALLOW])
    assert request(world) == 200


@case
async def a_rollback_to_a_slow_version_keeps_the_serving_task(user):
    world, slow = user.world, replace(WEB, starts=behaviors.MIGRATES, has_check=False, check_interval="")
    await start_with(user, slow)
    await deploy(user, replace(slow, starts=behaviors.QUICKLY, setting=2))
    async with record_failures(world) as failures:
        command = await world.shoal("rollback", STACK)
    assert command.status == 0, command.output
    assert failures == []
    assert serving_settings(world, slow) == {"1"}


@case
async def a_drain_keeps_the_serving_task_until_its_successor_listens(user):
    world, web = user.world, replace(WEB, starts=behaviors.SETS_UP, has_check=False, check_interval="")
    await start_with(user, web)
    (old,) = world.containers(web.full_name)
    async with record_failures(world) as failures:
        await world.docker("node", "update", "--availability", "drain", old.host.name)
        await world.sleep(behaviors.SETUP_S + 30)
    assert failures == []
    assert not old.running
    await world.docker("node", "update", "--availability", "active", old.host.name)


@case
async def replicas_find_each_other_before_their_route_opens(user):
    world, web = user.world, replace(WEB, replicas=2, listens="late", check_interval="1s")
    await world.shoal("rm", STACK, "--yes", "--volumes")
    await deploy(user, web, options=["--detach"])
    await world.sleep(10)
    entries = [entry for entry in world.hosts["m1"].networks.services.values() if entry.name == web.full_name]
    assert [task.serving for entry in entries if entry.http is not None for task in entry.tasks] == [False, False]
    host = world.containers(web.full_name)[0].host
    entries = [entry for entry in host.networks.services.values() if entry.aliases == ["web"]]
    assert [task.serving for entry in entries for task in entry.tasks] == [True, True]


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
