"""A stack stores its values: `shoal env` with lost requests, killed clients and a value that crashes the program.

The checker "values stay" looks at the containers: none has a local value, or one that the swarm cannot give back.
"""

import base64
import contextlib
from dataclasses import replace

from tests.simulation.system.accidents import only_reads
from tests.simulation.system.datasteps import harmless, is_sound
from tests.simulation.system.project import STACK
from tests.simulation.system.steps import step
from tests.simulation.system.user import TIMEOUT

SINCE = 19000
GUARANTEE = "values stay"
LOCAL = "outdated"
ACCIDENTS = ("lose request", "lose response", "kill client")


def accident_at(kind, target):
    """At the first request that changes `target`."""
    pending = [kind]

    def at_request(command, request):
        if not pending or not request.startswith("POST") or target not in request or only_reads(request):
            return None
        if pending.pop() == "kill client":
            command.kill()
        return kind

    return at_request


async def _env(user, *words, accident=None):
    return await user.world.shoal("env", *words, f"--stack={STACK}", TIMEOUT, accident=accident)


async def check(user, expected=None):
    """`expected`: the value that a successful command has promised."""
    world = user.world
    view = await world.inspect(f"/swarm/stacks/{STACK}/values")
    stored = [value for value in view["Values"] if value.get("Name") == "API_KEY"]
    versions = [base64.b64decode(value["Data"]).decode() for value in stored]
    containers = [container for container in world.containers() if container.role == "web" and not container.stopping]
    running = {container.env["API_KEY"] for container in containers}
    user.require(running and running <= set(versions) - {LOCAL}, GUARANTEE, f"{running} run, and {versions} are stored")
    if expected is not None:
        text = f"the value should be {expected}, but {running} run, and {versions[-1]} is stored"
        user.require(running == {expected} == {versions[-1]}, GUARANTEE, text)


@contextlib.asynccontextmanager
async def storing_values(user, accident=None):
    """The stack has stored the value `first`, and its local file has another one. Afterwards it stores nothing."""
    world = user.world
    user.replayable = False
    with contextlib.chdir(world.project_directory):
        world.project = replace(world.project, api_key="first")
        await user.deploy()
        if accident is not None:
            await _env(user, "import", accident=accident)
        async with harmless(user, "an import"), user.without_side_effects("an import, and a deployment after it"):
            await _env(user, "import")
            world.project = replace(world.project, api_key=LOCAL)
            await user.deploy()
        await check(user, "first")
        yield
        await _env(user, "clear", "--yes")
        world.project = replace(world.project, api_key="")
        await user.deploy()


async def set_value(user, value, accident=None):
    """An interrupted command is completed by the same one."""
    if accident is not None:
        await _env(user, "set", f"API_KEY={value}", accident=accident)
        await check(user)
    others = [container for container in user.world.containers() if container.role in ("worker", "db")]
    command = await _env(user, "set", f"API_KEY={value}")
    user.require(command.status == 0, "harmless steps pass", f"a new value has failed:\n{command.output}")
    user.require(all(container.running for container in others), "no side effects", "a value has stopped other tasks")
    await check(user, value)


async def move_file(user, old, new, accident=None):
    async with harmless(user, "a rename of a stored file"), user.without_side_effects("a rename of a stored file"):
        await _env(user, "mv", old, new, accident=accident)
    view = await user.world.inspect(f"/swarm/stacks/{STACK}/values")
    user.require(view["EnvFiles"] == [new], GUARANTEE, f"{view['EnvFiles']} are stored, and not {new}")


async def set_crashing(user, present):
    user.had_trouble = True
    command = await _env(user, "set", "API_KEY=bad", "CRASH=1")
    user.require(command.status != 0, "success is true", "a value that crashes the program was accepted")
    await check(user, present)


async def roll_back_code(user, present):
    """The deployment before the rollback has another value than the one that stays."""
    world, web = user.world, user.world.project.with_role("web")[0]
    await set_value(user, f"{present}-revoked")
    await set_value(user, present)
    history = await world.inspect(f"/swarm/stacks/{STACK}/revisions")
    world.project = world.project.with_changed(web, setting=web.setting + 1)
    await user.deploy()
    await world.shoal("rollback", STACK, str(history["Revisions"][-2]["Number"]), TIMEOUT)
    user.deployed = None
    await check(user, present)


@step(2, since=SINCE)
async def stored_values(user, rng):
    world = user.world
    if not await is_sound(user) or any(service.canary or service.starts for service in world.project.services):
        return

    def draw(*targets):
        kind, target = rng.choice(ACCIDENTS), rng.choice(targets)
        user.had_trouble |= kind == "kill client"
        return accident_at(kind, target) if rng.random() < 0.6 else None

    async with storing_values(user, draw("/values")):
        await set_value(user, "second", draw("/values", "/revisions", "/update", "/result"))
        if rng.random() < 0.5:
            await set_crashing(user, "second")
        if rng.random() < 0.5:
            await roll_back_code(user, "second")
