"""Steps with a version of the site that starts well, and then fails its visitors."""

import asyncio

from tests.simulation.system import visitors
from tests.simulation.system.datasteps import harmless, is_sound
from tests.simulation.system.project import SITE, STACK
from tests.simulation.system.steps import step
from tests.simulation.system.user import CALM_S

SINCE = 17000
TAKEOVERS_SINCE = 23000
PAGES_SINCE = 24000
TAKEOVER_S = 400
"""For the lock to expire, and for the three phases of a deployment."""
GUARANTEE = "success is true"


async def find_site(user):
    """Returns None unless all is well."""
    web = user.world.project.with_role("web")[0]
    is_served = visitors.request(user.world, user.world.default_manager(), f"http://{SITE}") == 200
    return web if is_served and not web.canary and not web.starts and await is_sound(user) else None


async def deploy_with(user, web, *options, manager=None, accident=None, **changes):
    world = user.world
    world.project = world.project.with_changed(world.project.named(web.name), **changes)
    world.note(f"# edit {web.name}: {changes}")
    user.replayable = False
    return await user.deploy(*options, host=manager, accident=accident)


@step(2, since=SINCE)
async def version_that_fails_late(user, rng):
    await _deploy_broken(user, rng, [visitors.WITH_500, visitors.AFTER_12_S])


@step(1, since=PAGES_SINCE)
async def version_without_its_page(user, rng):
    await _deploy_broken(user, rng, [visitors.WITH_404, visitors.WITH_LOOP])


async def _deploy_broken(user, rng, failures):
    if (web := await find_site(user)) is None:
        return
    user.had_trouble = True
    fails = rng.choice(failures)
    command = await deploy_with(user, web, *rng.choice([[], ["--atomic"]]), fails=fails, check_interval="30s")
    if user.is_calm():
        user.require(command.status != 0, GUARANTEE, f"a version that fails {fails} was deployed")
        status = visitors.request(user.world, user.world.default_manager(), f"http://{SITE}")
        user.require(status == 200, GUARANTEE, f"the site gives {status} after the rollback:\n{command.output}")
    await deploy_with(user, web, fails="", check_interval=web.check_interval)


@step(1, since=SINCE)
async def version_with_a_closed_route(user, rng):
    if (web := await find_site(user)) is None or web.debug_port:
        return
    async with harmless(user, "a route whose port is closed"):
        await deploy_with(user, web, debug_port="closed")
        await deploy_with(user, web, setting=web.setting + 1)


async def await_leader(world):
    """Returns the stack's last revision once no verdict is to come."""
    began_s = world.now_s
    while True:
        history = await world.inspect(f"/swarm/stacks/{STACK}/revisions")
        if history is not None and history["Lock"] is None and not history["Revisions"][-1]["AwaitsLeader"]:
            return history["Revisions"][-1]
        assert world.now_s - began_s < TAKEOVER_S, f"the leader gives no verdict: {history}"
        await asyncio.sleep(5)


@step(2, since=TAKEOVERS_SINCE)
async def abandoned_deployment(user, rng):
    """The client, or its manager, is killed at any request after the revision has begun."""
    world = user.world
    if (web := await find_site(user)) is None:
        return
    fails, kills_manager = rng.choice(["", visitors.WITH_500]), rng.random() < 0.4
    host, requests = rng.choice(world.working_managers()), []
    # Most requests are polls, so the few that change something are counted by themselves.
    kind, number = rng.choice([("POST", rng.randint(1, 12)), ("", rng.randint(1, 400))])

    def kill(command, line):
        is_counted = line.startswith(kind) and not (kind and line.endswith(("/progress", "/responses")))
        if (requests and is_counted) or (line.startswith("POST") and line.endswith("/revisions")):
            requests.append(line)
            if len(requests) == number + 1:
                world.note(
                    f"# at {line.partition('?')[0]}: {'its manager' if kills_manager else 'the client'} is killed"
                )
                if not kills_manager:
                    command.kill()
                user.begin_fault("daemon", "# the daemon ends", f"script/lab start {host.name}", host.start_daemon)
                host.kill_daemon()

    options = rng.choice([[], ["--atomic"]])
    await deploy_with(user, web, *options, manager=host, accident=kill, fails=fails, setting=web.setting + 1)
    revision = await await_leader(world)
    if "daemon" in user.faults:
        await user.end_fault("daemon")
    await world.sleep(CALM_S)
    status = visitors.request(world, world.default_manager(), f"http://{SITE}")
    user.require(status == 200, GUARANTEE, f"the site gives {status} after the verdict {revision}")
    if not fails:
        is_incomplete = revision["Result"] == "interrupted" and revision["Failure"]["NotDeployed"]
        user.require(
            revision["Result"] == "succeeded" or is_incomplete, GUARANTEE, f"a healthy version has got {revision}"
        )
    await deploy_with(user, web, fails="")
