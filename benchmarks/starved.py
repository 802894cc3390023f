"""Writes through three managers that each have a small share of a core, on shoald and on dockerd 28.

The limit is a CPU quota on each host's cgroup, as a provider sets it on a machine without credit. A write is
`docker service update --label-add`, through each manager in turn. Its client is not limited.

Aim: slow writes, but none fails, the leader stays, and no task is replaced.
"""

import os
import statistics
import subprocess
import time
from collections import Counter
from collections.abc import Sequence

from benchmarks.results import keep
from lab import cgroups, swarm
from lab.lab import Lab, running
from lab.paths import LabError
from lab.state import Engine
from lab.wait import until

MANAGERS = ("m1", "m2", "m3")
ROUTE = ("shoal.http.host=app.example.com", "shoal.http.port=80", "shoal.http.tls=internal")
SERVICES = {"web": ROUTE, "single": ("shoal.exclusive=true",), "a": (), "b": (), "c": ()}
"""With their labels."""
WRITE_LIMIT_S = 120


def run(*, engines: Sequence[Engine], percent: float, seconds: float) -> None:
    """Measure, print, keep."""
    figures: dict[str, object] = {"percent": percent}
    for engine in engines:
        with running(f"starved{os.getpid()}", managers=len(MANAGERS), engine=engine) as lab:
            prepare(lab)
            figures[engine] = measure(lab, percent, seconds)
        print(f"{engine}: {figures[engine]}", flush=True)
    print(f"kept in {keep('starved', figures)}")


def prepare(lab: Lab) -> None:
    swarm.form(lab)
    lab.docker("m1", "network", "create", "--driver=overlay", "front")
    for name, labels in SERVICES.items():
        options = [f"--name={name}", "--network=front", "--endpoint-mode=dnsrr", *(f"-l{label}" for label in labels)]
        lab.docker("m1", "service", "create", "--detach", *options, "busybox", "httpd", "-f")
    until(lambda: len(_tasks(lab)) == len(SERVICES), timeout_s=120, what="the tasks", interval_s=1)


def measure(lab: Lab, percent: float, seconds: float) -> dict[str, object]:
    tasks, leader = _tasks(lab), _leader(lab)
    times: list[float] = []
    errors = Counter[str]()
    for host in MANAGERS:
        cgroups.limit_cpu(lab.name, host, percent)
    try:
        end = time.monotonic() + seconds
        while (began := time.monotonic()) < end:
            update = ("service", "update", "--detach", f"--label-add=turn={began}", "a")
            try:
                lab.docker(MANAGERS[len(times) % len(MANAGERS)], *update, timeout_s=WRITE_LIMIT_S)
            except (LabError, subprocess.TimeoutExpired) as error:
                errors[str(error).partition(": ")[2] or "no response"] += 1
            times.append(time.monotonic() - began)
            time.sleep(1)
    finally:
        for host in MANAGERS:
            cgroups.limit_cpu(lab.name, host, None)
    swarm.wait_ready(lab, len(MANAGERS))
    return {
        "writes": len(times),
        "failed": errors.total(),
        "median_s": round(statistics.median(times), 1),
        "longest_s": round(max(times), 1),
        "same_leader": _leader(lab) == leader,
        "replaced_tasks": len(tasks - _tasks(lab)),
        "errors": dict(errors),
    }


def _tasks(lab: Lab) -> set[str]:
    rows = lab.docker("m1", "service", "ps", "--format={{.ID}} {{.DesiredState}} {{.CurrentState}}", *SERVICES)
    return {row.split()[0] for row in rows.splitlines() if " Running Running " in row}


def _leader(lab: Lab) -> str:
    return next(row["Hostname"] for row in swarm.nodes(lab, "m1") if row["ManagerStatus"] == "Leader")
