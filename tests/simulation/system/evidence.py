"""Fixed cases for the rule that success needs evidence. `python -m tests.simulation.system.evidence CASE` plays one, in
a process of its own."""

import sys
from dataclasses import replace
from unittest import mock

import msgspec

from tests.simulation.system import behaviors, lastingfaults, visitors
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import SEED_WITH_A_WORKER, deploy, serving_settings, start_with
from tests.simulation.system.evidencesteps import fail_once, managers_of_0_10_0
from tests.simulation.system.heldtasks import deploy_unnoticed
from tests.simulation.system.project import STACK, Project, Service
from tests.simulation.system.takeovers import abandon
from tests.simulation.system.verdicts import ALLOW, URL, WORKS, last_revision, request, took
from tests.simulation.system.verdictsteps import await_leader

WEB = Service("web", "web", setting=1)
BROKEN = replace(WEB, setting=2, fails=visitors.WITH_500)
API = Service("api", "web", host="", setting=1, starts=behaviors.QUICKLY, has_check=False, check_interval="")
WORKER = Service("worker", "worker", setting=1)
LIVE_BUT_BROKEN = "shop is live but broken"
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


async def remove_stack(user):
    await user.world.shoal("rm", STACK, "--yes", "--volumes")
    user.deployed = None


async def read_history(world):
    return (await world.shoal("history", STACK)).output


@case
async def a_front_end_that_fails_first_does_not_hide_its_broken_backend(user):
    web = replace(WEB, calls="api", starts=behaviors.QUICKLY)
    await start_with(user, web, API)
    slow, broken = replace(web, setting=2, starts=behaviors.SETS_UP), replace(API, setting=2, fails=visitors.WITH_500)
    output = await deploy(user, slow, broken, status=1)
    assert "shop_web: failed, rolled back" in output, output
    assert output.endswith(f"shop_api: rolled back{WORKS}"), output
    assert request(user.world) == 200


@case
async def a_connection_to_the_old_backend_does_not_hide_a_broken_one(user):
    world, web = user.world, replace(WEB, calls="api", depends_on=("api",))
    api = replace(API, fails=behaviors.IGNORES_SIGTERM)

    def call_the_oldest_backend(container, status):
        oldest = min(world.containers(API.full_name), key=lambda found: found.started_ns)
        return 500 if container.service == web.full_name and oldest.env["SETTING"] == "3" else status

    await start_with(user, web, api)
    world.glitch = call_the_oldest_backend
    assert "waiting for the old tasks of shop_api to exit" in await deploy(user, web, replace(api, setting=2))
    assert len(world.containers(API.full_name)) == 1
    output = await deploy(user, web, replace(api, setting=3), status=1)
    assert output.endswith(f"shop_api: rolled back{WORKS}"), output


@case
async def one_bad_response_of_the_old_version_ends_no_check(user):
    for status in (500, 503, visitors.HANGS):
        await start_with(user, replace(WEB, order="stop-first"))
        with fail_once(user.world, 1, status):
            await deploy(user, replace(BROKEN, order="stop-first"), status=1)
        assert request(user.world) == 200
        await deploy(user, WEB)
        with fail_once(user.world, 2, status):  # the node's request
            await deploy_unnoticed(user, BROKEN, status=1)


@case
async def a_renamed_host_is_compared_with_its_old_name(user):
    web = replace(WEB, fails=visitors.FOR_OTHER_HOSTS)
    await start_with(user, web)
    output = await deploy(user, replace(web, host="store.example.com"), status=1)
    assert "http://store.example.com replaces a name that worked" in output, output
    assert request(user.world) == 200
    output = await deploy(user, replace(web, host="store.example.com", setting=2), status=1)
    assert "it gets no traffic, because http://store.example.com gives 400" in output, output
    await deploy(user, replace(WEB, host="store.example.com"))
    await deploy(user, WEB)


@case
async def a_password_hides_no_error_of_a_version_that_stops_first(user):
    web = replace(WEB, order="stop-first", is_protected=True)
    await start_with(user, web)
    output = await deploy(user, replace(web, setting=2, fails=visitors.WITH_500), status=1)
    assert "and the old version gave no 5xx before" in output, output
    output = await deploy(user, replace(web, setting=2, fails=visitors.WITH_500_FOR_VISITORS), status=1)
    assert f"{URL} (behind its access rule) worked before it" in output, output
    assert serving_settings(user.world, web) == {"1"}
    await deploy(user, replace(web, setting=2, fails=visitors.BEHIND_LOGIN), status=1)
    await deploy(user, replace(web, setting=2, fails=visitors.WITH_404))
    await deploy(user, WEB)


