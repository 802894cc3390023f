"""Fixed cases for the verdict of a deployment. `python -m tests.simulation.system.verdicts CASE` plays one, in a
process of its own."""

import asyncio
import contextlib
import sys
from dataclasses import replace

from tests.simulation.system import behaviors, lastingfaults, visitors
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import (
    SEED_WITH_A_WORKER,
    deploy,
    kill,
    serving_settings,
    start_with,
    started_containers,
)
from tests.simulation.system.loop import EPOCH_S
from tests.simulation.system.project import SITE, STACK, Project, Service

URL = f"http://{SITE}"
WEB = Service("web", "web", check_interval="30s", setting=1)
WEB_WITH_DATA = replace(WEB, volume="uploads")
PUBLISHED = replace(WEB, host="", port=8080)
API = Service("api", "web", host="", check_interval="", setting=1)
WORKER = Service("worker", "worker", setting=1)
WORKS = "\nthe addresses of shop work\n"
STORE = Service("store", "db", volume="data", dataset="store", starts=behaviors.QUICKLY, setting=1)
CRASHED = "a task of the new version has crashed"
ALLOW = "--allow-broken-addresses"
UNPROBED_500 = visitors.WITH_500_FOR_VISITORS
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


def request(world, path=""):
    return visitors.request(world, world.hosts["m1"], URL + path)


@contextlib.asynccontextmanager
async def record_failures(world, path="", port=0):
    """Yields a list with the status of each failed request. Visitors send four a second."""
    statuses = []

    async def visit():
        while True:
            status = visitors.request_port(world, world.hosts["m1"], port) if port else request(world, path)
            if status != 200:
                statuses.append(status)
            await asyncio.sleep(0.25)

    visitor = world.user.spawn(visit())
    yield statuses
    visitor.cancel()


async def last_revision(world):
    return (await world.inspect(f"/swarm/stacks/{STACK}/revisions"))["Revisions"][-1]


# --- late crashes -----------------------------------------------------------------------------------------------------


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


@contextlib.contextmanager
def took(world, least_s, most_s):
    began_s = world.now_s
    yield
    assert least_s <= world.now_s - began_s <= most_s, world.now_s - began_s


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


# --- addresses --------------------------------------------------------------------------------------------------------


@case
async def a_site_that_gives_500_is_rolled_back(user):
    world = user.world
    await start_with(user, WEB_WITH_DATA, WORKER)
    broken = replace(WEB_WITH_DATA, setting=2, fails=UNPROBED_500)
    output = await deploy(user, broken, replace(WORKER, setting=2), status=1)
    assert f"{URL} worked before it" in output, output
    assert output.index(f"{URL} worked before it") < output.index("restoring shop_web, shop_worker"), output
    assert output.count("restoring") == 1, output
    assert output.endswith(WORKS), output
    assert request(world) == 200
    assert serving_settings(world, WEB) == {"1"}
    assert serving_settings(world, WORKER) == {"1"}
    revision = await last_revision(world)
    assert revision["Result"] == "failed"
    assert revision["Addresses"] == {URL: "500 Internal Server Error"}
    history = await world.shoal("history", STACK, str(revision["Number"]))
    assert f"{URL} worked before it" in history.output, history.output


@case
async def a_500_costs_visitors_under_30_s_whatever_the_interval_of_the_health_check(user):
    world = user.world
    for web in (WEB_WITH_DATA, replace(WEB_WITH_DATA, check_interval="")):
        await start_with(user, web)
        async with record_failures(world) as failures:
            await deploy(user, replace(web, fails=UNPROBED_500), status=1)
        assert 20 < len(failures) / 4 < 30, len(failures)


@case
async def a_500_without_data_costs_visitors_at_most_15_s(user):
    web = replace(WEB, order="stop-first", host="", port=8080, check_interval="")
    await start_with(user, web, WORKER)
    async with record_failures(user.world, port=web.port) as failures:
        await deploy(user, replace(web, setting=2, fails=visitors.WITH_500), replace(WORKER, setting=2), status=1)
    assert len(failures) / 4 <= 15, len(failures)
    await deploy(user, replace(web, setting=3, fails=visitors.WHILE_WARMING_UP), WORKER)


@case
async def an_old_task_that_stands_by_gets_the_traffic_back(user):
    world = user.world
    await start_with(user, PUBLISHED)
    (old,) = world.containers(WEB.full_name)
    async with record_failures(world, port=PUBLISHED.port) as failures:
        await deploy(user, replace(PUBLISHED, fails=UNPROBED_500), status=1)
        await world.sleep(5)
    assert len(failures) / 4 < 30, len(failures)
    assert world.containers(WEB.full_name) == [old]


