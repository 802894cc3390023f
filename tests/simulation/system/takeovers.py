"""Fixed cases for a deployment whose client has gone. `python -m tests.simulation.system.takeovers CASE` plays one, in
a process of its own."""

import asyncio
import sys
from dataclasses import replace

from tests.simulation.system import behaviors, lastingfaults, visitors
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import SEED_WITH_A_WORKER, deploy, serving_settings, start_with
from tests.simulation.system.loop import Thread
from tests.simulation.system.project import STACK, Project, Service
from tests.simulation.system.verdicts import STORE, URL, last_revision, request
from tests.simulation.system.verdictsteps import await_leader

WEB = Service("web", "web", setting=1)
API = Service("api", "web", host="", check_interval="", setting=1)
WORKER = Service("worker", "worker", setting=1)
BROKEN = replace(WEB, setting=2, fails=visitors.WITH_500_FOR_VISITORS)
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


def after_updates(count, action=lambda command: command.kill()):
    """An accident at the first request after so many updates of services."""
    requests = []

    def at_request(command, line):
        if len(requests) == count:
            requests.append(line)
            action(command)
        elif "/update" in line:
            requests.append(line)

    return at_request


async def abandon(user, *services, options=(), updates=1, accident=None, host="m1"):
    world = user.world
    world.project, user.had_trouble = Project(services), True
    accident = accident or after_updates(updates)
    return await world.shoal("deploy", "--prune", *options, host=world.hosts[host], accident=accident)


async def list_problems(world):
    return (await world.shoal("status", STACK)).output


@case
async def a_check_that_cannot_run_is_a_fault_until_it_has_run(user):
    world = user.world
    await start_with(user, WEB)
    world.error_of_leader = "ModuleNotFoundError: No module named 'cli'"
    await abandon(user, replace(WEB, setting=2))
    await world.sleep(90)
    for _ in range(10):  # also while the leader holds the lock for another attempt
        report = await list_problems(world)
        assert f"fault: The interrupted deployment of {STACK} is not checked" in report, report
        assert "No module named 'cli'" in report
        await world.sleep(3)
    assert "the leader could not check it" in (await world.shoal("history", STACK)).output
    world.error_of_leader = ""
    assert (await await_leader(world))["Result"] == "succeeded"
    await world.sleep(10)
    assert "not checked" not in await list_problems(world)


@case
async def the_leader_rolls_back_a_site_that_gives_500(user):
    world = user.world
    await start_with(user, WEB, WORKER)
    await abandon(user, BROKEN, replace(WORKER, setting=2), updates=2)
    revision = await await_leader(world)
    assert (revision["Result"], revision["JudgedByLeader"]) == ("failed", True), revision
    assert revision["Addresses"] == {URL: "500 Internal Server Error"}
    assert request(world) == 200
    assert serving_settings(world, WORKER) == {"1"}
    assert revision["Failure"]["Reason"][-1] == "the addresses of shop work"
    await world.sleep(60)
    assert any("The deployment of shop has failed" in message.text for message in world.receivers.hook.messages)
    await deploy(user, replace(WEB, setting=3), WORKER)
    assert "has failed" not in await list_problems(world)


@case
async def the_leader_rolls_back_a_missing_page_and_a_500_behind_a_port(user):
    api = replace(API, port=8080)
    await start_with(user, WEB, api)
    await abandon(
        user,
        replace(BROKEN, fails=visitors.WITH_404_FOR_VISITORS, order="stop-first"),
        replace(api, fails=visitors.WITH_500_FOR_VISITORS),
        updates=2,
    )
    revision = await await_leader(user.world)
    assert revision["Addresses"] == {URL: "404 Not Found", "port 8080/tcp": "500 Internal Server Error"}, revision
    assert request(user.world) == visitors.request_port(user.world, user.world.hosts["m1"], 8080) == 200


