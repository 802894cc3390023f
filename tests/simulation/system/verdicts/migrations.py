"""A version that is changing its data is not stopped."""

import sys
from dataclasses import replace

from tests.simulation.system import behaviors
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import (
    SEED_WITH_A_WORKER,
    deploy,
    serving_settings,
    start_with,
    started_containers,
)
from tests.simulation.system.loop import EPOCH_S
from tests.simulation.system.project import STACK, Project, Service
from tests.simulation.system.verdicts import API, UNPROBED_500, WEB, WEB_WITH_DATA, request

CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


@case
async def a_migration_with_an_open_port_outlasts_its_health_check(user):
    world, web = user.world, replace(WEB_WITH_DATA, starts=behaviors.QUICKLY, node="w1")
    await start_with(user, web)
    output = await deploy(user, replace(web, setting=2, starts=behaviors.LISTENS_AND_MIGRATES))
    assert "the program is changing its data" in output, output
    assert len(started_containers(world, web)) == 2
    began_s = world.now_s
    output = await deploy(user, replace(web, setting=3, starts=behaviors.ONLY_LOGS), status=1)
    assert "failed, rolling back" in output, output
    assert world.containers(web.full_name)[0].started_ns / 1e9 - EPOCH_S - began_s < 30


@case
async def a_migration_with_an_open_port_outlasts_a_broken_address(user):
    world = user.world
    store = Service("store", "db", volume="data", dataset="store", port=5432, starts=behaviors.QUICKLY, has_check=False)
    store = replace(store, node="w1")
    await start_with(user, WEB, store)
    await deploy(user, WEB, replace(store, setting=2, starts=behaviors.LISTENS_AND_MIGRATES))
    migrating = replace(store, setting=3, starts=behaviors.LISTENS_AND_MIGRATES)
    output = await deploy(user, WEB, migrating, options=["--atomic", "--timeout=70"], status=1)
    assert "shop_store: is left running" in output, output
    assert [found.env["SETTING"] for found in world.containers(store.full_name)] == ["3"]
    await deploy(user, WEB, store)
    output = await deploy(user, WEB, replace(store, starts=behaviors.ONLY_LOGS), status=1)
    assert "and 60 s after it" in output or "and 61 s after it" in output, output
    assert "shop_store: rolled back" in output, output


@case
async def a_version_that_never_listens_returns_unless_its_data_has_changed(user):
    world, web = user.world, replace(WEB_WITH_DATA, starts=behaviors.QUICKLY, has_check=False, check_interval="")
    web = replace(web, node="w1")
    await start_with(user, web)
    silent, options = replace(web, setting=2, starts=behaviors.NEVER), ["--timeout=100"]
    output = await deploy(user, silent, options=options, status=1)
    assert "shop_web: rolled back" in output, output
    assert request(world) == 200
    output = await deploy(user, replace(silent, starts=behaviors.MIGRATES), options=options, status=1)
    assert "shop_web: is left running" in output, output
    await deploy(user, web)


@case
async def a_backend_with_another_image_returns_unless_its_data_has_changed(user):
    web = replace(WEB, calls="api")
    api = replace(API, volume="uploads", has_check=False, starts=behaviors.QUICKLY, node="w1")
    await start_with(user, web, api)
    broken = replace(api, build=2, setting=2, fails=UNPROBED_500)
    output = await deploy(user, web, broken, status=1)
    assert "shop_api: rolled back" in output, output
    assert request(user.world) == 200
    output = await deploy(user, web, replace(broken, starts=behaviors.LISTENS_AND_MIGRATES), status=1)
    assert "may have upgraded the files" in output, output
    await deploy(user, web, api)


@case
async def the_requests_of_the_verdict_are_no_migration(user):
    world, web = user.world, replace(WEB_WITH_DATA, check_interval="", has_sessions=True)
    await start_with(user, web)
    began_s = world.now_s
    output = await deploy(user, replace(web, setting=2, fails=UNPROBED_500), status=1)
    assert "shop_web: rolled back" in output, output
    assert world.now_s - began_s < 120
    await deploy(user, replace(web, setting=3))


@case
async def a_long_wait_behind_another_service_names_the_way_out(user):
    web = replace(WEB, calls="api", starts=behaviors.QUICKLY)
    api = replace(API, order="stop-first", has_check=False, starts=behaviors.QUICKLY)
    await start_with(user, web, api)
    output = await deploy(user, web, replace(api, setting=2, starts=behaviors.NEVER), status=1)
    assert "press Ctrl-C, and run shoal rollback shop" in output, output


@case
async def a_long_wait_names_the_way_out_and_that_works(user):
    world, web = user.world, replace(WEB_WITH_DATA, starts=behaviors.QUICKLY, has_check=False, check_interval="")
    await start_with(user, web)
    assert "Ctrl-C" not in await deploy(user, replace(web, setting=2))
    began_s = world.now_s

    def press_ctrl_c(command, request):
        if "press Ctrl-C, and run shoal rollback shop" in command.output and not presses:
            presses.append(world.now_s)
            raise KeyboardInterrupt

    presses = []
    world.project = Project([replace(web, setting=3, starts=behaviors.NEVER)])
    command = await world.shoal("deploy", host=world.hosts["m1"], accident=press_ctrl_c)
    assert presses, command.output
    assert presses[0] - began_s < 40
    assert request(world) == 503
    command = await world.shoal("rollback", STACK, host=world.hosts["m1"])
    assert command.status == 0, command.output
    assert request(world) == 200
    assert serving_settings(world, web) == {"2"}


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
