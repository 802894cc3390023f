"""Fixed cases for a new version that gets no traffic until it responds as the old one does, and for the image that
comes before a stop. `python -m tests.simulation.system.heldtasks CASE` plays one, in a process of its own."""

import asyncio
import sys
from dataclasses import replace

from tests.simulation.system import behaviors, lastingfaults, visitors
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import SEED_WITH_A_WORKER, deploy, record_outage, serving_settings, start_with
from tests.simulation.system.project import STACK, Service
from tests.simulation.system.verdicts import ALLOW, record_failures, request

WEB = Service("web", "web", setting=1, node="w1")
BROKEN = replace(WEB, setting=2, fails=visitors.WITH_500)
API = Service("api", "web", host="", setting=1, starts=behaviors.QUICKLY, order="start-first")
WORKER = Service("worker", "worker", setting=1)
HELD = "it gets no traffic, because http://shop.example.com gives 500 Internal Server Error"
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


async def update_state(world):
    return (await world.inspect(f"/services/{WEB.full_name}"))["UpdateStatus"]["State"]


async def deploy_unnoticed(user, *services, **options):
    """No visitor may get an error."""
    async with record_failures(user.world) as failures:
        output = await deploy(user, *services, **options)
        await user.world.sleep(10)
    assert failures == [], output
    return output


# --- broken versions --------------------------------------------------------------------------------------------------


@case
async def a_broken_version_fails_without_a_failed_request_and_a_warm_up_passes(user):
    world = user.world
    await start_with(user, WEB)
    (old,) = world.containers(WEB.full_name)
    began_s = world.now_s
    output = await deploy_unnoticed(user, BROKEN, status=1)
    assert HELD in " ".join(output.split()), output
    assert ALLOW in output, output
    assert 30 < world.now_s - began_s < 45, world.now_s - began_s
    assert world.containers(WEB.full_name) == [old]
    await deploy_unnoticed(user, replace(BROKEN, fails=visitors.WITH_404), status=1)
    await deploy_unnoticed(user, replace(BROKEN, fails=visitors.WHILE_WARMING_UP))
    assert serving_settings(world, WEB) == {"2"}


@case
async def replicas_that_stop_first_are_held_while_a_host_stays_down(user):
    web = replace(WEB, node="", replicas=3, order="stop-first")
    cache = replace(lastingfaults.CACHE, node="w1")
    await start_with(user, web, cache)
    lastingfaults.lose_host_of_cache(user)
    await user.world.sleep(lastingfaults.NOTICED_S + 30)
    await deploy_unnoticed(user, replace(web, setting=2, fails=visitors.WITH_500), cache, status=1)
    assert serving_settings(user.world, web) == {"1"}
    await deploy_unnoticed(user, replace(web, setting=3), cache)


@case
async def a_new_leader_ends_a_detached_update(user):
    world = user.world
    await start_with(user, WEB)
    async with record_failures(world) as failures:
        await deploy(user, BROKEN, options=["--detach"])
        await world.sleep(8)
        leader = world.leader()
        leader.kill_daemon()
        await world.sleep(10)
        await leader.start_daemon()
        await world.sleep(60)
    assert failures == []
    assert await update_state(world) == "rollback_completed"
    await deploy(user, WEB)


@case
async def a_task_stays_held_during_a_rollback_and_a_later_deployment(user):
    world = user.world
    await start_with(user, WEB)
    async with record_failures(world) as failures:
        await deploy(user, BROKEN, options=["--detach"])
        await world.sleep(10)
        await world.docker("service", "scale", "--detach", f"{WEB.full_name}=3")
        await world.sleep(60)
        assert (failures, await update_state(world)) == ([], "rollback_completed")
        await deploy(user, replace(BROKEN, replicas=5), options=["--detach"])
        await world.sleep(10)
        await deploy(user, replace(WEB, setting=3, replicas=5))
    assert (failures, serving_settings(world, WEB)) == ([], {"3"})