@case
async def the_leader_rolls_back_a_worker_that_crashes_late_but_none_that_ends(user):
    world = user.world
    await start_with(user, WEB, WORKER)
    await abandon(user, replace(WEB, setting=2), replace(WORKER, setting=2, fails=visitors.AFTER_12_S), updates=2)
    revision = await await_leader(world)
    assert "shop_worker: rolled back" in revision["Failure"]["Reason"], revision
    assert [serving_settings(world, service) for service in (WEB, WORKER)] == [{"2"}, {"1"}]
    await abandon(user, replace(WEB, setting=2), replace(WORKER, fails=behaviors.ENDS_AFTER_8_S))
    assert (await await_leader(world))["Result"] == "succeeded"
    await deploy(user, WEB, WORKER)


@case
async def the_leader_restores_a_removed_backend_and_keeps_the_new_image_of_a_database(user):
    def kill_after_the_removal(command, line):
        if "/responses" in line and not world.containers(API.full_name):
            command.kill()

    world, web = user.world, replace(WEB, calls="api")
    await start_with(user, web, API, STORE)
    for store in (STORE, replace(STORE, build=2, setting=2)):
        await abandon(user, web, store, accident=kill_after_the_removal)
        revision = await await_leader(world)
        assert (revision["Result"], revision["JudgedByLeader"]) == ("failed", True), revision
        assert request(world) == 200
    assert serving_settings(world, STORE) == {"2"}
    await deploy(user, web, API, store)


@case
async def the_leader_rolls_back_a_site_that_was_scaled_meanwhile(user):
    world = user.world
    await start_with(user, WEB, WORKER)
    await abandon(user, BROKEN, WORKER, options=["--atomic"])
    await world.shoal("scale", f"{STACK}_web=3")
    revision = await await_leader(world)
    assert revision["Result"] == "reverted", revision
    assert request(world) == 200


async def deploy_after_a_broken_one(user, worker, *options):
    """The second command waits for the lock, so it takes over before the leader has a verdict."""
    world = user.world
    await abandon(user, BROKEN, WORKER)
    world.project = Project([BROKEN, worker])
    result = await world.shoal("deploy", *options)
    assert "the deployment of shop failed" in result.output, result.output
    assert request(world) == 200, result.output


@case
async def a_deployment_of_another_service_judges_the_interrupted_one(user):
    await start_with(user, WEB, WORKER)
    await deploy_after_a_broken_one(user, replace(WORKER, setting=2), "--service=worker")


@case
async def a_deployment_that_fails_itself_judges_the_interrupted_one(user):
    await start_with(user, WEB, WORKER)
    await deploy_after_a_broken_one(user, replace(WORKER, build=2, broken=True))


@case
async def an_interrupted_deployment_after_a_failed_one_is_undone(user):
    await start_with(user, WEB, WORKER)
    user.world.project, user.had_trouble = Project([replace(BROKEN, setting=3), WORKER]), True
    await user.world.shoal("deploy")
    await deploy_after_a_broken_one(user, replace(WORKER, setting=2))


@case
async def the_leader_restores_a_published_port_while_a_host_stays_down(user):
    world, web = user.world, replace(WEB, host="", port=8080, node="m2")
    cache = replace(lastingfaults.CACHE, node="w1")
    await start_with(user, web, WORKER, cache)
    lastingfaults.lose_host_of_cache(user)
    await world.sleep(lastingfaults.NOTICED_S)
    services = replace(web, setting=2, listens="loopback"), replace(WORKER, setting=2), cache
    await abandon(user, *services, options=["--atomic"], updates=2)
    assert (await await_leader(world))["Result"] == "reverted"
    assert serving_settings(world, web) == {"1"}
    assert serving_settings(world, WORKER) == {"1"}
    await abandon(user, replace(web, setting=3), WORKER, cache, options=["--atomic"])
    assert (await await_leader(world))["Result"] == "succeeded"


