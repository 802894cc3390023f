"""A task that crashes after a good start."""

import asyncio
import sys
from dataclasses import replace

from tests.simulation.system import behaviors, visitors
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import (
    SEED_WITH_A_WORKER,
    deploy,
    serving_settings,
    start_with,
    started_containers,
)
from tests.simulation.system.project import Project
from tests.simulation.system.verdicts import (
    API,
    CRASHED,
    STORE,
    UNPROBED_500,
    WEB,
    WEB_WITH_DATA,
    WORKER,
    WORKS,
    record_failures,
    took,
)

CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


@case
async def a_crash_after_12_s_is_rolled_back_without_an_outage(user):
    world = user.world
    await start_with(user, WEB)
    (old,) = world.containers(WEB.full_name)
    async with record_failures(world) as failures:
        output = await deploy(user, replace(WEB, setting=2, fails=visitors.AFTER_12_S), status=1)
        await world.sleep(10)
    assert "the new version is live" in output, output
    assert "shop_web: failed, rolled back" in output, output
    assert world.containers(WEB.full_name) == [old]
    assert len(failures) <= 2, failures


@case
async def a_crash_after_12_s_is_rolled_back_with_data(user):
    await start_with(user, WEB_WITH_DATA)
    await deploy(user, replace(WEB_WITH_DATA, setting=2, fails=visitors.AFTER_12_S), status=1)
    assert serving_settings(user.world, WEB) == {"1"}


@case
async def a_good_version_gets_the_traffic_early_and_is_watched_once(user):
    world, web = user.world, replace(WEB, replicas=3)
    began_s = world.now_s
    await start_with(user, web)
    assert world.now_s - began_s < 45, "a new service needs no longer watch"

    async def find_routed_settings():
        await asyncio.sleep(22)
        (service,) = world.hosts["m1"].networks.routed()
        names = {task.name for task in service.tasks if task.serving}
        return [found.env["SETTING"] for found in world.containers() if found.name in names]

    routed = world.user.spawn(find_routed_settings())
    began_s = world.now_s
    async with record_failures(world) as failures:
        await deploy(user, replace(web, setting=2), options=["--timeout=25"])
    assert await routed == ["2", "2", "2"]
    assert 34 < world.now_s - began_s < 60, world.now_s - began_s
    assert failures == []


@case
async def the_kept_task_does_not_fail_an_update_with_room_for_one_more(user):
    web = replace(WEB, replicas=2, node="m2", memory=1200 << 20)
    await start_with(user, web)
    await deploy(user, replace(web, setting=2))


def kill_later(user, service, delay_s):
    """One task of the version with the setting 2, so long after its start."""

    async def kill_one():
        world = user.world
        while not (new := [found for found in world.containers(service.full_name) if found.env["SETTING"] == "2"]):
            await asyncio.sleep(0.1)
        await asyncio.sleep(delay_s)
        world.kill(new[0])

    user.world.user.spawn(kill_one())


@case
async def a_worker_that_crashes_after_12_s_is_rolled_back_and_one_that_ends_is_not(user):
    world, web = user.world, replace(WEB, check_interval="1s")
    await start_with(user, web, WORKER)
    await deploy(user, web, replace(WORKER, setting=2, fails=behaviors.ENDS_AFTER_8_S))
    await deploy(user, web, WORKER)
    output = await deploy(
        user, replace(web, setting=2), replace(WORKER, setting=2, fails=visitors.AFTER_12_S), status=1
    )
    for text in (f"shop_worker: {CRASHED}", "non-zero exit (1)", "shop_worker: rolled back"):
        assert text in output, output
    assert output.endswith(WORKS), output
    assert [serving_settings(world, service) for service in (web, WORKER)] == [{"2"}, {"1"}]


@case
async def only_a_changed_worker_without_a_monitor_time_is_watched_for_15_s(user):
    world = user.world
    await start_with(user, API, WORKER)
    with took(world, 15, 21):
        await deploy(user, API, replace(WORKER, setting=2))
    assert not (await world.inspect(f"/services/{WORKER.full_name}"))["Spec"]["UpdateConfig"].get("Monitor")
    with took(world, 5, 11):
        await deploy(user, replace(API, setting=2), replace(WORKER, setting=2))
    with took(world, 2, 8):
        await deploy(user, replace(API, setting=2), replace(WORKER, monitor="2s"))
    with took(world, 5, 11):
        await deploy(user, replace(API, setting=2), replace(WORKER, monitor="2s"), replace(WORKER, name="mail"))


