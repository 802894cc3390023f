"""Services on a swarm of one node. Each measurement returns seconds by row."""

import time
from collections.abc import Sequence
from pathlib import Path

from benchmarks.beside import docker
from benchmarks.growth import Swarm
from benchmarks.stack import SERVICES, compose_file
from lab.wait import until

REPLICAS = 5
MANY = 20


def prepare(site: Swarm) -> None:
    with site.starts("m1", REPLICAS):
        site.create(site.spec("web", "sleep", "1d", replicas=REPLICAS) | {"UpdateConfig": {"Parallelism": 1}})


def label(site: Swarm, turn: int) -> dict[str, float]:
    seconds = docker(site.lab, "service", "update", "--detach", f"--label-add=turn={turn}", "web")
    return {"docker service update of a label": seconds}


def rolling_update(site: Swarm, _: int) -> dict[str, float]:
    """Until the last new container has started."""
    with site.starts("m1", REPLICAS):
        seconds = docker(site.lab, "service", "update", "--detach", "--force", "--update-monitor=1ms", "web")
        responded = time.perf_counter()
    seconds += time.perf_counter() - responded
    state = ("service", "inspect", "--format={{.UpdateStatus.State}}", "web")
    until(lambda: site.lab.docker("m1", *state).strip() == "completed", timeout_s=60, what="the end of the update")
    site.wait_quiet()
    return {f"a rolling update of {REPLICAS} tasks": seconds}


def new_tasks(site: Swarm, turn: int) -> dict[str, float]:
    name = f"many{turn}"
    with site.starts("m1", MANY):
        began = time.perf_counter()
        site.create(site.spec(name, "sleep", "1d", replicas=MANY))
    seconds = time.perf_counter() - began
    site.api("DELETE", f"/services/{name}")
    _wait_removed(site, name)
    return {f"the start of {MANY} tasks": seconds}


def stack(files: Path, site: Swarm, turn: int) -> dict[str, float]:
    """Until the last container has started."""
    name, file = f"stack{turn}", compose_file(files, site.image)
    with site.starts("m1", SERVICES):
        seconds = docker(site.lab, "stack", "deploy", "--detach", "--resolve-image=never", "-c", str(file), name)
        responded = time.perf_counter()
    seconds += time.perf_counter() - responded
    docker(site.lab, "stack", "rm", name)
    _wait_removed(site, name)
    return {f"docker stack deploy of {SERVICES} services": seconds}


def _wait_removed(site: Swarm, name: str) -> None:
    containers = ("ps", "--all", "--quiet", f"--filter=name={name}")
    until(lambda: not site.lab.docker("m1", *containers), timeout_s=60, what=f"the removal of {name}", interval_s=0.2)
    site.wait_quiet()


def restart(site: Swarm, program: Sequence[str]) -> dict[str, float]:
    """Until the first response. This ends the connection of `site.api`, so it is the last measurement."""
    site.lab.stop("m1")
    began = time.perf_counter()
    site.lab.start("m1", program=program)
    seconds = time.perf_counter() - began
    site.wait_quiet()
    return {"the daemon's start": seconds}
