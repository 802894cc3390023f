"""Fixed cases for what the commands say is live. `python -m tests.simulation.system.versions CASE` plays one."""

import json
import sys
from dataclasses import replace

from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import SEED_WITH_A_WORKER, deploy, messages, start_with
from tests.simulation.system.project import STACK, Service
from tests.simulation.system.takeovers import API, WEB, WORKER, abandon, after_updates, list_problems
from tests.simulation.system.valuesteps import storing_values
from tests.simulation.system.verdictsteps import await_leader

MIGRATE = Service("migrate", "job", restart="no", uses_values=True)
AFTER_JOB = replace(WEB, depends_on=("migrate",))
MIXED = f"the services of {STACK} run different commits"
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


async def read_commits(world):
    reports = json.loads((await world.shoal("status", STACK, "--json")).output)
    return {report["Name"].removeprefix(f"{STACK}_"): report["Commits"] for report in reports}


async def set_values(user, *words, status=0):
    user.had_trouble, user.deployed = True, None
    command = await user.world.shoal("env", "set", *words, f"--stack={STACK}")
    assert command.status == status, command.output
    return command.output


async def fail_to_deploy(user, *services, options=()):
    """Returns the commit."""
    world, user.had_trouble = user.world, True
    world.project = replace(world.project, services=services)
    command = await world.shoal("deploy", *options)
    assert command.status == 1, command.output
    return world.project.commit


def press_ctrl_c(command):
    raise KeyboardInterrupt


async def read_spec(world, name):
    return (await world.inspect(f"/services/{STACK}_{name}"))["Spec"]


@case
async def a_worker_keeps_the_commit_of_a_failed_deployment(user):
    world, web = user.world, replace(WEB, depends_on=("worker",))
    await start_with(user, web, WORKER, API)
    world.project = replace(world.project, is_tracked=True)
    async with storing_values(user):
        good = world.project
        (old,) = (await read_commits(world))["web"]
        assert MIXED not in await list_problems(world)
        broken = replace(web, needs="db"), replace(WORKER, build=2), API
        await fail_to_deploy(user, *broken, options=["--atomic"])
        assert await read_commits(world) == {"web": [old], "worker": [old], "api": [old]}
        new = await fail_to_deploy(user, *broken)
        await world.sleep(30)
        mixture = {"web": [old], "worker": [new], "api": [old]}
        assert await read_commits(world) == mixture
        assert f"{MIXED}: {old} (api, web), {new} (worker)" in await list_problems(world)
        output = await set_values(user, "API_KEY=second")
        assert MIXED in output
        assert "has not succeeded. To complete it, run shoal deploy" in output, output
        assert await read_commits(world) == mixture
        history = (await world.shoal("history", STACK)).output
        assert MIXED in history
        number = (await world.inspect(f"/swarm/stacks/{STACK}/revisions"))["Revisions"][-1]["Number"]
        assert f"{old}, {new}" in history.splitlines()[-1], history
        world.project = good
        await user.deploy()
        assert await read_commits(world) == {name: [good.commit] for name in mixture}
        await world.shoal("rollback", STACK, str(number))
        user.deployed = None
        assert await read_commits(world) == mixture


@case
async def a_deployment_without_a_change_ends_a_mixture(user):
    world = user.world
    await start_with(user, WEB, WORKER)
    world.project = replace(world.project, is_tracked=True)
    await user.deploy()
    world.project = replace(world.project, services=(replace(WEB, setting=2), WORKER))
    await world.shoal("deploy", STACK, "web")
    assert MIXED in await list_problems(world)
    await user.deploy()
    assert await read_commits(world) == {"web": [world.project.commit], "worker": [world.project.commit]}


@case
async def a_usual_update_prints_at_most_20_lines(user):
    world, database = user.world, Service("store", "db", volume="data", dataset="store")
    built = AFTER_JOB, MIGRATE, WORKER, Service("report", "job")
    await start_with(user, database, *built)
    async with storing_values(user):
        services = database, *(replace(service, build=2) for service in built)
        world.project = replace(world.project, services=services, is_tracked=True, api_key="first")
        output = (await user.deploy()).output
        assert output.count("another build") == len(built), output
        assert len(output.splitlines()) <= 20, output


@case
async def a_job_does_not_keep_a_rejected_value(user):
    world = user.world
    await start_with(user, AFTER_JOB, MIGRATE)
    async with storing_values(user):
        job, web = await read_spec(world, "migrate"), await read_spec(world, "web")
        output = await set_values(user, "CRASH=1", status=1)
        assert "shop_migrate: has run again with the earlier values" in output, output
        assert (await read_spec(world, "migrate"))["TaskTemplate"] == job["TaskTemplate"]
        assert (await read_spec(world, "web"))["Labels"] == web["Labels"]
        await world.sleep(60)
        assert "fault" not in await list_problems(world)
        await set_values(user, "API_KEY=second")
        # The job keeps what a rollback undoes, but must not run with it.
        await set_values(user, "API_KEY=revoked")
        await world.shoal("rollback", STACK)
        await set_values(user, "CRASH=1", status=1)
        await set_values(user, "SPARE=1")
        assert "API_KEY=second" in (await read_spec(world, "migrate"))["TaskTemplate"]["ContainerSpec"]["Env"]


@case
async def a_value_does_not_complete_a_first_deployment(user):
    world = user.world
    await start_with(user, AFTER_JOB, MIGRATE)
    async with storing_values(user):
        good = world.project
        await world.shoal("rm", STACK, "--yes")
        user.deployed = None
        await world.sleep(30)
        await fail_to_deploy(user, AFTER_JOB, replace(MIGRATE, needs="db"))
        output = await set_values(user, "API_KEY=second")
        assert "has not created shop_web. No service was changed. Run shoal deploy" in output, output
        assert "succeeded" not in (await world.shoal("history", STACK)).output.splitlines()[-1]
        world.project = good
        await user.deploy()


@case
async def a_half_done_deployment_sends_an_alert_unless_it_was_cancelled(user):
    world, web = user.world, replace(WEB, depends_on=("api",))
    await start_with(user, web, API)
    for setting, accident in (2, after_updates(1, press_ctrl_c)), (3, after_updates(1)):
        services = replace(web, setting=setting), replace(API, setting=setting)
        await abandon(user, *services, accident=accident)
        await await_leader(world)
        await world.sleep(120)
        assert "has not deployed shop_web" in await list_problems(world)
        assert ("The deployment of shop is half done" in messages(world)) == (setting == 3), messages(world)
        await deploy(user, *services)
    await world.sleep(600)
    await world.shoal("rollback", STACK, accident=after_updates(1))
    user.deployed = None
    await world.sleep(150)
    assert "The rollback of shop is half done" in messages(world), messages(world)
    await deploy(user, *services)
    assert "half done" not in await list_problems(world)


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