@case
async def a_healthy_deployment_stays_and_becomes_a_rollback_target(user):
    world, web = user.world, replace(WEB, has_secret=True)
    await start_with(user, web)
    world.project = replace(Project((replace(web, setting=2, build=2, port=8080),)), token=2)
    await world.shoal("deploy", "--atomic", host=world.hosts["m2"], accident=after_updates(1))
    revision = await await_leader(world)
    assert revision["Result"] == "succeeded", revision
    assert serving_settings(world, web) == {"2"}
    assert "deployment" not in await list_problems(world)
    await deploy(user, replace(web, setting=3))
    assert (await world.shoal("rollback", STACK)).status == 0
    assert serving_settings(world, web) == {"2"}


@case
async def a_long_monitor_time_fails_no_healthy_deployment(user):
    web = replace(WEB, check_interval="1s", monitor="90s")
    await start_with(user, web)
    await abandon(user, replace(web, setting=2), options=["--atomic", "--timeout=120"])
    assert (await await_leader(user.world))["Result"] == "succeeded"


@case
async def the_leader_sends_no_further_service_and_warns(user):
    world, web = user.world, replace(WEB, depends_on=("api",))
    await start_with(user, web, API)
    services = replace(web, setting=2), replace(API, setting=2)
    await abandon(user, *services, options=["--atomic"])
    assert (await await_leader(world))["Result"] == "interrupted"
    assert serving_settings(world, API) == {"2"}
    assert serving_settings(world, web) == {"1"}
    assert "has not deployed shop_web" in await list_problems(world)
    await deploy(user, *services)
    assert "has not deployed" not in await list_problems(world)


@case
async def atomic_restores_the_rest_after_the_managers_have_rolled_one_service_back(user):
    world = user.world
    await start_with(user, WEB, WORKER)
    await abandon(user, replace(WEB, setting=2), replace(WORKER, build=2, broken=True), options=["--atomic"], updates=2)
    revision = await await_leader(world)
    assert revision["Result"] == "reverted", revision
    assert "shop_worker: failed, rolled back" in revision["Failure"]["Reason"]
    assert serving_settings(world, WEB) == {"1"}


@case
async def a_deployment_after_ctrl_c_is_not_disturbed(user):
    def press_ctrl_c(command):
        raise KeyboardInterrupt

    world = user.world
    await start_with(user, WEB)
    command = await abandon(user, BROKEN, options=["--atomic"], accident=after_updates(1, press_ctrl_c))
    assert "The leader checks them" in command.output, command.output
    await world.sleep(20)
    assert [takeover.command.status for takeover in world.takeovers] == [None], "the leader is at work"
    output = await deploy(user, replace(WEB, setting=3))
    assert "waiting:" not in output, output
    await world.sleep(120)
    assert serving_settings(world, WEB) == {"3"}
    assert (await last_revision(world))["Result"] == "succeeded"


@case
async def two_cancelled_deployments_return_to_the_version_before_both(user):
    def press_ctrl_c(command):
        raise KeyboardInterrupt

    world = user.world
    await start_with(user, WEB)
    await abandon(user, BROKEN, accident=after_updates(1, press_ctrl_c))
    await world.sleep(8)
    await abandon(user, replace(BROKEN, setting=3))
    assert (await await_leader(world))["Result"] == "failed"
    assert serving_settings(world, WEB) == {"1"}


@case
async def the_next_leader_continues_after_the_manager_of_the_client_is_lost(user):
    world = user.world
    first = world.leader()
    await start_with(user, WEB, WORKER)
    services = BROKEN, replace(WORKER, setting=2)
    accident = after_updates(2, lambda command: first.kill_daemon())
    user.begin_fault("daemon", f"# {first.name} is killed", f"script/lab start {first.name}", first.start_daemon)
    began_s = world.now_s
    command = await abandon(user, *services, options=["--atomic"], accident=accident, host=first.name)
    assert "The leader checks them" in command.output, command.output
    assert world.now_s - began_s < 60
    await user.end_fault("daemon")
    second = world.leader()
    world.accident_of_leader = after_updates(1, lambda command: second.kill_daemon())
    while second.daemon_runs:
        await asyncio.sleep(1)
    user.begin_fault("daemon", f"# {second.name} is killed", f"script/lab start {second.name}", second.start_daemon)
    assert (await await_leader(world))["Result"] == "reverted"
    await user.end_fault("daemon")
    await world.sleep(20)  # that host stops its old task
    assert serving_settings(world, WEB) == {"1"}
    assert serving_settings(world, WORKER) == {"1"}


