"""Whether this commit is slower than the last release: containers, API requests and services, in turns.

Each has a swarm of one node with default settings, and the same docker CLI and image. They go first alternately.
Aim: each median is at most 1.05 of the release's.
"""

import contextlib
import os
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

import pytest

from benchmarks.beside import docker
from benchmarks.engine import Client
from benchmarks.growth import Swarm
from benchmarks.results import keep, summary
from lab import swarm
from lab.lab import running
from lab.paths import LabError
from lab.wait import until
from tests.releases import RELEASES, unpack

AIM = 1.05
WARM_UP = 2
REPLICAS = 5
MANY = 20
REQUESTS = 200
THIS = "this commit"


def run(*, turns: int) -> None:
    """Measure, print, keep."""
    release = RELEASES[0]
    with contextlib.ExitStack() as stack:
        try:
            old = unpack(release, Path(stack.enter_context(tempfile.TemporaryDirectory())))
        except pytest.skip.Exception as error:
            raise LabError(str(error)) from None
        sites = {THIS: stack.enter_context(_site("new", ())), release.version: stack.enter_context(_site("old", old))}
        programs: dict[Swarm, Sequence[str]] = {sites[THIS]: (), sites[release.version]: old}
        rows = {
            "docker run --rm busybox true": _in_turns(sites, _container, 3 * turns),
            "docker exec": _in_turns(sites, _exec, 3 * turns),
            f"{REQUESTS} requests to inspect a container": _in_turns(sites, _inspections, 3 * turns),
            "docker service update of a label": _in_turns(sites, _label, 3 * turns),
            f"a rolling update of {REPLICAS} tasks": _in_turns(sites, _rolling_update, turns),
            f"the start of {MANY} tasks": _in_turns(sites, _new_tasks, turns),
            "the daemon's start": _in_turns(sites, partial(_restart, programs), turns),
        }
    print(f"{'median ms':<36}{THIS:>12}{release.version:>12}{'ratio':>8}   aim: at most {AIM}")
    for name, row in rows.items():
        ours, theirs = (1000 * statistics.median(seconds) for seconds in row.values())
        met = "met" if ours <= AIM * theirs else "NOT MET"
        print(f"{name:<36}{ours:>12.1f}{theirs:>12.1f}{ours / theirs:>8.2f}   {met}")
    figures = {name: {who: summary(seconds) for who, seconds in row.items()} for name, row in rows.items()}
    print(f"kept in {keep('previous', dict(figures))}")


@contextlib.contextmanager
def _site(name: str, program: Sequence[str]) -> Iterator[Swarm]:
    """A swarm with the service `web` and the container `idle`, on a data root that only `program` has used."""
    with running(f"previous{os.getpid()}-{name}") as lab:
        lab.stop("m1")
        lab.run("m1", "rm", "-r", "/var/lib/shoal").check_returncode()
        lab.power_off("m1")
        lab.start("m1", program=program)
        swarm.form(lab)
        with Client(lab) as api:
            site = Swarm(lab, api)
            with site.starts("m1", REPLICAS):
                site.create(site.spec("web", "sleep", "1d", replicas=REPLICAS) | {"UpdateConfig": {"Parallelism": 1}})
            lab.docker("m1", "run", "--detach", "--name=idle", "busybox", "sleep", "1d")
            yield site


def _in_turns(sites: dict[str, Swarm], measure: Callable[[Swarm, int], float], turns: int) -> dict[str, list[float]]:
    times: dict[str, list[float]] = {who: [] for who in sites}
    for turn in range(WARM_UP + turns):
        for who in sorted(sites, reverse=turn % 2 == 1):
            times[who].append(measure(sites[who], turn))
    return {who: seconds[WARM_UP:] for who, seconds in times.items()}


def _container(site: Swarm, _: int) -> float:
    seconds = docker(site.lab, "run", "--rm", "busybox", "true")
    time.sleep(0.1)  # the daemon prepares the next container's namespaces, which must not slow down the other daemon
    return seconds


def _exec(site: Swarm, _: int) -> float:
    return docker(site.lab, "exec", "idle", "true")


def _inspections(site: Swarm, _: int) -> float:
    began = time.perf_counter()
    for _ in range(REQUESTS):
        site.api("GET", "/containers/idle/json")
    return time.perf_counter() - began


def _label(site: Swarm, turn: int) -> float:
    return docker(site.lab, "service", "update", "--detach", f"--label-add=turn={turn}", "web")


def _rolling_update(site: Swarm, _: int) -> float:
    """Seconds until the last new container has started."""
    with site.starts("m1", REPLICAS):
        seconds = docker(site.lab, "service", "update", "--detach", "--force", "--update-monitor=1ms", "web")
        responded = time.perf_counter()
    seconds += time.perf_counter() - responded
    state = ("service", "inspect", "--format={{.UpdateStatus.State}}", "web")
    until(lambda: site.lab.docker("m1", *state).strip() == "completed", timeout_s=60, what="the end of the update")
    site.wait_quiet()
    return seconds


def _new_tasks(site: Swarm, turn: int) -> float:
    name = f"many{turn}"
    with site.starts("m1", MANY):
        began = time.perf_counter()
        site.create(site.spec(name, "sleep", "1d", replicas=MANY))
    seconds = time.perf_counter() - began
    site.api("DELETE", f"/services/{name}")
    containers = ("ps", "--all", "--quiet", f"--filter=name={name}")
    until(lambda: not site.lab.docker("m1", *containers), timeout_s=60, what=f"the removal of {name}", interval_s=0.2)
    site.wait_quiet()
    return seconds


def _restart(programs: dict[Swarm, Sequence[str]], site: Swarm, _: int) -> float:
    """Seconds until the first response. This ends the connection of `site.api`, so it is the last measurement."""
    site.lab.stop("m1")
    began = time.perf_counter()
    site.lab.start("m1", program=programs[site])
    seconds = time.perf_counter() - began
    site.wait_quiet()
    return seconds
