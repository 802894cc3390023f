"""Fixed cases for the time in which something is broken. `python -m tests.simulation.system.degraded CASE` plays one,
in a process of its own."""

import asyncio
import contextlib
import random
import sys
from dataclasses import replace

from tests.simulation.system import availability, behaviors, lastingfaults
from tests.simulation.system.availability import is_serving
from tests.simulation.system.cases import play_case
from tests.simulation.system.lastingfaults import CACHE
from tests.simulation.system.outages import SENT_WITHIN_S
from tests.simulation.system.project import SITE, STACK, Project, Service

SEED_WITH_A_WORKER = 3
WEB = Service("web", "web", starts=behaviors.QUICKLY, depends_on=("cache",))
WEB_WITH_DATA = replace(WEB, volume="uploads", node="m2")
WORKER = Service("worker", "worker", starts=behaviors.QUICKLY)
DATABASE = Service("store", "db", volume="data", dataset="store", starts=behaviors.RECOVERS, node="w1")
CACHE_ON_WORKER = replace(CACHE, node="w1")
FIRST_MINUTE_S = 60
RESTART_S = 10
"""For a task that nothing holds back, with its first health check."""
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


async def deploy(user, *services, options=(), status=0, allow_empty=True):
    world = user.world
    world.project, user.had_trouble = Project(services), True
    consent = ["--allow-empty-volumes"] if allow_empty else []
    command = await world.shoal("deploy", "--prune", *consent, *options, host=world.hosts["m1"])
    assert command.status == status, command.output
    return command.output


async def start_with(user, *services):
    """In place of the stack that the seed has drawn."""
    await user.world.shoal("rm", STACK, "--yes", "--volumes")
    user.deployed = None
    await deploy(user, *services)
    await user.world.sleep(15)


async def time_until_serving(world, service, limit_s=600):
    began_s = world.now_s
    while not is_serving(world, service.full_name):
        assert world.now_s - began_s < limit_s, f"no task of {service.name} serves after {limit_s} s"
        await asyncio.sleep(0.5)
    return world.now_s - began_s


@contextlib.asynccontextmanager
async def record_outage(world, service):
    """Yields a list with an entry for each half second without a serving task."""
    gaps = []

    async def watch():
        while True:
            if not is_serving(world, service.full_name):
                gaps.append(world.now_s)
            await asyncio.sleep(0.5)

    watcher = world.user.spawn(watch())
    yield gaps
    watcher.cancel()


def kill(world, service):
    for container in world.containers(service.full_name):
        world.kill(container)


def started_containers(world, service):
    """Also those that have ended, as far as the task history keeps them."""
    containers = [container for host in world.hosts.values() for container in host.containers.all.values()]
    return [found for found in containers if found.service == service.full_name and found.status != "created"]


def serving_settings(world, service):
    return {container.env.get("SETTING") for container in world.containers(service.full_name) if container.serving}


def messages(world):
    return "\n".join(message.text for message in world.receivers.hook.messages)


def resolutions(world):
    return [message.text for message in world.receivers.hook.messages if message.is_resolution]


# --- dependencies -----------------------------------------------------------------------------------------------------


@case
async def a_crashed_site_restarts_beside_a_broken_cache(user):
    world = user.world
    await start_with(user, WEB, CACHE)
    lastingfaults.break_cache(user)
    await world.sleep(FIRST_MINUTE_S + 10)
    kill(world, WEB)
    await time_until_serving(world, WEB, RESTART_S)


@case
async def a_site_waits_for_a_lost_cache_for_one_minute(user):
    world = user.world
    await start_with(user, replace(WEB, node="m2"), CACHE_ON_WORKER)
    lastingfaults.lose_host_of_cache(user)
    await world.sleep(lastingfaults.NOTICED_S)
    kill(world, WEB)
    waited_s = await time_until_serving(world, WEB, FIRST_MINUTE_S)
    assert waited_s > 2 * RESTART_S, waited_s


