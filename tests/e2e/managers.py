"""What the tests of managers share: who leads, whether all is well, and a label that is written and read."""

import contextlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path

from lab import swarm
from lab.lab import Lab
from lab.paths import ROOT, LabError
from lab.state import alive
from tests.e2e.client import Docker
from tests.support.waiting import DEADLINE_S, until

LONG = bool(os.environ.get("SHOAL_LONG"))
"""`script/lab scenario` sets it: the same scenarios, with more of everything."""
MANAGERS = ["m1", "m2", "m3"]
HELPERS = Path(__file__).parent


def patched_daemon_command(how: str) -> list[str]:
    """An engine that is started with this differs as patched_daemon.py says."""
    return ["env", f"PYTHONPATH={ROOT}", sys.executable, str(HELPERS / "patched_daemon.py"), how]


def cli(lab: Lab, host: str = "m1") -> Docker:
    return Docker(lab.socket(host))


def leader(lab: Lab, via: str) -> str | None:
    """Host name of the leader, None while there is none (or `via` can't tell)."""
    try:
        rows = swarm.nodes(lab, via)
    except LabError:
        return None
    found = [row["Hostname"] for row in rows if row["ManagerStatus"] == "Leader"]
    return found[0] if len(found) == 1 else None


def is_settled(lab: Lab, count: int, via: str = "m1", reachable: int = 3) -> bool:
    """All nodes Ready, one leader, and as many managers that can be reached."""
    try:
        rows = swarm.nodes(lab, via)
    except LabError:
        return False
    managers = [row["ManagerStatus"] for row in rows]
    return (
        len(rows) == count
        and all(row["Status"] == "Ready" for row in rows)
        and managers.count("Leader") == 1
        and managers.count("Leader") + managers.count("Reachable") == reachable
    )


def until_settled(lab: Lab, count: int, via: str = "m1", reachable: int = 3, *, timeout_s: float = DEADLINE_S) -> None:
    """Wait for `is_settled`. An error has what each manager says of the nodes."""
    try:
        until(lambda: is_settled(lab, count, via, reachable), timeout_s=timeout_s, what="a sound swarm")
    except LabError as error:
        node_lists = {name: cli(lab, name).run("node", "ls") for name in MANAGERS}
        raise AssertionError(
            "\n".join([str(error), *(f"{setting}: {words}" for setting, words in node_lists.items())])
        ) from error


@contextlib.contextmanager
def sound(lab: Lab) -> Iterator[Lab]:
    """Three managers and a worker, all well; put right again afterwards."""
    until_settled(lab, 4)
    yield lab
    lab.heal()
    for name in (*MANAGERS, "w1"):
        if not alive(lab.host(name).daemon):
            lab.start(name)


def label(docker: Docker, value: str) -> bool:
    """Whether a write was acknowledged. (The CLI reads before it writes: somebody else's in between is no response.)"""
    for _ in range(10):
        done = docker.run("node", "update", "--label-add", f"mark={value}", "m1")
        if "out of sequence" not in done.err:
            return done.code == 0
    return False


def mark(docker: Docker) -> str:
    return docker.ok("node", "inspect", "--format", '{{ index .Spec.Labels "mark" }}', "m1")
