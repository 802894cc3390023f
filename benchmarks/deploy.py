"""Time from a one-line change in a three-service app until its new task runs.

All three services are built from source, and the change is in one. Shoal runs `shoal deploy`. dockerd runs what its
users do without a registry: `docker compose build`, `docker stack deploy`, and `docker service update --force`, because
it does not notice a rebuild. Each engine is a swarm of one node, and they take turns. A third swarm, of Shoal, has the
changed service on a worker, to which the image has to travel.

Aim: 5 s.
"""

import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.beside import RIVAL, compose_environment, report, show
from benchmarks.results import keep
from lab import swarm
from lab.dockerd import load
from lab.image import archive, build
from lab.lab import Lab, running
from lab.unixhttp import ask
from lab.wait import until

AIM_S = 5.0
SERVICES = ("db", "api", "web")
COMMANDS = {
    "shoald": f"{Path(sys.executable).with_name('shoal')} deploy app",
    RIVAL: "docker compose -p app build && docker stack deploy -d --resolve-image never -c compose.yaml app && "
    "docker service update -d --force app_web",
}


def run(*, turns: int) -> None:
    """Measure, print, keep."""
    name = f"bench{os.getpid()}"
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-deploy-")))
        labs = {
            "shoald": stack.enter_context(running(f"{name}-one", registry=False)),
            RIVAL: stack.enter_context(running(f"{name}-rival", engine=RIVAL)),
            "worker": stack.enter_context(running(f"{name}-two", workers=1, registry=False)),
        }
        load(labs[RIVAL].socket("m1"), archive(build(), "busybox:latest"))
        times: dict[str, list[float]] = {key: [] for key in labs}
        for key, lab in labs.items():
            swarm.form(lab)
            write_project(directory / key, "worker" if key == "worker" else "manager")
        for turn in range(turns + 1):  # the first one creates the stack
            for key, lab in labs.items():
                times[key].append(changed(lab, directory / key, f"version {turn}\n"))
    medians = {key: statistics.median(took[1:]) for key, took in times.items()}
    rows = report({"one_line_s": {"shoald": medians["shoald"], RIVAL: medians[RIVAL]}}, {})
    show(rows)
    met = max(medians["shoald"], medians["worker"]) <= AIM_S
    print(f"on a worker: {medians['worker']:.2f} s. At most {AIM_S:g} s: {'met' if met else 'NOT MET'}")
    print(f"kept in {keep('deploy', {'deploy': rows, 'on_a_worker_s': round(medians['worker'], 3)})}")


def write_project(directory: Path, role: str) -> None:
    """`role`: of the node that runs the changed service."""
    services = {}
    for position, name in enumerate(SERVICES):
        (directory / name).mkdir(parents=True)
        (directory / name / "index.html").write_text(name)
        (directory / name / "Dockerfile").write_text('FROM busybox\nCOPY index.html /\nCMD ["httpd", "-f"]\n')
        placement = {"constraints": [f"node.role == {role if name == 'web' else 'manager'}"]}
        services[name] = {
            "build": name,
            "image": f"app-{name}",
            "stop_signal": "KILL",
            "depends_on": SERVICES[max(position - 1, 0) : position],
            "deploy": {"endpoint_mode": "dnsrr", "placement": placement},  # dockerd needs IPVS for virtual IPs
        }
    (directory / "compose.yaml").write_text(json.dumps({"services": services}))


def changed(lab: Lab, directory: Path, text: str) -> float:
    """Change the page, deploy, and return the seconds until a new task of `web` runs."""
    environment = compose_environment(lab, directory)
    (directory / "web/index.html").write_text(text)
    old = running_tasks(lab)
    command = COMMANDS[lab.state().engine]
    began = time.perf_counter()
    with (
        open(directory / "log", "wb") as log,
        subprocess.Popen(command, shell=True, cwd=directory, env=environment, stdout=log, stderr=log) as process,
    ):
        until(lambda: bool(running_tasks(lab) - old or process.poll()), timeout_s=120, what="a task", interval_s=0.05)
        took = time.perf_counter() - began
    if process.returncode:
        raise RuntimeError(f"{command}: {(directory / 'log').read_text()}")
    return took


def running_tasks(lab: Lab) -> set[str]:
    tasks = ask(lab.socket("m1"), "GET", "/v1.44/tasks").value
    web = [task for task in tasks if task["Spec"]["ContainerSpec"]["Image"].startswith("app-web")]
    return {task["ID"] for task in web if task["Status"]["State"] == "running"}
