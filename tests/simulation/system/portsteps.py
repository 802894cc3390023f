"""Steps with a version of the site that does not accept the proxy's connections, or only after a while."""

import asyncio
import contextlib

from tests.simulation.system.datasteps import harmless, is_sound
from tests.simulation.system.steps import step

SINCE = 14000
RESPONDS = "deployed means served"


def _has_a_server(world):
    return any(container.role == "web" and container.serving for container in world.containers())


@contextlib.asynccontextmanager
async def _always_served(user, what):
    world, gaps = user.world, []

    async def watch():
        while True:
            gaps.extend([] if _has_a_server(world) else [world.now_s])
            await asyncio.sleep(0.2)

    watcher = world.user.spawn(watch())
    yield
    watcher.cancel()
    web = world.project.with_role("web")[0]
    if web.order == "stop-first" or web.volume or web.uploads or web.has_time_zone:
        gaps = [] if _has_a_server(world) else gaps  # its old task stops first, so it must only be back
    user.require(
        not gaps or not user.is_calm(), RESPONDS, f"during or after {what}, no task of the site accepted connections"
    )


async def _site(user):
    """None unless all is well."""
    web = user.world.project.with_role("web")[0]
    return web if not web.canary and _has_a_server(user.world) and await is_sound(user) else None


async def _deploy_with(user, web, listens, *options):
    user.world.project = user.world.project.with_changed(user.world.project.named(web.name), listens=listens)
    user.world.note(f"# edit {web.name}: it listens {listens or 'as before'}")
    return await user.deploy(*options)


@step(2, since=SINCE)
async def version_that_does_not_listen(user, rng):
    if (web := await _site(user)) is None:
        return
    user.had_trouble = True
    async with _always_served(user, "an update to a version that listens on 127.0.0.1"):
        command = await _deploy_with(user, web, "loopback", *rng.choice([[], ["--atomic"], ["--timeout=15"]]))
    user.require(command.status != 0, RESPONDS, "a version that listens on 127.0.0.1 was deployed")
    is_named = "listens on 127.0.0.1:80" in command.output
    user.require(is_named or not user.is_calm(), RESPONDS, f"the error does not name the address:\n{command.output}")
    await _deploy_with(user, web, "")


@step(1, since=SINCE)
async def version_that_starts_slowly(user, rng):
    if (web := await _site(user)) is None:
        return
    async with harmless(user, "a slow start"), _always_served(user, "a slow start"):
        await _deploy_with(user, web, "late", "--timeout=300")
    await _deploy_with(user, web, "")
