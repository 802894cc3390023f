"""A deployment that follows an interrupted or a failed one."""

import asyncio
import sys
from dataclasses import replace

from tests.simulation.system import behaviors, visitors
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import SEED_WITH_A_WORKER, deploy, serving_settings, start_with
from tests.simulation.system.project import Project
from tests.simulation.system.verdicts import API, UNPROBED_500, URL, WEB, WORKER, request

CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


async def interrupt_deployment(user, *services):
    """Ctrl-C while the first service is being updated."""
    updates = []

    def press_ctrl_c(command, request):
        if len(updates) == 1 and "/progress" in request:
            updates.append(request)
            raise KeyboardInterrupt
        if "/update" in request:
            updates.append(request)

    user.world.project = Project(services)
    options = ["--atomic", "--allow-empty-volumes"]
    command = await user.world.shoal("deploy", *options, host=user.world.hosts["m1"], accident=press_ctrl_c)
    assert command.status == 1, command.output
    await user.world.sleep(20)
    return command.output


@case
async def atomic_restores_what_an_interrupted_deployment_has_changed(user):
    world, web = user.world, replace(WEB, depends_on=("api",), check_interval="1s")
    await start_with(user, web, API, WORKER)
    await world.docker("service", "update", "--detach", "--label-add", "by=hand", WORKER.full_name)
    api = replace(API, setting=2)
    output = await interrupt_deployment(user, replace(web, setting=2), api)
    for text in ("have the new version: shop_api", "not deployed: shop_web", "To go back, run shoal rollback shop"):
        assert text in output, output
    world.project = Project((replace(web, build=2, broken=True), api))
    command = await world.shoal("deploy", "--atomic", host=world.hosts["m1"])
    assert "shop was restored" in command.output, command.output
    assert serving_settings(world, API) == {"1"}
    assert (await world.inspect(f"/services/{WORKER.full_name}"))["Spec"]["Labels"]["by"] == "hand"


async def repeat_an_interrupted_deployment(user, options):
    world, web = user.world, replace(WEB, check_interval="1s")
    await start_with(user, web)
    broken = replace(web, setting=2, fails=UNPROBED_500)
    await interrupt_deployment(user, broken)
    assert request(world) == 500
    output = await deploy(user, broken, options=options, status=1)
    assert f"{URL} worked before it" in output, output
    assert request(world) == 200
    good = replace(web, setting=3)
    await interrupt_deployment(user, good)
    await deploy(user, good, options=options)
    assert serving_settings(world, web) == {"3"}


@case
async def the_next_deployment_gives_the_verdict_of_an_interrupted_one(user):
    await repeat_an_interrupted_deployment(user, [])
    await repeat_an_interrupted_deployment(user, ["--atomic"])


@case
async def a_backend_with_uploads_and_without_depends_on_is_rolled_back(user):
    web = replace(WEB, calls="api", check_interval="1s")
    api = replace(API, volume="uploads", order="start-first", shares_volumes=True)
    await start_with(user, web, api, WORKER)
    broken = replace(api, setting=2, fails=UNPROBED_500)
    output = await deploy(user, replace(web, setting=2), broken, replace(WORKER, setting=2), status=1)
    assert "still broken" not in output, output
    assert request(user.world) == 200
    assert [serving_settings(user.world, service) for service in (web, api, WORKER)] == [{"1"}, {"1"}, {"1"}]


@case
async def a_site_that_stays_broken_after_an_undone_rename_is_named(user):
    web = replace(WEB, calls="api", check_interval="1s")
    await start_with(user, web, API)

    async def lose_the_backends_address():
        while user.world.containers(API.full_name):
            await asyncio.sleep(0.5)
        for container in user.world.containers(web.full_name):
            container.env["CALLS"] = "an address that no service has"

    user.world.user.spawn(lose_the_backends_address())
    output = await deploy(user, web, replace(API, name="backend"), status=1)
    assert f"{URL} is still broken" in output, output
    assert "restart shop_web" in output, output
    await user.world.shoal("restart", web.full_name)
    assert request(user.world) == 200


@case
async def a_retry_fails_while_the_site_is_still_broken_but_another_change_passes(user):
    web = replace(WEB, calls="api", check_interval="1s")
    api = replace(API, volume="uploads")
    await start_with(user, web, api, WORKER)
    services = replace(web, setting=2), replace(api, build=2, fails=UNPROBED_500)  # so it is not rolled back
    for _ in range(2):
        output = await deploy(user, *services, WORKER, status=1)
        assert f"{URL} is still broken" in output, output
        last_line = output.splitlines()[-1]
        for text in (
            f"still down at {URL}",
            "shop_api, because it has writable data and another image",
            "rollback shop",
        ):
            assert text in last_line, output
    await deploy(user, web, services[1], replace(WORKER, setting=2))
    assert serving_settings(user.world, WORKER) == {"2"}


@case
async def the_next_deployment_reports_the_rollback_of_an_interrupted_update(user):
    world = user.world
    await start_with(user, WEB)
    crashing = replace(WEB, setting=2, fails=visitors.AFTER_12_S)
    await deploy(user, crashing, options=["--detach"])
    await world.sleep(5)
    output = await deploy(user, crashing, status=1)
    assert "shop_web: failed, rolled back" in output, output
    assert "is not ready after" not in output, output


@case
async def atomic_does_not_stop_a_migration_that_an_interrupted_deployment_has_begun(user):
    world, api = user.world, replace(API, volume="data", starts=behaviors.QUICKLY)
    await start_with(user, WEB, api)
    migrating = replace(api, build=2, setting=2, starts=behaviors.MIGRATES)
    await interrupt_deployment(user, WEB, migrating)
    (container,) = world.containers(API.full_name)
    output = await deploy(user, WEB, migrating, options=["--atomic", "--timeout=5"], status=1)
    assert "shop_api: was not restored, because it is still starting" in output, output
    assert world.containers(API.full_name) == [container]


@case
async def atomic_keeps_an_interrupted_version_that_has_served_for_hours(user):
    world, web = user.world, replace(WEB, depends_on=("api",), check_interval="1s")
    await start_with(user, web, API)
    api = replace(API, setting=2)
    await interrupt_deployment(user, replace(web, setting=2), api)
    for host in world.hosts.values():
        host.clock_error_s += 2 * 3600
    await world.sleep(60)
    await deploy(user, replace(web, build=2, broken=True), api, options=["--atomic"], status=1)
    assert serving_settings(world, API) == {"2"}


@case
async def atomic_does_not_return_to_data_that_a_serving_version_has_left(user):
    world, web = user.world, replace(WEB, depends_on=("api",), check_interval="1s")
    api = replace(API, volume="old")
    await start_with(user, web, api)
    broken = replace(web, build=2, broken=True)
    await interrupt_deployment(user, broken, replace(api, volume="new"))
    output = await deploy(user, broken, replace(api, volume="new"), options=["--atomic"], status=1)
    assert "has served on other data" in output, output
    output = await deploy(user, broken, replace(api, volume="newer"), options=["--atomic"], status=1)
    assert "shop_api: was not restored" in output, output
    assert "is live" not in output, output
    assert [found.data_volume for found in world.containers(api.full_name)] == ["shop_newer"]


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
