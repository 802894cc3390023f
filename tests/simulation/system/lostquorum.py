"""Fixed cases for crashes while the managers have no quorum.
`python -m tests.simulation.system.lostquorum CASE` plays one, in a process of its own."""

import asyncio
import sys
from dataclasses import replace

from tests.simulation.system import behaviors
from tests.simulation.system.availability import is_serving
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import (
    DATABASE,
    SEED_WITH_A_WORKER,
    deploy,
    kill,
    serving_settings,
    start_with,
    time_until_serving,
)
from tests.simulation.system.project import Service
from tests.simulation.system.quorumfaults import RESTART_S, lose_managers

WEB = Service("web", "web", starts=behaviors.QUICKLY, node="w1")
QUICK_DATABASE = replace(DATABASE, starts=behaviors.QUICKLY)
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


async def end_faults(user):
    for name in list(user.faults):
        await user.end_fault(name)
    await user.world.sleep(60)


@case
async def crashed_containers_return_and_stay_when_the_managers_do(user):
    world = user.world
    await start_with(user, WEB, QUICK_DATABASE)
    before = world.containers()
    # At once, so that the node has not yet noticed the loss.
    lose_managers(user, ["m2", "m3"])
    for _ in range(3):
        for service in (WEB, QUICK_DATABASE):
            kill(world, service)
            await time_until_serving(world, service, RESTART_S)
    await end_faults(user)
    assert set(world.containers()) == set(before)


@case
async def a_slow_recovery_is_not_interrupted(user):
    world = user.world
    await start_with(user, WEB, DATABASE)
    lose_managers(user, ["m2", "m3"])
    kill(world, DATABASE)
    await time_until_serving(world, DATABASE, behaviors.RECOVERY_S + RESTART_S)


@case
async def with_a_quorum_the_managers_replace_a_crashed_task(user):
    world = user.world
    await start_with(user, WEB)
    (container,) = world.containers(WEB.full_name)
    kill(world, WEB)
    await time_until_serving(world, WEB, 4)
    await world.sleep(RESTART_S)
    assert not container.running


@case
async def a_standby_copy_that_was_added_later_prevents_the_restart(user):
    world, database = user.world, replace(QUICK_DATABASE, node="")
    await start_with(user, WEB, database)
    (container,) = world.containers(database.full_name)
    await deploy(user, WEB, replace(database, moves=True))
    await world.sleep(10)
    assert container.running
    lose_managers(user, [name for name in ("m1", "m2", "m3") if name != container.host.name][:2])
    kill(world, database)
    await world.sleep(60)
    assert not world.containers(database.full_name)


@case
async def a_restarted_daemon_restarts_containers_and_a_rebooted_host_does_not(user):
    world, host = user.world, user.world.hosts["w1"]
    await start_with(user, WEB)
    lose_managers(user, ["m2", "m3"])
    host.kill_daemon()
    await host.start_daemon()
    await world.sleep(5)
    kill(world, WEB)
    await time_until_serving(world, WEB, RESTART_S)
    user.power_off(host)
    await user.end_fault("power w1")
    await world.sleep(60)
    assert not world.containers(WEB.full_name)


@case
async def a_task_that_the_managers_have_replaced_stops_when_its_node_returns(user):
    world, host, web = user.world, user.world.hosts["w1"], replace(WEB, node="")
    await start_with(user, WEB)
    await deploy(user, web)
    (container,) = world.containers(WEB.full_name)
    assert container.host is host
    host.cut_off = True
    user.disturb()
    world.kill(container)
    await world.sleep(60)
    assert container.running
    host.cut_off = False
    await world.sleep(60)
    assert not container.running
    assert is_serving(world, WEB.full_name)


async def _update_through_a_lost_quorum(user, *, crashes):
    world = user.world
    await start_with(user, WEB)
    await deploy(user, replace(WEB, setting=2), options=["--detach"])
    while "2" not in serving_settings(world, WEB):
        await asyncio.sleep(0.1)
    await asyncio.sleep(1)
    lose_managers(user, ["m2", "m3"])
    (new,) = [container for container in world.containers(WEB.full_name) if container.env.get("SETTING") == "2"]
    if crashes:
        world.kill(new)
    await world.sleep(120)
    assert new.serving
    await end_faults(user)
    return serving_settings(world, WEB)


@case
async def a_crash_during_the_watch_fails_the_update(user):
    assert await _update_through_a_lost_quorum(user, crashes=True) == {None}


@case
async def an_update_without_a_crash_completes(user):
    assert await _update_through_a_lost_quorum(user, crashes=False) == {"2"}


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
