"""Deployments from a distant client: an unchanged one, a one-line change, and a new value in an env file.

`shoal deploy` and `shoal env set` stand beside `docker stack deploy` and `docker compose up -d` on dockerd. Each engine
is a swarm of one node behind the same relay. A time is that of the command, and only Shoal's waits for the result. The
CPU time is that of the client with the programs that it starts.

Aims: an unchanged deployment of five services without builds has at most 12 round trips, and one of fifteen at most
five more.
"""

import contextlib
import itertools
import json
import os
import resource
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks.beside import RIVAL, compose_environment
from benchmarks.delay import Relay, relaying
from benchmarks.results import keep, medians
from lab import swarm
from lab.dockerd import load
from lab.image import archive, build
from lab.lab import Lab, running
from lab.state import Engine

CASES = ("unchanged", "one line", "env set")
TITLES = {"shoal": "Shoal", "stack": "`docker stack deploy`", "compose": "`docker compose up -d`"}

Figures = dict[str, float]
Rows = dict[tuple[str, int, int], dict[str, Figures]]
"""By case, services and delay, and then by tool."""


def run(
    *, services: Sequence[int], delays: Sequence[int], tools: Sequence[str], turns: int, builds: int, client: str
) -> None:
    """Measure, print, keep."""
    rows: Rows = {}
    client = client or str(Path(sys.executable).with_name("shoal"))
    for tool in tools:
        with _start("shoald" if tool == "shoal" else RIVAL) as (lab, relay, directory):
            for count in services:
                project = Project(lab, relay, directory / f"app{count}", tool, client, count, builds)
                project.deploy()
                for case in CASES:
                    project.prepare(case)
                    for delay in delays:
                        figures = medians([project.measure(case, delay) for _ in range(turns)])
                        rows.setdefault((case, count, delay), {})[tool] = figures
                project.remove()
    print(format_table(rows, tools))
    kept = [{"case": case, "services": count, "delay_ms": delay} | row for (case, count, delay), row in rows.items()]
    print(f"\nkept in {keep('distant', {'turns': turns, 'builds': builds, 'rows': kept})}")


@contextlib.contextmanager
def _start(engine: Engine) -> Iterator[tuple[Lab, Relay, Path]]:
    with (
        tempfile.TemporaryDirectory(prefix="shoal-distant-") as directory,
        running(f"bench{os.getpid()}-{engine}", engine=engine) as lab,
        relaying(lab.socket("m1")) as relay,
    ):
        load(lab.socket("m1"), archive(build(), "busybox:latest"))
        swarm.form(lab)
        yield lab, relay, Path(directory)


class Project:
    def __init__(
        self, lab: Lab, relay: Relay, directory: Path, tool: str, client: str, count: int, builds: int
    ) -> None:
        self._relay, self._directory, self._tool = relay, directory, tool
        self._client, self._count, self._builds = shlex.quote(client), count, builds
        self._name = directory.name
        self._versions = itertools.count(1)
        directory.mkdir()
        self._environment = compose_environment(lab, directory.parent)
        self._environment["DOCKER_HOST"] = f"tcp://127.0.0.1:{relay.port}"
        (directory / "app.env").write_text("VALUE=0\n")
        self._write_file(0)

    def _write_file(self, version: int) -> None:
        services: dict[str, dict[str, object]] = {}
        for number in range(self._count):
            services[f"s{number}"] = {
                "image": "busybox",
                "command": ["httpd", "-f"],
                "stop_signal": "KILL",
                # dockerd needs IPVS for virtual IPs.
                "deploy": {"endpoint_mode": "dnsrr", "update_config": {"monitor": "1s"}},
            }
            if number < self._builds:
                context = self._directory / f"s{number}"
                context.mkdir(exist_ok=True)
                (context / "Dockerfile").write_text(f"FROM busybox\nCOPY Dockerfile /{number}\n")
                services[f"s{number}"] |= {"build": context.name, "image": f"{self._name}-s{number}"}
        services[f"s{self._count // 2}"] |= {"environment": {"VERSION": str(version)}, "env_file": "app.env"}
        (self._directory / "compose.yaml").write_text(json.dumps({"services": services}))

    def deploy(self) -> None:
        builds = "docker compose build && " if self._builds else ""
        commands = {
            "shoal": f"{self._client} deploy {self._name}",
            "stack": f"{builds}docker stack deploy -d --resolve-image never -c compose.yaml {self._name}",
            "compose": f"{builds}docker compose up -d",
        }
        self._run(commands[self._tool])

    def prepare(self, case: str) -> None:
        """Shoal's other cases are measured without stored values."""
        self._relay.round_trip_s = 0
        if case == "env set" and self._tool == "shoal":
            self._run(f"{self._client} env import --stack {self._name}")
            self.deploy()

    def measure(self, case: str, delay_ms: int) -> Figures:
        version = next(self._versions)
        if case == "one line":
            self._write_file(version)
        if case == "env set" and self._tool != "shoal":
            (self._directory / "app.env").write_text(f"VALUE={version}\n")
        self._relay.round_trip_s, self._relay.round_trips = delay_ms / 1000, 0
        began, cpu_s = time.perf_counter(), _children_cpu_s()
        if case == "env set" and self._tool == "shoal":
            self._run(f"{self._client} env set --stack {self._name} VALUE={version}")
        else:
            self.deploy()
        seconds, cpu_s = time.perf_counter() - began, _children_cpu_s() - cpu_s
        return {"seconds": round(seconds, 2), "cpu_s": round(cpu_s, 2), "round_trips": self._relay.round_trips}

    def remove(self) -> None:
        self._relay.round_trip_s = 0
        self._run("docker compose down" if self._tool == "compose" else f"docker stack rm {self._name}")

    def _run(self, command: str) -> None:
        done = subprocess.run(
            command,
            shell=True,
            cwd=self._directory,
            env=self._environment,
            input=b"",
            capture_output=True,
            timeout=300,
            check=False,
        )
        if done.returncode:
            raise RuntimeError(f"{command}: {(done.stdout + done.stderr).decode(errors='replace')}")


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def format_table(rows: Rows, tools: Sequence[str]) -> str:
    """In Markdown. Without a delay, the relay cannot tell parallel requests from sequential ones."""
    titles = ["", "services", "delay", *(f"{TITLES[tool]}: time; CPU; round trips" for tool in tools)]
    lines = [titles, ["---"] * len(titles)]
    for case, count, delay in sorted(rows, key=lambda key: (CASES.index(key[0]), *key[1:])):
        cells = [
            f"{figures['seconds']:.1f} s; {figures['cpu_s']:.2f} s"
            + (f"; {figures['round_trips']:.0f}" if delay else "")
            for figures in rows[case, count, delay].values()
        ]
        lines.append([case, str(count), f"{delay} ms", *cells])
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)