@case
async def a_site_that_loses_its_node_with_the_cache_returns(user):
    world = user.world
    await _start_on_one_node(user, WEB)
    lastingfaults.lose_host_of_cache(user)
    await time_until_serving(world, WEB, lastingfaults.NOTICED_S + FIRST_MINUTE_S + RESTART_S)


@case
async def a_drain_stops_no_task_for_a_successor_that_waits(user):
    world, web = user.world, replace(WEB, order="stop-first")
    await _start_on_one_node(user, web)
    async with record_outage(world, web) as gaps:
        user.drained = "w1"
        await world.docker("node", "update", "--availability", "drain", "w1")
        await world.sleep(FIRST_MINUTE_S + 2 * RESTART_S)
    assert len(gaps) / 2 < RESTART_S, gaps
    assert [container.host.name for container in world.containers(web.full_name)] != ["w1"]


async def _start_on_one_node(user, web):
    await start_with(user, replace(web, node="w1"), CACHE_ON_WORKER)
    await deploy(user, web, CACHE_ON_WORKER)
    assert [container.host.name for container in user.world.containers(web.full_name)] == ["w1"]


@case
async def one_serving_task_of_a_dependency_is_enough(user):
    world, web = user.world, replace(WEB, depends_on=(), after="worker", node="m2")
    await start_with(user, web, replace(WORKER, replicas=4, max_per_node=1))
    user.power_off(world.hosts["w1"])
    await world.sleep(lastingfaults.NOTICED_S)
    kill(world, web)
    await time_until_serving(world, web, RESTART_S)


@case
async def a_label_by_hand_waits_without_a_limit_and_is_reported(user):
    world, worker = user.world, replace(WORKER, after="cache", node="m2")
    await start_with(user, replace(WEB, depends_on=()), worker, CACHE_ON_WORKER)
    lastingfaults.lose_host_of_cache(user)
    await world.sleep(lastingfaults.NOTICED_S)
    kill(world, worker)
    await world.sleep(SENT_WITHIN_S)
    assert "shop_worker is down: waiting for service shop_cache" in messages(world), messages(world)
    problems = await world.inspect("/swarm/troubles")
    (root,) = [problem for problem in problems if problem["Key"].startswith("node-down/")]
    assert "shop_worker is down" in [consequence["What"] for consequence in root["Consequences"]], problems
    await world.sleep(300)
    assert not world.containers(worker.full_name)


@case
async def an_update_keeps_the_old_task_while_its_successor_would_wait(user):
    world, worker = user.world, replace(WORKER, after="cache", node="m2")
    await start_with(user, replace(WEB, depends_on=()), worker, CACHE_ON_WORKER)
    lastingfaults.lose_host_of_cache(user)
    await world.sleep(lastingfaults.NOTICED_S)
    async with record_outage(world, worker) as gaps:
        services = replace(WEB, depends_on=()), replace(worker, setting=2), CACHE_ON_WORKER
        output = await deploy(user, *services, options=["--timeout=100"], status=1)
    assert not gaps
    assert "waiting for service shop_cache" in output, output
    await user.end_passing_faults()
    await world.sleep(40)
    assert serving_settings(world, worker) == {"2"}


async def _lose_all_power(user):
    """The database's host stays off."""
    world = user.world
    web = replace(WEB, depends_on=("store",), node="m2")
    await start_with(user, web, replace(DATABASE, starts=behaviors.QUICKLY))
    for host in world.hosts.values():
        user.power_off(host)
    await world.sleep(20)
    for name in ("m1", "m2", "m3"):
        await user.end_fault(f"power {name}")
    return web


@case
async def after_a_power_loss_the_site_starts_after_a_late_database(user):
    world, web = user.world, await _lose_all_power(user)
    await world.sleep(40)
    assert not world.containers(web.full_name)
    await user.end_fault("power w1")
    while not world.containers(web.full_name):
        await asyncio.sleep(0.1)
    assert is_serving(world, DATABASE.full_name)


