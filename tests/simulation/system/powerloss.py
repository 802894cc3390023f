"""A host loses power while it receives a database's volume, or just after.
`python -m tests.simulation.system.powerloss CASE` plays one case, in a process of its own."""

import asyncio
import sys
from dataclasses import replace
from functools import partial

from base import faultpoint
from tests.simulation.system.cases import play_case
from tests.simulation.system.containers import ROWS
from tests.simulation.system.loop import current_process
from tests.simulation.system.project import Project, Service

DATABASE = Service("store", "db", volume="data", dataset="store", moves=True)
SEED_WITH_A_WORKER = 3
WITHIN_S = 180


async def _deploy(user, database=DATABASE):
    """Returns the database's host and rows, once its standby copy is complete."""
    user.world.project = Project((Service("web", "web"), database))
    assert (await user.deploy("--prune", "--allow-empty-volumes")).status == 0
    await user.world.sleep(20)
    host, rows = await _running_database(user.world)
    assert rows
    return host, rows


async def _running_database(world):
    for _ in range(WITHIN_S):
        for container in world.containers(DATABASE.full_name):
            return container.host, (container.host.volume_path(container.data_volume) / ROWS).read_text()
        await asyncio.sleep(1)
    raise AssertionError("the database does not start")


async def _power_off_at(user, point):
    """Returns the host whose daemon was the first to reach this point of `base/faultpoint.py`."""

    def reach(name):
        if name == point and not reached.done():
            current_process().alive = False  # its other callbacks may be due before this task
            reached.set_result(current_process().computer)

    reached, faultpoint.reach = user.world.loop.create_future(), reach
    await asyncio.wait([reached], timeout=WITHIN_S)
    assert reached.done(), f"no daemon has reached {point}"
    user.power_off(reached.result())
    return reached.result()


async def _power_on(user, host):
    await user.world.sleep(2)  # before the managers give the node up, so that it goes on with what its disk has
    await user.end_fault(f"power {host.name}")


async def _interrupt(user, command, point):
    async with asyncio.TaskGroup() as group:
        group.create_task(command)
        await _power_on(user, await _power_off_at(user, point))


async def _require_rows(world, rows):
    """Returns the database's host."""
    await world.until_quiet()
    host, found = await _running_database(world)
    assert found.startswith(rows), f"the database has lost rows: it had {rows!r}, and has {found!r}"
    return host


async def move(user, point):
    source, rows = await _deploy(user)
    await _interrupt(user, user.world.shoal("volume", "move", DATABASE.full_name), point)
    assert await _require_rows(user.world, rows) is not source, "the move has not finished"


async def failover(user, point):
    source, rows = await _deploy(user)
    await _interrupt(user, user.return_to_older_data(DATABASE, "failover", "--force"), point)
    assert await _require_rows(user.world, rows) is not source, "the failover has not finished"


async def refresh(user, point):
    """The source is lost at the same moment, so no later refresh can repair the standby copy."""
    source, rows = await _deploy(user)
    standby = await _power_off_at(user, point)
    user.power_off(source)
    await _power_on(user, standby)
    await user.world.sleep(60)
    command = await user.return_to_older_data(DATABASE, "failover")
    assert command.status == 0, command.output
    assert await _require_rows(user.world, rows) is standby


async def restore(user):
    """Into a volume that no database opens before the power fails, because that would sync its file."""
    database = replace(DATABASE, moves=False, backed_up=True)
    host, rows = await _deploy(user, database)
    await user.back_up(database)
    while not user.world.repository.snapshots:  # the command is refused while a scheduled backup is under way
        await asyncio.sleep(1)
    earlier = set(host.volume_names())
    command = await user.world.shoal("volume", "restore", database.full_name)
    assert command.status == 0, command.output
    user.power_off(host)
    await _power_on(user, host)
    [restored] = set(host.volume_names()) - earlier
    assert (host.volume_path(restored) / ROWS).read_text() == rows, "the restored volume has lost rows"


POINTS = {
    move: ("copy.received", "copy.complete", "copy.created", "copy.installed"),
    failover: ("copy.created", "copy.installed"),
    refresh: ("copy.received", "copy.complete"),
}
CASES = {f"{case.__name__}-{point}": partial(case, point=point) for case in POINTS for point in POINTS[case]}
CASES["restore"] = restore

if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