@case
async def a_warm_up_with_errors_needs_a_start_period(user):
    web = replace(WEB_WITH_DATA, host="", port=8080)
    await start_with(user, web)
    slow = replace(web, fails=visitors.FOR_45_S)
    assert "give its health check a start_period" in await deploy(user, slow, status=1)
    await deploy(user, replace(slow, start_period="30s"))


@case
async def a_backend_with_data_returns_unless_it_has_another_image(user):
    world, web = user.world, replace(WEB, calls="api", check_interval="1s")
    api = replace(API, volume="uploads")
    await start_with(user, web, api, STORE)
    output = await deploy(user, web, replace(api, fails=UNPROBED_500), replace(STORE, build=2, setting=2), status=1)
    assert "have the new version: shop_store" in output, output
    assert output.endswith(WORKS), output
    assert serving_settings(world, STORE) == {"2"}


@case
async def a_failed_fix_says_that_the_site_is_still_down(user):
    web = replace(WEB, check_interval="1s")
    still_down = f"shop is still down at {URL}, as before this deployment"
    for others, ending in (((), ""), ((replace(web, name="blog", host="blog.test"),), ". Its other addresses work")):
        await start_with(user, web, *others)
        await deploy(user, replace(web, fails=visitors.WITH_500), *others, options=[ALLOW])
        output = await deploy(user, replace(web, build=2, broken=True), *others, status=1)
        assert output.endswith(f"{still_down}{ending}\n"), output
        await deploy(user, web, *others)


@case
async def a_site_that_gives_500_is_restored_while_a_host_stays_down(user):
    world, web = user.world, replace(WEB, node="m2")
    cache = replace(lastingfaults.CACHE, node="w1")
    await start_with(user, web, WORKER, cache)
    lastingfaults.lose_host_of_cache(user)
    await world.sleep(lastingfaults.NOTICED_S)
    broken = replace(web, setting=2, fails=UNPROBED_500)
    await deploy(user, broken, replace(WORKER, setting=2), cache, options=["--atomic"], status=1)
    assert request(world) == 200
    assert serving_settings(world, WORKER) == {"1"}
    assert (await last_revision(world))["Result"] == "reverted"
    await deploy(user, replace(web, setting=3), WORKER, cache, options=["--atomic"])


@case
async def a_changed_backend_that_breaks_an_unchanged_site_is_rolled_back(user):
    web = replace(WEB, calls="api", depends_on=("api",))
    await start_with(user, web, API)
    output = await deploy(user, web, replace(API, setting=2, fails=UNPROBED_500), status=1)
    assert "shop_api: rolled back" in output, output
    assert request(user.world) == 200


@case
async def a_backend_without_a_check_may_migrate_for_three_minutes(user):
    web, api = replace(WEB, calls="api"), replace(API, starts=behaviors.QUICKLY, has_check=False)
    await start_with(user, web, api)
    await deploy(user, web, replace(api, starts=behaviors.MIGRATES))
    assert request(user.world) == 200


@case
async def a_migration_on_data_outlasts_the_time_limit_of_the_verdict(user):
    world = user.world
    store = Service("store", "db", volume="data", dataset="store", port=5432, starts=behaviors.QUICKLY, has_check=False)
    await start_with(user, WEB, store)
    options = ["--atomic", "--timeout=70"]
    output = await deploy(user, WEB, replace(store, starts=behaviors.MIGRATES), options=options, status=1)
    assert "shop_store: is left running" in output, output
    assert [found.env["STARTS"] for found in world.containers(store.full_name)] == [behaviors.MIGRATES]


@case
async def a_published_port_that_refuses_is_rolled_back(user):
    await start_with(user, PUBLISHED)
    async with record_failures(user.world, port=PUBLISHED.port) as failures:
        output = await deploy(user, replace(PUBLISHED, setting=2, listens="loopback"), status=1)
    assert "Let it listen on 0.0.0.0:80" in output, output
    assert failures == []
    assert serving_settings(user.world, WEB) == {"1"}
    await deploy(user, replace(PUBLISHED, setting=2, listens="loopback"), options=[ALLOW])
    await deploy(user, replace(PUBLISHED, setting=3, listens="loopback"))  # it was closed before


@case
async def a_port_with_an_address_is_checked_like_one_without(user):
    for address in ("0.0.0.0", user.world.hosts["w1"].address):
        web = replace(PUBLISHED, port_address=address, order="stop-first")
        await start_with(user, web)
        await deploy(user, replace(web, setting=2))
        output = await deploy(user, replace(web, setting=3, fails=visitors.WITH_500), status=1)
        assert "port 8080/tcp worked before it" in output, output
        assert serving_settings(user.world, WEB) == {"2"}