@case
async def a_broken_canary_gets_no_traffic_and_the_flag_outlasts_the_command(user):
    world, web = user.world, replace(WEB, replicas=3, canary=True)
    await start_with(user, web)
    broken = replace(web, setting=2, fails=visitors.WITH_500)
    await deploy_unnoticed(user, broken, status=1)
    await deploy(user, broken, options=[ALLOW, "--detach"])
    await world.sleep(60)
    assert (await world.shoal("promote", "--detach", web.full_name)).status == 0
    await world.sleep(60)
    assert serving_settings(world, web) == {"2"}
    assert await update_state(world) == "completed"
    await deploy(user, replace(web, setting=3, canary=False))


@case
async def the_held_task_gets_the_traffic_when_the_old_ones_node_is_lost(user):
    world, web = user.world, replace(WEB, node="w1")
    await start_with(user, web, replace(lastingfaults.CACHE, node="w1"))
    slow = replace(web, node="m2", setting=2, fails=visitors.WITH_500, start_period="10m")
    await deploy(user, slow, replace(lastingfaults.CACHE, node="w1"), options=["--detach"])
    await world.sleep(30)
    assert request(world) == 200
    lastingfaults.lose_host_of_cache(user)
    await world.sleep(lastingfaults.NOTICED_S)
    assert request(world) == 500
    await deploy(user, replace(web, node="m2", setting=3))


@case
async def a_backend_that_does_not_listen_never_replaces_one_that_does(user):
    web, api = replace(WEB, calls="api"), replace(API, has_check=False, check_interval="")
    await start_with(user, web, api)
    silent = replace(api, setting=2, starts=behaviors.NEVER)
    output = await deploy_unnoticed(user, web, silent, options=["--timeout=100"], status=1)
    assert "order: stop-first" in output, output
    assert "shop_api: rolled back" in output, output
    await deploy_unnoticed(user, web, replace(api, setting=3, starts=behaviors.MIGRATES))


@case
async def a_rollback_reaches_a_version_that_never_had_a_port(user):
    world, api = user.world, replace(API, has_check=False, check_interval="", order="start-first")
    await start_with(user, replace(api, starts=behaviors.NEVER))
    await deploy(user, replace(api, setting=2))
    command = await world.shoal("rollback", STACK)
    assert command.status == 0, command.output
    assert [found.env["SETTING"] for found in world.containers(api.full_name)] == [str(api.setting)]


@case
async def a_detached_update_that_does_not_listen_is_rolled_back(user):
    world, api = user.world, replace(API, has_check=False, check_interval="", order="start-first")
    await start_with(user, api)
    old = world.containers(api.full_name)
    await deploy(user, replace(api, setting=2, starts=behaviors.NEVER), options=["--detach"])
    await world.sleep(900)
    assert world.containers(api.full_name) == old


@case
async def a_backend_and_a_published_port_get_no_traffic_while_they_give_a_new_5xx(user):
    world, web = user.world, replace(WEB, host="", port=8080, calls="api")
    await start_with(user, web, API)
    async with record_failures(world, port=web.port) as failures:
        output = await deploy(user, replace(web, setting=2, fails=visitors.WITH_500), API, status=1)
        assert "it gets no traffic, because port 80 gives 500" in output, output
        await deploy(user, web, replace(API, setting=2, starts="", listens="loopback"), status=1)
        await deploy(user, replace(web, setting=3, fails=visitors.WHILE_WARMING_UP), API)
    assert failures == []
    for fails in (visitors.WITH_404, visitors.BY_HANGING):
        await deploy(user, web, replace(API, setting=3, fails=fails))


@case
async def two_versions_that_need_each_other_fail_and_name_the_flag(user):
    api = replace(API, host="api.example.com", starts="", calls="web", node="w1")
    web = replace(WEB, calls="api")
    await start_with(user, web, api)
    services = [replace(service, setting=2, fails=visitors.WITH_OLD_BACKEND) for service in (web, api)]
    began_s = user.world.now_s
    assert ALLOW in await deploy_unnoticed(user, *services, status=1)
    assert user.world.now_s - began_s < 90
    await deploy(user, *services, options=[ALLOW])