@case
async def after_a_power_loss_the_site_starts_without_a_lost_database(user):
    web = await _lose_all_power(user)
    waited_s = await time_until_serving(user.world, web, FIRST_MINUTE_S + 2 * RESTART_S)
    assert waited_s > FIRST_MINUTE_S, waited_s


@case
async def a_new_version_waits_for_a_dependency_of_its_deployment(user):
    world, web = user.world, replace(WEB, depends_on=("store",), needs="store")
    await start_with(user, replace(WORKER, name="other"))
    await deploy(user, web, replace(DATABASE, starts=behaviors.MIGRATES), options=["--detach"])
    await time_until_serving(world, web, behaviors.MIGRATION_S + 2 * RESTART_S)
    assert len(started_containers(world, web)) == 1


@case
async def a_failed_job_holds_back_only_a_new_version(user):
    world, job = user.world, Service("migrate", "job", restart="no")
    web = replace(WEB, depends_on=("migrate",), order="stop-first")
    await start_with(user, web, job)
    async with record_outage(world, web) as gaps:
        await deploy(user, replace(web, setting=2), replace(job, broken=True), options=["--detach"])
        await world.sleep(2 * FIRST_MINUTE_S)
    assert not gaps
    await deploy(user, web, replace(job, broken=True), options=["--detach"])
    kill(world, web)
    await time_until_serving(world, web, RESTART_S)
    await deploy(user, web, job)


# --- slow starts ------------------------------------------------------------------------------------------------------


@case
async def a_slow_recovery_finishes_and_is_reported(user):
    world = user.world
    await start_with(user, replace(WEB, depends_on=()), DATABASE)
    kill(world, DATABASE)
    await time_until_serving(world, DATABASE, behaviors.RECOVERY_S + RESTART_S)
    assert len(started_containers(world, DATABASE)) == 2
    assert "shop_store is down" in messages(world), messages(world)
    await world.sleep(SENT_WITHIN_S)
    assert resolutions(world)


@case
async def a_slow_recovery_finishes_with_a_new_memory_limit(user):
    world = user.world
    await start_with(user, replace(WEB, depends_on=()), DATABASE)
    kill(world, DATABASE)
    await world.sleep(40)
    await deploy(user, replace(WEB, depends_on=()), replace(DATABASE, memory=64 << 20), options=["--atomic"])
    assert is_serving(world, DATABASE.full_name)


@case
async def a_task_that_was_healthy_and_turns_unhealthy_is_replaced(user):
    world, database = user.world, replace(DATABASE, starts=behaviors.QUICKLY)
    await start_with(user, replace(WEB, depends_on=()), database)
    (container,) = world.containers(database.full_name)
    container.health = "unhealthy"
    container.notify()
    await time_until_serving(world, database, 2 * RESTART_S)
    assert not container.running


@case
async def a_long_migration_finishes(user):
    world = user.world
    await start_with(user, WEB_WITH_DATA)
    output = await deploy(user, replace(WEB_WITH_DATA, starts=behaviors.MIGRATES, setting=2))
    assert "has opened no port yet" in output, output
    assert "waiting up to 600 s" in output, output
    assert serving_settings(world, WEB) == {"2"}
    assert len(started_containers(world, WEB)) == 2


@case
async def a_version_without_data_that_never_listens_is_rolled_back(user):
    await start_with(user, WEB)
    async with record_outage(user.world, WEB) as gaps:
        output = await deploy(user, replace(WEB, starts=behaviors.NEVER), options=["--timeout=60"], status=1)
    assert "shop_web: rolled back" in output, output
    assert not gaps


async def _leave_migration_running(user, *options):
    world = user.world
    await start_with(user, WEB_WITH_DATA)
    migrating = replace(WEB_WITH_DATA, starts=behaviors.MIGRATES, setting=2)
    output = await deploy(user, migrating, options=["--timeout=60", *options], status=1)
    assert f"shoal rollback {STACK}" in output, output
    (container,) = world.containers(WEB.full_name)
    assert container.env["SETTING"] == "2"
    return container


