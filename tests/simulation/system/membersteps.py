"""Services and steps for the cases of `shoal.volumes=replicated`."""

import asyncio
import contextlib
from dataclasses import replace

from tests.simulation.system import behaviors, lastingfaults
from tests.simulation.system.degraded import start_with
from tests.simulation.system.project import BACKUP_SECRET, REPOSITORY, Service

WEB = Service("web", "web")
MEMBERS = Service("db", "member", replicas=3, volume="data", replicated=True, starts=behaviors.QUICKLY, setting=1)
BACKED_UP = replace(MEMBERS, backed_up=True)
NAME = MEMBERS.full_name
WAITS = "fewer than 2 members would serve"
REPOSITORY_OPTIONS = (f"--repository={REPOSITORY}", f"--secret={BACKUP_SECRET}")


def members(world):
    """Returns the serving containers by slot."""
    return {int(container.slot): container for container in world.containers(NAME) if container.serving}


def rows_path(container):
    return container.host.volume_path(container.data_volume) / "rows"


def write_rows(world, text):
    """Each member gets its own text, so that a test can tell whose data a volume has."""
    for slot, container in members(world).items():
        rows_path(container).write_text(f"{text} of {slot}")
        container.host.disk.sync_file(rows_path(container))


def read_rows(world):
    paths = {slot: rows_path(container) for slot, container in members(world).items()}
    return {slot: path.read_text() if path.exists() else "" for slot, path in paths.items()}


async def shoal(world, *words, status=0):
    command = await world.shoal(*words)
    assert command.status == status, command.output
    return command.output


@contextlib.asynccontextmanager
async def record_serving(world):
    """Yields a list with each new set of serving slots."""
    history = [set(members(world))]

    async def watch():
        while True:
            if (slots := set(members(world))) != history[-1]:
                history.append(slots)
            await asyncio.sleep(0.1)

    watcher = world.user.spawn(watch())
    yield history
    watcher.cancel()


async def start_with_a_member_on_the_worker(user, service=MEMBERS):
    """Leaves m1 free. Returns the slot of the worker's member."""
    world = user.world
    await world.docker("node", "update", "--availability", "pause", "m1")
    await start_with(user, WEB, service)
    await world.docker("node", "update", "--availability", "active", "m1")
    write_rows(world, "rows")
    return next(slot for slot, container in members(world).items() if container.host.name == "w1")


async def lose_worker(user):
    user.power_off(user.world.hosts["w1"])
    await user.world.sleep(lastingfaults.NOTICED_S)


async def remove_worker(user):
    """For good, so the end of the run does not start it again."""
    await user.world.docker("node", "rm", "--force", "w1")
    del user.faults["power w1"], user.world.hosts["w1"]


def break_member(world, slot):
    world.crashing_slots[NAME] = {str(slot)}
    world.kill(members(world)[slot])