@case
async def a_first_deployment_that_gives_500_is_live_but_broken_until_a_check_passes(user):
    world, web = user.world, replace(WEB, fails=visitors.FOR_45_S)
    await remove_stack(user)
    output = await deploy(user, web, WORKER, options=["--atomic"], status=1)
    assert f"{LIVE_BUT_BROKEN}\n{URL} gives 500 Internal Server Error" in output, output
    assert serving_settings(world, web) == {"1"}
    assert "live but broken" in await read_history(world)
    await deploy(user, web, WORKER)
    assert (await last_revision(world))["Result"] == "succeeded"
    assert "live but broken" not in await read_history(world)


@case
async def a_hot_fix_stays_and_is_checked_again(user):
    world = user.world
    await start_with(user, WEB, WORKER)
    await deploy(user, BROKEN, WORKER, options=[ALLOW])
    with took(world, 0, 5):
        await deploy(user, BROKEN, WORKER)
    fix = replace(BROKEN, setting=3)
    for options in (["--atomic"], [], ["--service=worker"]):
        assert LIVE_BUT_BROKEN in await deploy(user, fix, WORKER, options=options, status=1)
        assert serving_settings(world, WEB) == {"3"}
    await deploy(user, replace(WEB, setting=4), WORKER)


@case
async def a_fix_behind_an_unchanged_front_end_needs_evidence(user):
    web, broken = replace(WEB, calls="api"), replace(API, fails=visitors.WITH_500)
    await start_with(user, web, API)
    await deploy(user, web, broken, options=[ALLOW])
    assert LIVE_BUT_BROKEN in await deploy(user, web, replace(broken, setting=2), status=1)
    await deploy(user, web, replace(API, setting=3))


@case
async def a_first_deployment_behind_a_password_needs_evidence(user):
    await remove_stack(user)
    output = await deploy(user, replace(BROKEN, is_protected=True), status=1)
    assert f"{LIVE_BUT_BROKEN}\n{URL} (behind its access rule) gives 500" in output, output
    await deploy(user, replace(BROKEN, is_protected=True, fails=visitors.WITH_404))
    await deploy(user, WEB)


@case
async def a_first_deployment_that_was_late_is_checked_when_it_is_repeated(user):
    web = replace(BROKEN, starts=behaviors.SETS_UP)
    await remove_stack(user)
    await deploy(user, web, options=["--timeout=10"], status=1)
    await user.world.sleep(60)
    assert LIVE_BUT_BROKEN in await deploy(user, web, status=1)
    await deploy(user, WEB)


@case
async def a_worker_that_is_scaled_to_0_ends_no_check(user):
    for order in ("start-first", "stop-first"):
        await start_with(user, replace(WEB, order=order), WORKER)
        output = await deploy(user, replace(BROKEN, order=order), replace(WORKER, replicas=0), status=1)
        assert "it gets no traffic" in output, output
        assert request(user.world) == 200


@case
async def the_last_line_names_an_outage_that_another_services_change_has_not_ended(user):
    await start_with(user, WEB, WORKER)
    await deploy(user, BROKEN, WORKER, options=[ALLOW])
    output = await deploy(user, BROKEN, replace(WORKER, setting=2))
    assert output.endswith(f"shop is deployed, but is still down at {URL}, as before this deployment\n"), output
    assert (await deploy(user, WEB, WORKER)).endswith("shop is deployed\n")


@case
async def the_leader_reports_a_first_deployment_that_is_live_but_broken(user):
    def kill_after_the_creation(command, line):
        if line.endswith("/progress"):
            command.kill()

    await remove_stack(user)
    await abandon(user, BROKEN, options=["--atomic"], accident=kill_after_the_creation)
    revision = await await_leader(user.world)
    assert revision["Failure"]["Reason"][0] == LIVE_BUT_BROKEN, revision
    await user.world.sleep(60)
    assert any(f"{URL} gives 500" in message.text for message in user.world.receivers.hook.messages)
    await abandon(user, BROKEN, accident=kill_after_the_creation)  # it only repeats the check
    assert (await await_leader(user.world))["Result"] == "submitted"
    await deploy(user, WEB)


@case
async def a_change_that_no_replica_has_run_is_no_success(user):
    cache = replace(lastingfaults.CACHE, node="w1")
    web = replace(WEB, node="m2")
    await start_with(user, web, cache)
    lastingfaults.lose_host_of_cache(user)
    await user.world.sleep(lastingfaults.NOTICED_S)
    for _ in range(2):
        output = await deploy(user, web, replace(cache, setting=2), options=["--atomic"], status=1)
        assert "shop_cache: no replica of the new version has run" in output, output
    await deploy(user, replace(web, setting=2), replace(cache, setting=2))