@case
async def a_migration_outlasts_the_time_limit_of_an_atomic_deployment(user):
    container = await _leave_migration_running(user, "--atomic")
    await time_until_serving(user.world, WEB, behaviors.MIGRATION_S)
    assert container.serving


@case
async def the_named_rollback_ends_a_migration_that_was_left_running(user):
    await _leave_migration_running(user)
    command = await user.world.shoal("rollback", STACK)
    assert command.status == 0, command.output
    assert serving_settings(user.world, WEB) == {None}


@case
async def an_atomic_deployment_restores_a_migrating_service_only_after_its_start(user):
    world = user.world
    await start_with(user, WEB_WITH_DATA, WORKER)
    services = replace(WEB_WITH_DATA, starts=behaviors.SETS_UP, setting=2), replace(WORKER, broken=True)
    await deploy(user, *services, options=["--atomic"], status=1)
    (migrated,) = [found for found in started_containers(world, WEB) if found.env.get("SETTING") == "2"]
    assert migrated.is_ready
    assert serving_settings(world, WEB) == {None}


async def _fails_quickly(user, service, starts):
    world = user.world
    await start_with(user, service)
    began_s = world.now_s
    output = await deploy(user, replace(service, starts=starts, setting=2), status=1)
    assert "failed, rolled back" in output, output
    assert world.now_s - began_s < 30
    assert serving_settings(world, service) == {None}


@case
async def a_version_that_listens_and_fails_its_check_is_rolled_back(user):
    await _fails_quickly(user, WEB_WITH_DATA, behaviors.UNHEALTHY)


@case
async def a_worker_that_fails_its_check_is_rolled_back(user):
    await _fails_quickly(user, WORKER, behaviors.NEVER)


@case
async def a_version_without_the_program_of_its_check_is_rolled_back(user):
    await _fails_quickly(user, WEB_WITH_DATA, behaviors.WITHOUT_CHECK)


@case
async def a_new_service_with_data_and_without_the_program_of_its_check_fails_quickly(user):
    await start_with(user, WEB)
    began_s = user.world.now_s
    await deploy(user, WEB, replace(DATABASE, starts=behaviors.WITHOUT_CHECK), status=1)
    assert user.world.now_s - began_s < 60  # a new service fails with its third task


@case
async def a_new_service_may_exit_until_its_new_database_is_up(user):
    database = replace(DATABASE, starts=behaviors.SETS_UP, has_check=False)
    application = replace(WORKER, depends_on=("store",), needs="store")
    await start_with(user, database, application, replace(WEB, depends_on=("worker",)))
    assert is_serving(user.world, WEB.full_name)


@case
async def a_version_that_never_listens_is_rolled_back_without_a_client(user):
    world, web = user.world, replace(WEB, order="stop-first")
    await start_with(user, web)
    await deploy(user, replace(web, starts=behaviors.NEVER), options=["--detach"])
    await world.sleep(30)
    waited_s = await time_until_serving(world, web, 620)
    assert waited_s > 550, waited_s


# --- deployments ------------------------------------------------------------------------------------------------------


def warnings_in(output):
    return [line for line in output.splitlines() if line.lower().startswith("warning")]


@case
async def a_fix_with_a_volume_deploys_while_the_host_of_the_cache_is_down(user):
    world = user.world
    await start_with(user, WEB_WITH_DATA, CACHE_ON_WORKER)
    lastingfaults.lose_host_of_cache(user)
    await world.sleep(lastingfaults.NOTICED_S)
    async with record_outage(world, WEB) as gaps:
        output = await deploy(user, replace(WEB_WITH_DATA, setting=2), CACHE_ON_WORKER, options=["--atomic"])
    assert serving_settings(world, WEB) == {"2"}
    assert len(gaps) / 2 < RESTART_S, gaps
    assert len([line for line in warnings_in(output) if "shop_cache" in line]) == 1, output