@case
async def the_leader_completes_a_restoration(user):
    world, web = user.world, replace(BROKEN, depends_on=("api",))
    await start_with(user, replace(WEB, depends_on=("api",)), API)
    await abandon(user, web, replace(API, setting=2), options=["--atomic"], updates=3)
    revision = await await_leader(world)
    assert revision["Result"] == "reverted", revision
    assert revision["Addresses"] == {URL: "500 Internal Server Error"}
    assert serving_settings(world, API) == {"1"}
    assert request(world) == 200


@case
async def a_hot_fix_ends_an_interrupted_restoration(user):
    world, web = user.world, replace(BROKEN, depends_on=("api",))
    await start_with(user, replace(WEB, depends_on=("api",)), API, WORKER)
    await abandon(user, web, replace(API, setting=2), WORKER, options=["--atomic"], updates=3)
    await world.docker("service", "update", "--detach", "--label-add", "by=hand", WORKER.full_name)
    revision = await await_leader(world)
    assert revision["Failure"]["Reason"][-1].endswith("another command has changed shop_worker"), revision
    assert serving_settings(world, web) == {"2"}
    await deploy(user, replace(WEB, setting=3), API, WORKER)


@case
async def a_client_that_returns_reads_the_result(user):
    def sleep(command):
        """As a laptop does: the thread that renews the lock gets nothing through either."""
        awake = world.loop.create_future()
        world.loop.call_later(50, awake.set_result, None)
        command.accident = lambda command, line: None if awake.done() else "lose request"
        Thread.wait(awake)

    world = user.world
    await start_with(user, WEB)
    command = await abandon(user, BROKEN, accident=after_updates(1, sleep))
    assert command.status == 1
    assert f"{URL} worked before it" in command.output, command.output
    assert "shop_web: rolled back" in command.output, command.output
    command = await abandon(user, replace(WEB, setting=3), accident=after_updates(1, sleep))
    assert command.status == 0, command.output
    assert (await last_revision(world))["JudgedByLeader"]


@case
async def the_leader_leaves_a_hot_fix_a_rollback_and_detach_alone(user):
    world = user.world
    await start_with(user, WEB, WORKER)
    await abandon(user, BROKEN, replace(WORKER, setting=2), options=["--atomic"], updates=2)
    await world.docker("service", "update", "--detach", "--label-add", "by=hand", WORKER.full_name)
    revision = await await_leader(world)
    assert "another command has changed shop_worker" in revision["Failure"]["Reason"][0]
    assert serving_settings(world, WEB) == {"2"}
    assert "was not checked" in await list_problems(world)
    await deploy(user, BROKEN, WORKER, options=["--detach"])
    await world.sleep(60)
    await deploy(user, WEB, WORKER)
    await world.shoal("rollback", STACK, accident=after_updates(1))
    await world.sleep(120)
    assert serving_settings(world, WEB) == {"2"}
    assert len(world.takeovers) == 1


@case
async def the_leader_leaves_a_migration_running_at_the_time_limit(user):
    world, web = user.world, replace(WEB, volume="uploads", starts=behaviors.QUICKLY)
    await start_with(user, web)
    migrating = replace(web, setting=2, starts=behaviors.LISTENS_AND_MIGRATES)
    await abandon(user, migrating, options=["--atomic", "--timeout=60"])
    revision = await await_leader(world)
    assert revision["Result"] == "failed", revision
    (container,) = world.containers(web.full_name)
    await world.sleep(behaviors.MIGRATION_S)
    assert container.serving


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