@case
async def the_app_behind_a_routed_front_end_is_updated_without_a_failed_request(user):
    web = replace(WEB, calls="api", depends_on=("api",))
    await start_with(user, web, replace(API, order="stop-first"))
    (old,) = user.world.containers(API.full_name)
    await deploy(user, web, API)
    assert user.world.containers(API.full_name) == [old]
    await deploy_unnoticed(user, web, replace(API, setting=2, starts=behaviors.SETS_UP))


@case
async def the_last_line_names_the_job_that_may_have_broken_the_restored_version(user):
    def break_the_old_version(command, line):
        if "/update" in line:
            world.glitch = lambda container, status: 500

    world, job = user.world, Service("migrate", "job", restart="no")
    web = replace(WEB, depends_on=("migrate",), order="stop-first")
    await start_with(user, web, job)
    world.project = Project([replace(web, setting=2), replace(job, build=2)])
    command = await world.shoal("deploy", accident=break_the_old_version)
    last_line = command.output.splitlines()[-1]
    assert "the job shop_migrate" in last_line, command.output
    assert last_line.endswith("Deploy a fix"), command.output


@case
async def promote_waits_and_the_history_records_a_canary_that_fails_later(user):
    world, web = user.world, replace(WEB, replicas=2, canary=True, monitor="20s")
    await start_with(user, web)
    await deploy(user, replace(web, setting=2))
    assert (await world.shoal("promote", web.full_name)).status == 0
    assert serving_settings(world, web) == {"2"}
    await deploy(user, replace(web, setting=3))
    assert "has failed since" not in await read_history(world)
    world.kill(next(found for found in world.containers(web.full_name) if found.env["SETTING"] == "3"))
    await world.sleep(30)
    assert "the canary of shop_web has failed since" in await read_history(world)
    await deploy(user, replace(web, setting=4, canary=False))
    assert (await read_history(world)).count("the canary of shop_web has failed since") == 1


@case
async def a_promotion_that_breaks_the_site_is_no_success(user):
    world, web, api = user.world, replace(WEB, replicas=2, canary=True), replace(API, replicas=2, canary=True)
    front = replace(WEB, calls="api")
    for others, service in (((), web), ((front,), api)):
        await start_with(user, *others, service)
        await deploy(user, *others, replace(service, setting=2, fails=visitors.WITH_500), options=[ALLOW])
        command = await world.shoal("promote", service.full_name)
        assert command.status == 1, command.output
        assert f"is promoted, but broken\n{URL} gives 50" in command.output, command.output
        assert (await world.shoal("rollback", STACK)).status == 0
        assert request(world) == 200
        await remove_stack(user)
    await deploy(user, WEB)


@case
async def the_summary_counts_the_errors_of_only_the_new_version(user):
    world, networks = user.world, user.world.hosts["m1"].networks
    errors = {"1": 7, "2": 0, "3": 12}

    def report_errors(report=networks.http_proxy_usage):
        tasks = {found.name.rpartition(".")[2]: found.env["SETTING"] for found in world.containers(WEB.full_name)}
        return msgspec.structs.replace(report(), task_errors={key: errors[setting] for key, setting in tasks.items()})

    await start_with(user, WEB)
    with mock.patch.object(networks, "http_proxy_usage", report_errors):
        assert "5xx" not in await deploy(user, replace(WEB, setting=2))
        output = await deploy(user, replace(WEB, setting=3, check_interval="30s"))
    assert "its new version has given visitors 12 responses with a 5xx" in output, output


@case
async def readers_get_the_reasons_without_a_hidden_part(user):
    await start_with(user, WEB, WORKER)
    unprobed = replace(BROKEN, order="stop-first", fails=visitors.WITH_500_FOR_VISITORS)
    for services in ((BROKEN, WORKER), (unprobed, replace(WORKER, setting=2))):
        await deploy(user, *services, status=1)
        failure = (await last_revision(user.world))["Failure"]
        assert failure["PublicReason"] == failure["Reason"], failure


@case
async def managers_of_0_10_0_give_the_same_verdicts(user):
    world = user.world
    with managers_of_0_10_0():
        await start_with(user, WEB)
        await deploy(user, replace(BROKEN, fails=visitors.BEHIND_LOGIN), status=1)
        await abandon(user, replace(BROKEN, order="stop-first"))
        assert (await await_leader(world))["Result"] == "failed"
        assert request(world) == 200
        await deploy(user, BROKEN, options=[ALLOW])
        for _ in range(2):
            assert LIVE_BUT_BROKEN in await deploy(user, replace(BROKEN, setting=3), status=1)
        await deploy(user, WEB)


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