@case
async def a_fix_deploys_beside_a_broken_cache_and_leaves_it_alone(user):
    world = user.world
    await start_with(user, WEB, CACHE)
    lastingfaults.break_cache(user)
    await world.sleep(FIRST_MINUTE_S + 10)
    before = await world.inspect(f"/services/{CACHE.full_name}")
    await deploy(user, replace(WEB, setting=2), CACHE, options=["--atomic"])
    assert serving_settings(world, WEB) == {"2"}
    assert (await world.inspect(f"/services/{CACHE.full_name}"))["Spec"] == before["Spec"]


@case
async def a_fix_reaches_every_replica_that_has_a_node(user):
    """Whichever slot was on the lost host."""
    world, web = user.world, replace(WEB, replicas=4, max_per_node=1)
    await start_with(user, web)
    for setting, name in enumerate(("m2", "m3", "w1"), start=2):
        user.power_off(world.hosts[name])
        await world.sleep(lastingfaults.NOTICED_S)
        output = await deploy(user, replace(web, setting=setting), options=["--atomic"])
        assert serving_settings(world, web) == {str(setting)}
        assert len([line for line in warnings_in(output) if name in line]) == 1, output
        await user.end_passing_faults()
        await world.sleep(40)
        assert [found.env["SETTING"] for found in world.containers(web.full_name)] == [str(setting)] * 4


@case
async def a_bad_version_fails_while_a_host_is_down(user):
    world, web = user.world, replace(WEB, replicas=4, max_per_node=1)
    await start_with(user, web)
    user.power_off(world.hosts["w1"])
    await world.sleep(lastingfaults.NOTICED_S)
    output = await deploy(user, replace(web, broken=True), status=1)
    assert "failed, rolled back" in output, output
    assert len([found for found in world.containers(web.full_name) if found.serving]) == 3


@case
async def a_repeated_deployment_fails_again_and_holds_its_dependents_back(user):
    await start_with(user, WEB)
    cache = replace(CACHE, broken=True, starts=behaviors.QUICKLY)
    for _ in range(2):
        output = await deploy(user, replace(WEB, setting=2), cache, status=1)
        assert "not deployed: shop_web" in output, output
    assert serving_settings(user.world, WEB) == {None}


@case
async def a_fix_of_a_broken_service_fails_if_it_does_not_help(user):
    await start_with(user, WEB, CACHE)
    lastingfaults.break_cache(user)
    await user.world.sleep(30)
    await deploy(user, WEB, replace(CACHE, setting=2), status=1)


@case
async def scaling_up_without_room_fails_and_scaling_down_does_not(user):
    web = replace(WEB, replicas=4, max_per_node=1)
    await start_with(user, web)
    for _ in range(2):
        output = await deploy(user, replace(web, replicas=5), status=1)
        assert "no node fits" in output, output
    await deploy(user, replace(web, replicas=2))
    await deploy(user, replace(web, replicas=0))
    await deploy(user, web)


@case
async def a_bad_version_for_a_lost_host_is_rolled_back_when_the_host_returns(user):
    world, database = user.world, replace(DATABASE, starts=behaviors.QUICKLY)
    await start_with(user, replace(WEB, node="m2"), database)
    user.power_off(world.hosts["w1"])
    await world.sleep(lastingfaults.NOTICED_S)
    for setting, status in ((2, 1), (3, 0)):  # the first is live but broken, and the second leaves the database alone
        services = replace(WEB, node="m2", setting=setting), replace(database, broken=True)
        await deploy(user, *services, options=["--atomic"], status=status)
    await user.end_passing_faults()
    await world.sleep(30)
    await time_until_serving(world, database, 60)


@case
async def a_first_published_port_is_awaited_like_any_update(user):
    world, worker = user.world, replace(WORKER, replicas=9, order="stop-first")
    await start_with(user, WEB, worker)
    world.crashing_slots[worker.full_name] = ("9",)
    await deploy(user, WEB, replace(worker, port=8080), status=1)
    world.crashing_slots.clear()