@case
async def a_late_crash_respects_the_failure_action_the_ratio_and_upgraded_files(user):
    world, crashing = user.world, replace(WORKER, setting=2, fails=visitors.AFTER_12_S)
    await start_with(user, WORKER)
    await deploy(user, replace(crashing, failure_action="continue"))
    for changes in ({"failure_action": "pause"}, {"volume": "queue", "build": 2}):
        await start_with(user, replace(WORKER, volume=changes.get("volume", "")))
        output = await deploy(user, replace(crashing, **changes), status=1)
        assert "shop_worker: was not restored, because it" in output, output
        assert "have the new version: shop_worker" in output, output
    await start_with(user, replace(WORKER, volume="queue"))
    assert "shop_worker: rolled back" in await deploy(user, replace(crashing, volume="queue"), status=1)
    workers = replace(WORKER, replicas=3, parallelism=3, max_failure_ratio=0.5)
    await start_with(user, workers)
    kill_later(user, WORKER, 8)
    await deploy(user, replace(workers, setting=2))
    await world.sleep(10)
    assert serving_settings(world, WORKER) == {"2"}


@case
async def a_worker_may_exit_until_another_changed_service_is_live(user):
    await start_with(user, WORKER, STORE)
    for store in (STORE, replace(STORE, has_check=False)):
        await deploy(user, WORKER, store)
        kill_later(user, WORKER, 8)
        await deploy(user, replace(WORKER, setting=2), replace(store, starts=behaviors.SETS_UP))
    crashing = replace(WORKER, setting=3, fails=visitors.AFTER_12_S)
    assert CRASHED in await deploy(user, crashing, replace(store, starts=behaviors.SETS_UP, setting=2), status=1)


@case
async def atomic_does_not_stop_a_migration_after_a_late_crash(user):
    store = replace(STORE, has_check=False)
    await start_with(user, WORKER, store)
    crashing = replace(WORKER, setting=2, fails=visitors.AFTER_12_S)
    migrating = replace(store, build=2, setting=2, starts=behaviors.LISTENS_AND_MIGRATES)
    output = await deploy(user, crashing, migrating, options=["--atomic"], status=1)
    assert "shop_store: was not restored, because it is still starting" in output, output
    assert [found.env["SETTING"] for found in user.world.containers(store.full_name)] == ["2"]
    assert serving_settings(user.world, WORKER) == {"1"}


@case
async def atomic_restores_the_others_if_it_cannot_ask_about_a_migration(user):
    world, store = user.world, replace(STORE, has_check=False)
    await start_with(user, WORKER, store)

    def fail_data_check(command, request):
        return "lose request" if "/data-changes" in request else None

    crashing = replace(WORKER, setting=2, fails=visitors.AFTER_12_S)
    world.project = Project([crashing, replace(store, build=2, setting=2)])
    command = await world.shoal("deploy", "--atomic", accident=fail_data_check)
    assert "shop_store: was not restored" in command.output, command.output
    assert serving_settings(world, WORKER) == {"1"}


@case
async def a_new_task_may_be_lost_with_its_node(user):
    world, worker = user.world, replace(WORKER, node="w1")
    await start_with(user, WEB, worker)

    async def reboot():
        while serving_settings(world, worker) != {"2"}:
            await asyncio.sleep(0.1)
        await asyncio.sleep(8)
        user.power_off(world.hosts["w1"])
        await asyncio.sleep(3)
        await user.end_fault("power w1")

    world.user.spawn(reboot())
    await deploy(user, replace(WEB, setting=2), replace(worker, setting=2))
    assert len(started_containers(world, worker)) == 3


@case
async def a_crash_ends_the_wait_for_an_address(user):
    web = replace(WEB_WITH_DATA, check_interval="")
    await start_with(user, web)
    kill_later(user, web, 8)
    with took(user.world, 8, 25):
        output = await deploy(user, replace(web, setting=2, fails=UNPROBED_500), status=1)
    assert CRASHED in output, output
    assert output.endswith(WORKS), output


@case
async def a_crash_does_not_keep_a_broken_site_from_returning(user):
    web = replace(WEB_WITH_DATA, check_interval="")
    await start_with(user, web, WORKER)
    broken = replace(web, setting=2, build=2, fails=UNPROBED_500)
    output = await deploy(user, broken, replace(WORKER, setting=2, fails=visitors.AFTER_12_S), status=1)
    assert CRASHED in output, output
    assert output.endswith(WORKS), output
    kill_later(user, web, 8)
    output = await deploy(user, broken, WORKER, status=1)
    assert CRASHED in output, output
    assert output.endswith(WORKS), output


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