@case
async def a_page_that_becomes_an_error_is_rolled_back_and_a_login_is_not(user):
    web = replace(WEB, check_interval="1s")
    await start_with(user, web)
    for fails, text in ((visitors.WITH_404, "404 Not Found"), (visitors.WITH_LOOP, "a redirect loop")):
        output = await deploy(user, replace(web, setting=2, fails=fails), status=1)
        assert text in output, output
        assert request(user.world) == 200
    await deploy(user, replace(web, setting=2, fails=visitors.WITH_401))


@case
async def a_rollback_may_return_to_a_version_without_the_page(user):
    web = replace(WEB, check_interval="1s")
    await start_with(user, replace(web, fails=visitors.WITH_404))
    await deploy(user, replace(web, setting=2, fails=visitors.WITH_404))
    await deploy(user, replace(web, setting=3))
    result = await user.world.shoal("rollback", STACK)
    assert (result.status, request(user.world)) == (0, 404), result.output


@case
async def a_published_port_gets_no_early_connection_and_no_500_while_a_host_stays_down(user):
    world, web = user.world, replace(PUBLISHED, node="m2", check_interval="", has_check=False)
    cache = replace(lastingfaults.CACHE, node="w1")
    await start_with(user, web, cache)
    lastingfaults.lose_host_of_cache(user)
    await world.sleep(lastingfaults.NOTICED_S)
    async with record_failures(world, port=web.port) as failures:
        await deploy(user, replace(web, setting=2, listens="late"), cache)
    assert failures == []
    output = await deploy(user, replace(web, setting=3, fails=UNPROBED_500), cache, status=1)
    assert "port 8080/tcp worked before it" in output, output
    assert serving_settings(world, WEB) == {"2"}


@case
async def what_is_broken_on_purpose_or_was_broken_before_passes(user):
    web = replace(WEB, calls="api", check_interval="1s")
    await start_with(user, web, API)
    await deploy(user, replace(web, setting=2, in_maintenance=True), API)
    await deploy(user, web, API)
    await deploy(user, replace(web, setting=3), replace(API, replicas=0))
    await deploy(user, replace(web, setting=4), replace(API, replicas=1))
    await deploy(user, replace(web, fails=visitors.WITH_500), API, options=[ALLOW])
    await deploy(user, replace(web, fails=visitors.WITH_500), replace(API, setting=2))


@case
async def a_rename_that_breaks_the_site_is_undone(user):
    await start_with(user, WEB)
    await deploy(user, replace(WEB, name="site", fails=visitors.WITH_500), status=1)
    assert request(user.world) == 200
    assert {found.service for found in user.world.containers() if not found.stopping} == {WEB.full_name}


@case
async def the_last_lines_name_what_goes_away_and_the_nodes_with_data(user):
    web = replace(WEB_WITH_DATA, port=8080, node="m2", check_interval="1s")
    await start_with(user, web)
    output = " ".join((await deploy(user, replace(web, host="other.example.com", port=0))).split())
    for text in (f"{SITE} will no longer be served", f"{SITE} is no longer served", "8080/tcp is no longer published"):
        assert text in output, output
    assert "shop_web has its data on m2" in output, output


@case
async def the_start_period_of_a_database_extends_the_wait_by_a_minute_at_most(user):
    world = user.world
    store = Service("store", "db", volume="data", dataset="store", starts=behaviors.QUICKLY, start_period="10m")
    await start_with(user, WEB_WITH_DATA, store)
    async with record_failures(world) as failures:
        await deploy(user, replace(WEB_WITH_DATA, fails=UNPROBED_500), replace(store, setting=2), status=1)
    assert len(failures) / 4 < 95, len(failures)
    await deploy(user, WEB_WITH_DATA, replace(store, starts=behaviors.SETS_UP))


@case
async def a_removal_fails_only_if_it_breaks_a_remaining_address(user):
    web = replace(WEB, calls="api", check_interval="1s")
    await start_with(user, web, API, WORKER, replace(web, name="blog", host="blog.test"))
    assert (await deploy(user, web, API)).endswith("shop is deployed\n")
    output = await deploy(user, web, status=1)
    assert output.endswith(f"shop_api: rolled back{WORKS}"), output
    await deploy(user, web, options=[ALLOW])


@case
async def the_plan_does_not_call_a_failed_job_finished(user):
    job = Service("migrate", "job", restart="no")
    web = replace(WEB, check_interval="1s", depends_on=("migrate",))
    await start_with(user, web, job)
    services = replace(web, setting=2), replace(job, build=2, broken=True)
    await deploy(user, *services, status=1)
    assert "does not run again" not in await deploy(user, *services, status=1)
    await deploy(user, web, job)
    assert "does not run again" in await deploy(user, replace(web, setting=3), job)


# --- migrations -------------------------------------------------------------------------------------------------------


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


# --- ports of routes --------------------------------------------------------------------------------------------------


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


# --- interruptions ----------------------------------------------------------------------------------------------------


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
