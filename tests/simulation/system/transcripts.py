"""What a user sees in the daily commands. `python -m tests.simulation.system.transcripts` compares that with the files
in tests/transcripts/commands. `SHOAL_REWRITE=1` records them again: read the difference before you commit it."""

import difflib
import os
import re
import sys
from dataclasses import replace
from pathlib import Path

from tests.simulation.system import visitors
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import SEED_WITH_A_WORKER
from tests.simulation.system.project import STACK, Project, Service

DIRECTORY = Path(__file__).parents[2] / "transcripts/commands"
WEB = Service("web", "web", setting=1, node="m2", depends_on=("store",))
DATABASE = Service("store", "db", volume="data", dataset="store", node="w1", moves=True, backed_up=True)
VARYING = [
    (r"\b[0-9a-z]{25}\b", "ID"),
    (r"\b[0-9a-f]{12}\b", "COMMIT"),
    (r"\d{4}-\d\d-\d\d[ T][\d:]{5,8}(Z| UTC)?", "TIME"),
    (r"\b(after|for|in|is) \d+(\.\d)? (s|min)\b", r"\1 N \3"),
]


async def record(user, name, *words):
    command = await user.world.shoal(*words, host=user.world.hosts["m1"])
    text = command.output
    for pattern, replacement in VARYING:
        text = re.sub(pattern, replacement, text)
    text = f"$ shoal {' '.join(words)}\n{text}exit status {command.status}\n"
    path = DIRECTORY / f"{name}.txt"
    if os.environ.get("SHOAL_REWRITE"):
        path.write_text(text)
    difference = "".join(difflib.unified_diff(path.read_text().splitlines(True), text.splitlines(True), path.name))
    assert not difference, difference
    await user.world.sleep(20)


async def play(user):
    world = user.world
    await world.shoal("rm", STACK, "--yes", "--volumes")
    await world.shoal("history", STACK, "--clear", "--yes")
    user.deployed, user.had_trouble = None, True
    await world.sleep(30)
    world.project = Project((WEB, DATABASE))
    await record(user, "first-deployment", "deploy", "--allow-empty-volumes")
    updated = replace(WEB, setting=2, memory=256 << 20, check_interval="5s")
    world.project = Project((updated, DATABASE))
    await record(user, "update", "deploy")
    world.project = Project((replace(updated, setting=3, fails=visitors.WITH_500), DATABASE))
    await record(user, "failed-update", "deploy")
    await record(user, "rollback", "rollback", STACK, "1")
    user.power_off(world.hosts["w1"])
    await world.sleep(120)
    await record(user, "status-during-a-fault", "status", "--all")


if __name__ == "__main__":
    sys.exit(play_case(play, SEED_WITH_A_WORKER))
