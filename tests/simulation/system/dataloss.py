"""Deletes rows of a database, as a fault of the product might. `python -m tests.simulation.system.dataloss CASE`
plays one case, in a process of its own, and prints the violations that the checkers have found."""

import sys

from tests.simulation.system.cases import play_case
from tests.simulation.system.containers import ROWS
from tests.simulation.system.project import Project, Service

CASES = {"all rows": "empty", "after a refused failover": "outdated", "after a restore": "outdated"}
"""For each case, the state of the volume that the database starts on."""


async def _play(user, case):
    world = user.world
    database = Service("store", "db", volume="data", dataset="store", backed_up=case == "after a restore")
    world.project = Project((Service("web", "web"), database))
    await user.deploy("--prune", "--allow-empty-volumes")
    if case == "after a refused failover":
        command = await user.return_to_older_data(database, "failover")
        assert command.status == 1, command.output
    if case == "after a restore":
        await user.back_up(database)
        command = await user.return_to_older_data(database, "restore", "--replace")
        assert command.status == 0, command.output
    [container] = world.containers(database.full_name)
    world.kill(container)
    user.disturb()
    path = container.host.volume_path(container.data_volume) / ROWS
    path.write_text("" if case == "all rows" else "an earlier row\n")
    await world.sleep(30)


if __name__ == "__main__":
    sys.exit(play_case(lambda user: _play(user, sys.argv[1])))
