"""Steps with a version of the site that starts well, and then fails its visitors."""

from __future__ import annotations

from tests.simulation.system import visitors
from tests.simulation.system.datasteps import harmless, is_sound
from tests.simulation.system.project import SITE
from tests.simulation.system.steps import step

SINCE = 17000
GUARANTEE = "success is true"


async def _find_site(user):
    """Returns None unless all is well."""
    web = user.world.project.with_role("web")[0]
    is_served = visitors.request(user.world, user.world.default_manager(), f"http://{SITE}") == 200
    return web if is_served and not web.canary and not web.starts and await is_sound(user) else None


async def _deploy_with(user, web, *options, **changes):
    world = user.world
    world.project = world.project.with_changed(world.project.named(web.name), **changes)
    world.note(f"# edit {web.name}: {changes}")
    user.replayable = False
    return await user.deploy(*options)


@step(2, since=SINCE)
async def version_that_fails_late(user, rng):
    if (web := await _find_site(user)) is None:
        return
    user.had_trouble = True
    fails = rng.choice([visitors.WITH_500, visitors.AFTER_12_S])
    command = await _deploy_with(user, web, *rng.choice([[], ["--atomic"]]), fails=fails, check_interval="30s")
    if user.is_calm():
        user.require(command.status != 0, GUARANTEE, f"a version that fails {fails} was deployed")
        status = visitors.request(user.world, user.world.default_manager(), f"http://{SITE}")
        user.require(status == 200, GUARANTEE, f"the site gives {status} after the rollback:\n{command.output}")
    await _deploy_with(user, web, fails="", check_interval=web.check_interval)


@step(1, since=SINCE)
async def version_with_a_closed_route(user, rng):
    if (web := await _find_site(user)) is None or web.debug_port:
        return
    async with harmless(user, "a route whose port is closed"):
        await _deploy_with(user, web, debug_port="closed")
        await _deploy_with(user, web, setting=web.setting + 1)