@case
async def a_fix_deploys_after_a_failed_repair_of_the_cache(user):
    world = user.world
    await start_with(user, WEB, CACHE)
    lastingfaults.break_cache(user)
    await world.sleep(30)
    await deploy(user, WEB, replace(CACHE, setting=2), status=1)
    await deploy(user, replace(WEB, setting=2), CACHE, options=["--atomic"])
    assert serving_settings(world, WEB) == {"2"}


@case
async def a_fix_deploys_although_the_restart_of_a_given_up_service_fails(user):
    world, cache = user.world, replace(CACHE, restart="on-failure:1")
    await start_with(user, WEB, cache)
    lastingfaults.break_cache(user)
    await world.sleep(FIRST_MINUTE_S + 10)
    await deploy(user, replace(WEB, setting=2), cache, options=["--atomic"])
    assert serving_settings(world, WEB) == {"2"}
    await user.end_passing_faults()
    await deploy(user, replace(WEB, setting=2), cache)
    assert is_serving(world, cache.full_name)


# --- alerts -----------------------------------------------------------------------------------------------------------


@case
async def a_repair_that_does_not_help_resolves_nothing(user):
    world, web = user.world, replace(WEB, depends_on=())
    cache = replace(CACHE, starts=behaviors.QUICKLY)
    await start_with(user, web, cache)
    lastingfaults.break_cache(user)
    await world.sleep(SENT_WITHIN_S)
    assert "and is down" in messages(world), messages(world)

    def end_crashes_with_update(command, request):
        if request.startswith("POST") and "/update" in request:
            world.crashing_slots.clear()

    # The new version no longer exits, but never becomes healthy.
    world.project = Project((web, replace(cache, starts=behaviors.NEVER)))
    await world.shoal("deploy", "--detach", host=world.hosts["m1"], accident=end_crashes_with_update)
    await world.sleep(400)
    assert not resolutions(world), messages(world)
    assert "shop_cache is down" in messages(world), messages(world)
    await deploy(user, web, cache)
    await world.sleep(SENT_WITHIN_S)
    assert resolutions(world)


@case
async def a_node_that_was_lost_earlier_is_not_blamed_for_a_slow_start(user):
    world, server = user.world, Service("api", "db", dataset="api", starts=behaviors.QUICKLY)
    await start_with(user, replace(WEB, node="m2"), replace(server, node="w1"))
    await deploy(user, replace(WEB, node="m2"), server)
    user.power_off(world.hosts["w1"])
    await world.sleep(FIRST_MINUTE_S)
    await deploy(user, replace(WEB, node="m2"), replace(server, starts=behaviors.MIGRATES), options=["--detach"])
    await world.sleep(SENT_WITHIN_S)
    causes = [problem["What"] for problem in await world.inspect("/swarm/troubles")]
    assert "shop_api is down" in causes, causes


@case
async def a_slow_first_start_is_no_fault(user):
    await start_with(user, WORKER)
    await deploy(user, WORKER, replace(WEB, starts=behaviors.MIGRATES), replace(DATABASE, starts=behaviors.MIGRATES))
    assert not messages(user.world), messages(user.world)


@case
async def a_new_site_that_turns_visitors_away_is_reported(user):
    world = user.world
    await start_with(user, WORKER)
    world.has_visitors_without_tasks = True
    await deploy(user, WORKER, replace(WEB, starts=behaviors.NEVER), options=["--detach"])
    await world.sleep(SENT_WITHIN_S)
    assert f"The site {SITE} is down" in messages(world), messages(world)
    assert "has opened no port yet" in messages(world), messages(world)
    await deploy(user, WORKER, WEB)


@case
async def a_label_by_hand_keeps_the_site_down(user):
    """Shows that the checker can fail."""
    await start_with(user, replace(WEB, after="cache", node="m2"), CACHE_ON_WORKER)
    lastingfaults.lose_host_of_cache(user)
    await user.world.sleep(lastingfaults.NOTICED_S)
    await lastingfaults.crash_service(user, random.Random(1))
    await availability.check(user, "after a crash")


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
