"""An address that breaks, and one that only seems to."""

import sys
from dataclasses import replace

from tests.simulation.system import behaviors, lastingfaults, visitors
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import SEED_WITH_A_WORKER, deploy, serving_settings, start_with
from tests.simulation.system.project import SITE, STACK, Service
from tests.simulation.system.verdicts import (
    ALLOW,
    API,
    PUBLISHED,
    STORE,
    UNPROBED_500,
    URL,
    WEB,
    WEB_WITH_DATA,
    WORKER,
    WORKS,
    last_revision,
    record_failures,
    request,
)

CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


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
    await deploy(user, replace(web, fails=visitors.WITH_500), API)
    # The backend may be the cause, so its change needs evidence that it has worked.
    output = await deploy(user, replace(web, fails=visitors.WITH_500), replace(API, setting=2), status=1)
    assert "live but broken" in output, output


class Postgres(Service):
    def compose_entry(self, *arguments):
        return super().compose_entry(*arguments) | {"image": "postgres"}


@case
async def a_renamed_database_with_another_image_does_not_return(user):
    world, store = user.world, Postgres(**vars(STORE))
    await start_with(user, WEB, store)
    broken = replace(WEB, setting=2, fails=UNPROBED_500)
    await deploy(user, broken, replace(store, name="renamed"), status=1)
    assert [found.service for found in world.containers() if found.role == "db"] == [store.full_name]
    upgraded = replace(store, name="upgraded", build=2)
    output = await deploy(user, broken, upgraded, status=1)
    assert request(world) == 200, output
    assert [found.service for found in world.containers() if found.role == "db"] == [upgraded.full_name], output


@case
async def atomic_starts_no_old_database_beside_a_renamed_one_that_upgrades_its_files(user):
    store = replace(
        Postgres(**vars(STORE)), port=5432, port_address="0.0.0.0", starts=behaviors.QUICKLY, has_check=False, node="w1"
    )
    await start_with(user, WEB, store)
    upgraded = replace(store, name="upgraded", build=2, starts=behaviors.LISTENS_AND_MIGRATES)
    broken = replace(WEB, setting=2, fails=UNPROBED_500)
    output = await deploy(user, broken, upgraded, options=["--atomic", "--timeout=70"], status=1)
    assert "shop_upgraded: is left running" in output, output
    assert request(user.world) == 200, output
    assert [found.service for found in user.world.containers() if found.role == "db"] == [upgraded.full_name], output


@case
async def renamed_services_that_share_uploads_return_together(user):
    web, worker = replace(WEB, volume="uploads"), replace(WORKER, volume="uploads")
    await start_with(user, web, worker)
    broken = replace(web, name="site", build=2, fails=UNPROBED_500)
    output = await deploy(user, broken, replace(worker, name="jobs", build=2), status=1)
    assert request(user.world) == 200, output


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


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
