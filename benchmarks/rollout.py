"""Deployments of a service whose health check has the default times, after a change of one line.

`outage_s`: one replica with a volume, beside `docker compose up -d --build`. It is the time from the first to the last
failed request on the published port.
`rollout_s`: three replicas, beside Docker Swarm. It is the time from the build until the update command returns. They
have no port and no virtual IP, for which dockerd needs IPVS, so both engines stop each old task first.

The program listens after 0.5 s and exits on SIGTERM. Each engine has one host, and they take turns.
"""

import contextlib
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from benchmarks import outage_client
from benchmarks.beside import ENGINES, RIVAL, compose_environment, interleaved, report, show
from benchmarks.results import keep
from lab import swarm
from lab.dockerd import load
from lab.image import archive, build
from lab.lab import Lab, running
from lab.paths import LabError
from lab.wait import DEADLINE_S, until

AIMS = {"outage_s": (0.9, "at most"), "rollout_s": (0.2, "at most")}
PORT = 8080
DOCKERFILE = """FROM busybox
COPY index.html /
CMD trap exit TERM; mkdir -p /data; date >>/data/starts; sleep 0.5; httpd -f & wait
"""
WEB = {"build": ".", "healthcheck": {"test": "wget -qO- http://127.0.0.1/"}}
PROJECTS: dict[str, dict[str, object]] = {
    "single": {
        "services": {"web": {**WEB, "ports": [f"{PORT}:80"], "volumes": ["data:/data"]}},
        "volumes": {"data": {}},
    },
    "three": {"services": {"web": {**WEB, "image": "three-web", "deploy": {"replicas": 3, "endpoint_mode": "dnsrr"}}}},
}
SHOAL = f"{Path(sys.executable).with_name('shoal')} deploy"
COMPOSE = "docker compose up -d --build"
SWARM_CREATE = "docker compose build && docker stack deploy --detach=false --resolve-image never -c compose.yaml three"
SWARM_UPDATE = "docker compose build && docker service update -q --force three_web"


def run(*, turns: int, rollouts: int) -> None:
    """Measure, print, keep."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-rollout-")))
        labs = {
            engine: stack.enter_context(running(f"rollout{os.getpid()}-{number}", engine=engine, registry=False))
            for number, engine in enumerate(ENGINES)
        }
        load(labs[RIVAL].socket("m1"), archive(build(), "busybox:latest"))
        sites = {lab: Site(lab, directory / engine) for engine, lab in labs.items()}
        times = interleaved(labs, turns, lambda lab: sites[lab].outage_turn())
        times |= interleaved(labs, rollouts, lambda lab: sites[lab].rollout_turn())
    rows = report(times, AIMS)
    show(rows)
    print(f"kept in {keep('rollout', {'rollout': rows, 'turns': turns, 'rollouts': rollouts})}")


class Site:
    """Both projects on one engine."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        self._lab, self._directory = lab, directory
        self._version = 0
        self._created: set[str] = set()
        swarm.form(lab)
        for name, project in PROJECTS.items():
            (directory / name).mkdir(parents=True)
            (directory / name / "compose.yaml").write_text(json.dumps(project))
            (directory / name / "Dockerfile").write_text(DOCKERFILE)

    def outage_turn(self) -> dict[str, float]:
        if "single" not in self._created:
            self._deploy("single", COMPOSE)
            return {}
        return {"outage_s": self._outage()}

    def rollout_turn(self) -> dict[str, float]:
        return {"rollout_s": self._deploy("three", SWARM_UPDATE if "three" in self._created else SWARM_CREATE)}

    def _outage(self) -> float:
        lab, address = self._lab, self._lab.host("m1").address
        # The timeout is too short for a second SYN, which would hide a part of the outage.
        argv = lab.command("m1", [sys.executable, "-I", outage_client.__file__, address, str(PORT), "0.9"])
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=lab.environment()) as client:
            assert client.stdout is not None
            if not client.stdout.readline():
                raise LabError("the site does not respond")
            self._deploy("single", COMPOSE)
            # Compose returns before the program listens.
            get = ("curl", "-s", "--noproxy", "*", "--max-time", "1", f"http://{address}:{PORT}/")
            until(
                lambda: lab.run("m1", *get).stdout == str(self._version),
                timeout_s=DEADLINE_S,
                what="the new page",
                interval_s=0.5,
            )
            failed: list[float] = json.loads(client.communicate(timeout=DEADLINE_S)[0])
        return max(failed) - min(failed) + 1 / outage_client.RATE

    def _deploy(self, name: str, peer_command: str) -> float:
        """Change the page, deploy, and return the seconds that the command took."""
        self._version += 1
        self._created.add(name)
        project = self._directory / name
        (project / "index.html").write_text(str(self._version))
        environment = compose_environment(self._lab, self._directory)
        command = peer_command if self._lab.state().engine == RIVAL else f"{SHOAL} {name}"
        began = time.perf_counter()
        done = subprocess.run(
            command, shell=True, cwd=project, env=environment, capture_output=True, text=True, timeout=600, check=False
        )
        if done.returncode:
            raise LabError(f"{command}: {done.stdout}{done.stderr}")
        return time.perf_counter() - began
