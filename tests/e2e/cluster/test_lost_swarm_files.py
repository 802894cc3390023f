"""One file of a node's swarm state is removed, emptied, cut, overwritten or put back to an older state. The engine
starts, the tasks' containers run on, and the node is back in its swarm, or says which file is missing and what to type.

`w1` is the only manager of its swarm, the others are together in one. CI takes a few cases, `SHOAL_LONG=1` all.
"""

import os
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from lab import swarm
from lab.hosts import host_lib
from lab.lab import Lab, running
from tests.e2e.conftest import RUN
from tests.e2e.managers import LONG, MANAGERS, cli, is_settled, label
from tests.support.waiting import until

MANAGER, WORKER, ALONE = "m2", "w2", "w1"
HOSTS = (MANAGER, WORKER, ALONE) if LONG else (MANAGER, ALONE)
MEMBERS = (*MANAGERS, WORKER) if LONG else MANAGERS
LOG = ("raft.db", "raft.db-wal", "raft.db-shm", "raft.db-mark")
"""The files beside the database are there after a kill alone, but for the mark."""
SMALL = ("swarm-node.crt", "swarm-node.key", "swarm-root-ca.crt", "swarm-raft.keys")
STATE = ("state.json", "state.json.copy")
CERTIFICATES = tuple(f"{directory}/{name}" for directory in ("certificates", "certificates.copy") for name in SMALL)
PROBLEM_TIMES = "problems.json"
"""A manager has it once it has seen a problem."""
HOWS = ("removed", "emptied", "cut", "noise", "older")
RECORDS = "worker.db"
"""Stands for all files whose name begins so: tests/unit has their damages one by one, with their mirror copies."""
FEW = [
    (ALONE, "state.json", "emptied", "kill"),
    (MANAGER, RECORDS, "removed", "kill"),
    (MANAGER, "raft.db", "older", "stop"),
    (ALONE, "raft.db", "cut", "kill"),
]
ALL = [
    *((host, name, how, "kill") for host in HOSTS for name in (*STATE, *CERTIFICATES) for how in HOWS),
    *((host, name, how, end) for host in (MANAGER, ALONE) for name in LOG for how in HOWS for end in ("stop", "kill")),
    *((host, PROBLEM_TIMES, how, "kill") for host in (MANAGER, ALONE) for how in HOWS),
    *((host, RECORDS, "removed", "kill") for host in HOSTS),
]


def state_dir(lab: Lab, host: str) -> Path:
    return host_lib(lab.name, host) / "shoal" / "swarm"


def older(lab: Lab, host: str) -> Path:
    """The host's swarm state as it was before the swarm's last changes."""
    return host_lib(lab.name, host) / "older"


@pytest.fixture(scope="module")
def swarms() -> Iterator[Lab]:
    with running(f"{RUN}-swf", managers=3, workers=2 if LONG else 1, registry=False) as lab:
        swarm.form(lab, members=MEMBERS)
        cli(lab, ALONE).ok("swarm", "init", "--advertise-addr", lab.host(ALONE).address)
        for via in ("m1", ALONE):
            cli(lab, via).ok("service", "create", "--name", "kept", "--mode", "global", "busybox", "sleep", "1d")
        for host in HOSTS:
            until(lambda h=host: containers(lab, h) or None, what=f"a task on {host}")  # type: ignore[misc]
            shutil.copytree(state_dir(lab, host), older(lab, host), ignore=shutil.ignore_patterns("raft.db*"))
            if host != WORKER:
                with closing(sqlite3.connect(state_dir(lab, host) / "raft.db")) as log:
                    log.execute("VACUUM INTO ?", (str(older(lab, host) / "raft.db"),))
        for number in range(3):
            assert label(cli(lab), str(number))
            cli(lab, ALONE).ok("service", "create", "--name", f"later{number}", "busybox", "sleep", "1d")
        until(lambda: len(containers(lab, ALONE)) == 4, what="the later tasks")
        yield lab


def containers(lab: Lab, host: str) -> dict[str, str]:
    """When each running container was started: a task that was given up and begun again shows."""
    docker = cli(lab, host)
    ids = docker.ok("ps", "-q", "--no-trunc").split()
    return {container_id: docker.state(container_id)["StartedAt"] for container_id in ids}


def swarm_state(lab: Lab, host: str) -> tuple[str, str]:
    """What `docker info` says of the swarm: state and error."""
    state, _, error = cli(lab, host).ok("info", "-f", "{{.Swarm.LocalNodeState}}|{{.Swarm.Error}}").partition("|")
    return state, error


def back(lab: Lab, host: str) -> bool:
    if swarm_state(lab, host) != ("active", ""):
        return False
    return is_settled(lab, 1, via=ALONE, reachable=1) if host == ALONE else is_settled(lab, len(MEMBERS), via="m1")


def spoil(path: Path, how: str, before: Path) -> None:
    """A file that is not there, or was not, stays so."""
    if how == "older":
        path.unlink(missing_ok=True)
        if before.exists():
            shutil.copy2(before, path)
    elif not path.exists():
        return
    elif how == "removed":
        path.unlink()
    else:
        size = path.stat().st_size
        with path.open("r+b") as file:
            if how == "noise":
                file.write(os.urandom(size))
            else:
                file.truncate(0 if how == "emptied" else size // 2)


@pytest.mark.parametrize(("host", "name", "how", "end"), ALL if LONG else FEW)
def test_a_lost_file_costs_no_container_and_no_swarm(swarms: Lab, host: str, name: str, how: str, end: str) -> None:
    before = containers(swarms, host)
    assert before
    (swarms.stop if end == "stop" else swarms.kill)(host)
    directory = state_dir(swarms, host)
    whole = directory.with_name("whole")
    shutil.copytree(directory, whole)
    for path in sorted(directory.glob(f"{name}*")) if name == RECORDS else [directory / name]:
        spoil(path, how, older(swarms, host) / name)
    swarms.start(host)
    until(lambda: swarm_state(swarms, host)[0] != "pending", what="an answer")
    state, error = swarm_state(swarms, host)
    if host == ALONE and state == "error":  # nobody else has its log
        assert name in LOG
        assert str(Path("/var/lib/shoal/swarm/raft.db")) in error
        assert "shoal restore" in error
        assert containers(swarms, host) == before
        assert "already part of a swarm" in cli(swarms, host).bad("swarm", "init").err
        swarms.stop(host)
        shutil.rmtree(directory)
        whole.rename(directory)
        swarms.start(host)
    until(lambda: back(swarms, host), what=f"{host} to be back")
    if (host, name, how, end) == (MANAGER, "raft.db", "older", "stop"):
        assert list(directory.glob("raft.db.unused-*")), "it must not go on as the member that it was"
    shutil.rmtree(whole, ignore_errors=True)
    assert containers(swarms, host) == before


def test_the_lost_file_cases_cover_every_swarm_file(swarms: Lab) -> None:
    for host in HOSTS:
        directory = state_dir(swarms, host)
        names = {str(path.relative_to(directory)) for path in directory.rglob("*") if path.is_file()}
        left = {name for name in names if not name.startswith((RECORDS, "records/")) and ".damaged-" not in name}
        assert {name for name in left if ".unused-" not in name} <= {*STATE, *CERTIFICATES, *LOG, PROBLEM_TIMES}