@case
async def the_wait_for_another_service_ends_without_a_client(user):
    world = user.world
    store = Service("store", "db", volume="data", dataset="store", starts=behaviors.NEVER)
    await start_with(user, WEB)
    async with record_failures(world) as failures:
        await deploy(user, BROKEN, store, options=["--detach"])
        await world.sleep(590)
        assert await update_state(world) == "updating"
        await world.sleep(60)
    assert failures == []
    assert await update_state(world) == "rollback_completed"
    await deploy(user, WEB)


# --- harmless cases ---------------------------------------------------------------------------------------------------


@case
async def a_version_may_need_the_new_version_of_a_slow_backend(user):
    web = replace(WEB, calls="api")
    await start_with(user, web, API)
    needy = replace(web, setting=2, fails=visitors.WITH_OLD_BACKEND)
    output = await deploy_unnoticed(user, needy, replace(API, setting=2, starts=behaviors.MIGRATES))
    assert "It may need the new version of shop_api" in " ".join(output.split()), output


@case
async def a_changed_backend_without_a_check_may_take_minutes_to_open_its_port(user):
    web = replace(WEB, calls="api", starts=behaviors.QUICKLY)
    api = replace(API, order="", check_interval="", has_check=False)
    await start_with(user, web, api)
    output = await deploy(user, replace(web, setting=2), replace(api, build=2, starts=behaviors.MIGRATES))
    assert "It may need the new version of shop_api" in " ".join(output.split()), output
    assert (request(user.world), serving_settings(user.world, web)) == (200, {"2"})


@case
async def a_start_period_allows_errors_for_longer(user):
    await start_with(user, WEB)
    slow = replace(WEB, setting=2, fails=visitors.FOR_45_S)
    await deploy_unnoticed(user, slow, status=1)
    await deploy_unnoticed(user, replace(slow, start_period="40s"))


@case
async def a_503_a_hang_and_an_error_behind_a_redirect_reach_no_visitor(user):
    await start_with(user, WEB)
    for fails in (visitors.WITH_503, visitors.BY_HANGING, visitors.BEHIND_LOGIN):
        output = await deploy_unnoticed(user, replace(WEB, setting=2, fails=fails), status=1)
        assert "healthcheck.start_period" in output, output
        assert ("order: stop-first" in output) == (fails != visitors.BEHIND_LOGIN), output
    await deploy(user, replace(WEB, setting=2, fails=visitors.WITH_LOGIN))
    await deploy(user, WEB)


@case
async def a_hot_fix_a_rollback_and_a_restart_are_not_held(user):
    world = user.world
    await start_with(user, replace(WEB, fails=visitors.WITH_404))
    await deploy(user, replace(WEB, setting=2))
    began_s = world.now_s
    assert (await world.shoal("rollback", STACK)).status == 0
    assert (request(world), world.now_s - began_s < 20) == (404, True)
    await deploy(user, BROKEN, options=[ALLOW])
    assert (await world.shoal("restart", WEB.full_name)).status == 0
    await deploy(user, replace(BROKEN, setting=3), options=["--detach"])  # the first attempt at a fix
    await world.sleep(15)
    assert serving_settings(world, WEB) == {"3"}
    await deploy(user, WEB)


# --- a single replica that stops first --------------------------------------------------------------------------------

WITH_DATA = replace(WEB, volume="uploads", check_interval="", has_check=False)
STORE = Service("store", "db", volume="data", dataset="store", starts=behaviors.QUICKLY, has_check=False, setting=1)


async def deploy_with_a_gap(user, *services, **options):
    """Returns the output, and for how long the route had no task. No task may give a visitor an error."""
    async with record_failures(user.world) as failures:
        output = await deploy(user, *services, **options)
    assert set(failures) <= {503}, output
    return output, len(failures) / 4


@case
async def a_broken_version_with_data_returns_while_requests_wait_and_a_warm_up_passes(user):
    for web in (WITH_DATA, replace(WITH_DATA, check_interval="30s", has_check=True)):
        await start_with(user, web, WORKER)
        for fails in (visitors.WITH_500, visitors.WITH_404):
            broken = replace(web, build=2, setting=2, fails=fails)
            output, gap_s = await deploy_with_a_gap(user, broken, replace(WORKER, build=2), status=1)
            assert "it gets no traffic" in output, output
            assert 20 < gap_s < 30, gap_s
            assert serving_settings(user.world, web) == {"1"}
    await deploy_with_a_gap(user, replace(web, setting=2, fails=visitors.WHILE_WARMING_UP))
    await deploy_with_a_gap(user, replace(web, setting=3, starts=behaviors.MIGRATES))


