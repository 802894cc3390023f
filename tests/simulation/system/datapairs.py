"""Pairs of files from the grammar of `tests/unit/data/pairs`, with the real client, scheduler and nodes.

`python -m tests.simulation.system.datapairs NUMBER` plays the pair that this number draws, in a process of its own. The
plan's verdict must be that of the pure model, and the checkers watch the rows and the writers.
"""

import random
import sys
from dataclasses import replace

from tests.simulation.system.cases import play_case
from tests.simulation.system.directories import SEED
from tests.simulation.system.project import Project, Service
from tests.simulation.system.user import TIMEOUT
from tests.unit.data.pairs import grammar, model

NODES = {"": "", grammar.DATA_NODE: "m1", grammar.OTHER_NODE: "m2"}
_UNSUPPORTED = ("stack", "target", "is_writable", "subpath", "has_image_volume", "second_mount", "second_service")


def can_be_simulated(file):
    """The simulated program has one path."""
    if any(getattr(file, part) != getattr(grammar.File, part) for part in _UNSUPPORTED):
        return False
    if not file.source or file.source.startswith((grammar.EXTERNAL, grammar.NAMED)):
        return False
    return not (file.labels == "backup" and file.source.startswith("/"))


def draw(number):
    rng = random.Random(f"pair {number}")
    firsts = [file for file in grammar.first_files(3) if can_be_simulated(file) and file.node and file.replicas < 2]
    first = rng.choice(firsts)
    seconds = [file for file in grammar.near(first, 2) if can_be_simulated(file) and file != first]
    return model.Case(first, rng.choice(["running", "scaled to 0"]), "deploy", rng.choice(seconds))


def _project(file):
    database = Service(file.name, "db", volume=file.source, dataset="rows", replicas=file.replicas)
    database = replace(database, node=NODES[file.node], moves=file.moves, backed_up=file.labels == "backup")
    return Project((Service("web", "web"), database))


async def _play(user, case):
    world = user.world
    user.had_trouble = True
    world.project = _project(case.first)
    assert (await user.deploy("--prune")).status == 0
    if case.state == "scaled to 0":
        assert (await world.shoal("scale", f"shop_{case.first.name}=0", TIMEOUT)).status == 0
        user.scaled = True
    await world.sleep(20)
    before = world.containers()
    world.project = _project(case.second)
    command = await user.deploy("--prune")
    assert command.status == int(model.is_refused(case)), f"{case}:\n{command.output}"
    if command.status:
        assert world.containers() == before, "a refused deployment has changed a container"
        world.project = _project(case.first)
    await world.sleep(30)


if __name__ == "__main__":
    sys.exit(play_case(lambda user: _play(user, draw(int(sys.argv[1]))), SEED))
