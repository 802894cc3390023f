"""The CPU time of an unchanged deployment, by each version's own client, and of a large prune. Seconds by row."""

import json
import resource
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from benchmarks.beside import compose_environment
from benchmarks.growth import Swarm
from benchmarks.previous.deployment import SERVER
from lab.paths import LabError

FEW, MANY, PRUNED = 10, 100, 1_000
CLIENT_ROW = f"client's CPU, unchanged stack of {FEW} services"
DAEMON_ROW = f"daemon's CPU, unchanged stack of {MANY} services"
PRUNE_ROW = f"daemon's CPU, prune {PRUNED} containers and volumes"


def write_project(directory: Path, image: str, count: int) -> None:
    """Half of the services have a route, and a tenth has a volume."""
    services: dict[str, dict[str, object]] = {}
    for number in range(count):
        name = f"s{number}"
        services[name] = {"image": image, "command": SERVER, "stop_signal": "KILL", "environment": {"NAME": name}}
        if number % 2:
            route = {"shoal.http.host": f"{name}-{count}.test", "shoal.http.port": "80", "shoal.http.tls": "off"}
            services[name]["deploy"] = {"labels": route}
        elif not number % 10:
            services[name]["volumes"] = [f"{name}:/data"]
    volumes: dict[str, object] = {name: {} for name, service in services.items() if "volumes" in service}
    directory.mkdir(parents=True)
    (directory / "compose.yaml").write_text(json.dumps({"services": services, "volumes": volumes}))


def deploy(files: Path, site: Swarm, program: Sequence[str], count: int) -> tuple[float, float]:
    """The CPU time of the client with its children, and that of the host without its containers. The first call creates
    the stack."""
    directory = files / site.lab.name / f"stack{count}"
    if not directory.exists():
        write_project(directory, site.image, count)
    command = [*(program or [str(Path(sys.executable).with_name("shoal"))]), "deploy", directory.name]
    environment = compose_environment(site.lab, directory)
    site.wait_quiet()
    client_s, daemon_ms = _children_cpu_s(), site.cpu_ms("m1")
    result = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    if result.returncode:
        raise LabError(result.stdout + result.stderr)
    return _children_cpu_s() - client_s, (site.cpu_ms("m1") - daemon_ms) / 1000


def prune(site: Swarm, _: int) -> dict[str, float]:
    """Each container has a named volume, and has never run."""
    for number in range(PRUNED):
        body = {"Image": site.image, "Cmd": ["true"], "HostConfig": {"Binds": [f"pruned{number}:/data"]}}
        site.api("POST", "/containers/create", body)
    site.wait_quiet()
    before_ms = site.cpu_ms("m1")
    containers = json.loads(site.api("POST", "/containers/prune"))["ContainersDeleted"]
    volumes = json.loads(site.api("POST", '/volumes/prune?filters={"all":["true"]}'))["VolumesDeleted"]
    site.wait_quiet()
    if (len(containers), len(volumes)) != (PRUNED, PRUNED):
        raise LabError(f"pruned {len(containers)} containers and {len(volumes)} volumes")
    return {PRUNE_ROW: (site.cpu_ms("m1") - before_ms) / 1000}


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
