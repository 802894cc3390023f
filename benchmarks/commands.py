"""The time of the commands of daily work, with a stack of a usual size and with one of ten times that.

The stack consists of apps. Each has a `db` with a volume, an `api` with a published port, and a routed `web`, which
depend on each other in that order. All run on one manager, with the default times of updates.

Aim: ten times the services take at most ten times as long.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from benchmarks.beside import compose_environment
from benchmarks.results import keep, medians
from lab import swarm
from lab.lab import running

SHOAL = Path(sys.executable).with_name("shoal")
GROWTH = 10
FIRST_PORT = 9000


def run(*, apps: int, turns: int) -> None:
    """Measure, print, keep."""
    sizes = (apps, apps * GROWTH)
    small, large = (medians([measure(size) for _ in range(turns)]) for size in sizes)
    print(f"{'seconds with':<24}{3 * sizes[0]:>8}{3 * sizes[1]:>8} services   ratio")
    for name in small:
        print(f"{name:<24}{small[name]:>8.2f}{large[name]:>8.2f}{large[name] / small[name]:>17.1f}")
    print(f"kept in {keep('commands', {'apps': sizes, 'turns': turns, 'small': small, 'large': large})}")


def make_compose_file(apps: int, version: str) -> dict[str, Any]:
    common = {"image": "busybox:latest", "stop_signal": "KILL"}
    server = common | {"command": "httpd -f", "environment": {"VERSION": version}}
    services: dict[str, object] = {}
    for app in range(apps):
        route = {"shoal.http.host": f"app{app}.test", "shoal.http.port": "80", "shoal.http.tls": "off"}
        writer = ["sh", "-c", "seq 5000 | tee /data/rows; exec sleep 1d"]
        services[f"db{app}"] = common | {"command": writer, "volumes": [f"data{app}:/data"]}
        services[f"api{app}"] = server | {"ports": [f"{FIRST_PORT + app}:80"], "depends_on": [f"db{app}"]}
        services[f"web{app}"] = server | {"deploy": {"labels": route}, "depends_on": [f"api{app}"]}
    return {"name": "site", "services": services, "volumes": {f"data{app}": {} for app in range(apps)}}


def measure(apps: int) -> dict[str, float]:
    """The seconds of each command, on a new swarm."""
    seconds: dict[str, float] = {}
    with (
        tempfile.TemporaryDirectory(prefix="shoal-commands-") as name,
        running(f"commands{os.getpid()}", workers=0) as lab,
    ):
        swarm.form(lab)
        directory = Path(name)
        environment = compose_environment(lab, directory)
        project, repository = directory / "site", directory / "repository"
        project.mkdir()
        repository.mkdir()
        (directory / "backup.env").write_text("RESTIC_PASSWORD=benchmark\n")

        def shoal(row: str, arguments: str) -> None:
            began = time.perf_counter()
            done = subprocess.run(
                [SHOAL, *arguments.split()], cwd=project, env=environment, capture_output=True, text=True, check=False
            )
            if done.returncode:
                raise RuntimeError(f"shoal {arguments}: {done.stdout}{done.stderr}")
            seconds[row] = time.perf_counter() - began

        (project / "compose.yaml").write_text(json.dumps(make_compose_file(apps, "first")))
        shoal("first deployment", "deploy")
        shoal("unchanged deployment", "deploy")
        (project / "compose.yaml").write_text(json.dumps(make_compose_file(apps, "second")))
        shoal("changed deployment", "deploy")
        shoal("status", "status")
        shoal("stats", "stats")
        shoal("log search", "logs site --grep 4999")
        shoal("stop", "stop site --yes")
        shoal("start", "start site")
        files = "--credentials ../backup.env --key-file ../site.key"
        shoal("first backup", f"site set --repository {repository} {files} --yes")
        shoal("removal", "rm site --yes")
    return seconds