@case
async def replicas_that_all_stop_at_once_are_probed(user):
    web = replace(WEB, replicas=2, order="stop-first", parallelism=2)
    await start_with(user, web)
    await deploy_with_a_gap(user, replace(web, build=2, fails=visitors.WITH_500), status=1)
    await deploy_with_a_gap(user, replace(web, build=3))


@case
async def a_version_that_has_to_stay_gets_the_traffic(user):
    world = user.world
    for changes in ({"failure_action": "pause"}, {"has_sessions": True}):
        await start_with(user, replace(WITH_DATA, **changes))
        await deploy(user, replace(WITH_DATA, setting=2, fails=visitors.WITH_500, **changes), status=1)
        assert request(world) == (500 if "failure_action" in changes else 200)
    broken = replace(WITH_DATA, setting=2, fails=visitors.WITH_500, has_sessions=True)
    async with record_failures(world) as failures:
        output = await deploy(user, broken, options=["--timeout=100"], status=1)
    assert "shop_web: is left running" in output, output
    assert failures.count(503) / 4 < 75, failures
    assert request(world) == 500
    await deploy(user, WITH_DATA)


@case
async def a_hot_fix_with_data_goes_live_and_a_slow_database_holds_nothing_back(user):
    world, web = user.world, replace(WITH_DATA, calls="store")
    await start_with(user, web, STORE)
    await deploy(user, replace(web, fails=visitors.WITH_500), STORE, options=[ALLOW])
    output = await deploy(user, replace(web, setting=2, fails=visitors.WITH_500), STORE, status=1)
    assert "live but broken" in output, output
    await deploy(user, replace(web, setting=3), STORE)
    async with record_failures(world) as failures:
        await deploy(user, replace(web, setting=4), replace(STORE, starts=behaviors.MIGRATES))
    assert failures.count(503) / 4 < 75, failures
    assert serving_settings(world, web) == {"4"}


# --- the image comes before the stop ----------------------------------------------------------------------------------


@case
async def a_worker_keeps_running_if_its_image_does_not_arrive_and_never_runs_twice(user):
    world, worker = user.world, replace(WORKER, node="w1")
    await start_with(user, worker)
    (old,) = world.containers(worker.full_name)
    world.hosts["w1"].no_room_for_images = True
    async with record_outage(world, worker) as gaps:
        await deploy(user, replace(worker, build=2), status=1)
    assert (gaps, world.containers(worker.full_name)) == ([], [old])
    world.hosts["w1"].no_room_for_images = False

    async def count_most_at_once():
        most = 0
        for _ in range(1000):
            most = max(most, len(world.containers(worker.full_name)))
            await asyncio.sleep(0.02)
        return most

    counting = world.user.spawn(count_most_at_once())
    await deploy(user, replace(worker, build=3, node="m2"))
    assert await counting == 1
    assert [found.host.name for found in world.containers(worker.full_name)] == ["m2"]


@case
async def a_worker_with_a_new_image_stays_on_its_node(user):
    world = user.world
    for limits in ({}, {"memory": 2500 << 20}, {"max_per_node": 1}):
        worker = replace(WORKER, monitor="1s", **limits)
        await start_with(user, worker)
        (old,) = world.containers(worker.full_name)
        await deploy(user, replace(worker, build=2))
        assert [found.host for found in world.containers(worker.full_name)] == [old.host], limits


@case
async def a_worker_that_fills_its_node_keeps_running_if_its_image_does_not_arrive(user):
    world, worker = user.world, replace(WORKER, node="w1", memory=2500 << 20, max_per_node=1)
    await start_with(user, worker)
    (old,) = world.containers(worker.full_name)
    world.hosts["w1"].no_room_for_images = True
    await deploy(user, replace(worker, build=2), status=1)
    assert world.containers(worker.full_name) == [old]
    world.hosts["w1"].no_room_for_images = False
    await deploy(user, replace(worker, build=3))


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
