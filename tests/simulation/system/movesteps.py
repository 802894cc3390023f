"""A step in which one deployment gives a published port to another service."""

from dataclasses import replace

from tests.simulation.system.datasteps import harmless, is_sound
from tests.simulation.system.project import Service
from tests.simulation.system.steps import step

SINCE = 150_000
PORT = 8090


@step(1, since=SINCE)
async def move_port(user, rng):
    world, project = user.world, user.world.project
    if not await is_sound(user):
        return
    giver = Service("giver", "web", replicas=1, host="")
    taker = replace(giver, name="taker")
    if rng.random() < 0.5:
        taker = replace(taker, depends_on=(giver.name,))
    else:
        giver = replace(giver, depends_on=(taker.name,))
    edits = [(replace(giver, port=PORT),), (replace(giver, setting=rng.randrange(2)), replace(taker, port=PORT)), ()]
    async with harmless(user, "the move of a port"):
        for services in edits:
            world.project = replace(project, services=(*project.services, *services))
            world.note(f"# edit the file: port {PORT} belongs to {services[-1].name if services else 'no service'}")
            await user.deploy("--prune")
