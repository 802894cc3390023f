"""Plays a scenario on one engine: each step is a bash command with the docker CLI pointed at the engine.

Steps find `$N` (the scenario's tag: every object they make is named `$N` or `$N` and more, so that it can be removed
afterwards), `$S` (the same with the step's number, for containers of one step), `$DIR` (an empty directory that the
engine sees too) and the functions of prelude.sh.
"""

import contextlib
import fcntl
import http.client
import json
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Sequence
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from lab.paths import base_environment, program
from tests.differential.compare import Outcome
from tests.differential.scenario import Scenario
from tests.e2e.client import Docker

PRELUDE = Path(__file__).parent / "prelude.sh"
STEP_TIMEOUT_S = 60.0
"""A real dockerd builds ten steps in 15 s on a slow day."""
PINNED = f"busybox@sha256:{'0' * 64}"
"""An image for services that shall have no tasks: where no digest is named, dockerd asks a registry for one."""
PARALLEL, SWARM_PARALLEL = 3, 8
"""Those of a swarm wait most of their time: the CLI watches a service for five seconds after all of its tasks run."""


@dataclass(frozen=True)
class Engine:
    """An engine under test: its socket, and a directory of its own that is the same path inside its host."""

    socket: Path
    scratch: Path
    version: str = "1.24"
    """Of the API, as clients name it."""
    program: Path = field(default_factory=lambda: program("docker"))
    """The docker CLI."""
    careful: bool = False
    """No image is removed while one is built: dockerd ends a build whose cache meets an image that has just gone."""

    @property
    def images(self) -> Path:
        """Locked by whoever builds (shared) or removes images (alone)."""
        return self.scratch / "images"

    def environment(self, tag: str, directory: Path) -> dict[str, str]:
        """What every step sees of a scenario with this tag."""
        base = base_environment()
        return base | {
            "PATH": f"{self.program.parent}:{base['PATH']}",
            "DOCKER_HOST": f"unix://{self.socket}",
            "DOCKER_API_VERSION": self.version,
            "DOCKER_CONFIG": str(self.scratch / "config"),
            "DOCKER_CLI_HINTS": "false",
            "BASH_ENV": str(PRELUDE),
            "TZ": "UTC",
            "LC_ALL": "C.UTF-8",
            "N": tag,
            "PINNED": PINNED,
            "DIR": str(directory),
            "SOCKET": str(self.socket),
            **({"IMAGES": str(self.images)} if self.careful else {}),
        }


def play(scenario: Scenario, engine: Engine) -> list[Outcome]:
    """Run all steps, then remove what they made. A step that does not end is killed and has code -1."""
    directory = engine.scratch / scenario.tag
    directory.mkdir(parents=True)
    places = {str(directory): "<dir>", str(engine.socket): "<socket>"}
    environment = engine.environment(scenario.tag, directory)
    try:
        return [
            run_step(step.command, directory, environment | {"S": f"{scenario.tag}s{number}"}, places)
            for number, step in enumerate(scenario.steps, 1)
        ]
    finally:
        sweep(engine, scenario.tag)
        shutil.rmtree(directory, ignore_errors=True)


def play_all(scenarios: list[Scenario], engine: Engine) -> dict[str, Future[list[Outcome]]]:
    """Start to play the scenarios: first those that need nothing, several at a time; then those that need a swarm, also
    several at a time (the engine is one from then on); at last those that must be alone, one by one."""
    phases = (
        ([scenario for scenario in scenarios if not scenario.alone and not scenario.swarm], PARALLEL),
        ([scenario for scenario in scenarios if scenario.swarm and not scenario.alone], SWARM_PARALLEL),
        ([scenario for scenario in scenarios if scenario.alone], 1),
    )
    started: dict[str, Future[list[Outcome]]] = {}
    for number, (phase, width) in enumerate(phases):
        before, pool = list(started.values()), ThreadPoolExecutor(width)
        ready = pool.submit(_begin, before, engine if number == 1 and phase else None)
        started |= {candidate.id: pool.submit(_after, ready, candidate, engine) for candidate in phase}
        pool.shutdown(wait=False)
    return started


def _begin(before: list[Future[list[Outcome]]], swarm: Engine | None) -> None:
    """Wait for the end of an earlier phase, and make the engine a swarm if the next one needs it."""
    for future in before:
        with contextlib.suppress(CancelledError):
            future.exception()
    if swarm is not None:
        Docker(swarm.socket).run("swarm", "init", "--advertise-addr", "127.0.0.1")


def _after(ready: Future[None], scenario: Scenario, engine: Engine) -> list[Outcome]:
    ready.result()
    return play(scenario, engine)


def sweep(engine: Engine, tag: str) -> None:
    """Remove the services, containers, networks, volumes and images named after the tag."""
    docker = Docker(engine.socket)
    name = json.dumps({"name": [tag]})
    for row in _listed(docker, f"/services?filters={_quoted(name)}"):
        if row["Spec"]["Name"].startswith(tag):
            docker.http("DELETE", f"/v1.24/services/{row['ID']}")
    for row in _listed(docker, f"/containers/json?all=1&filters={_quoted(name)}"):
        if any(name.lstrip("/").startswith(tag) for name in row["Names"]):
            if row["State"] == "paused":
                docker.http("POST", f"/v1.24/containers/{row['Id']}/unpause")
            docker.http("DELETE", f"/v1.24/containers/{row['Id']}?force=1&v=1")
    for row in _listed(docker, f"/networks?filters={_quoted(name)}"):
        if row["Name"].startswith(tag):
            docker.http("DELETE", f"/v1.24/networks/{row['Id']}")
    for row in _listed(docker, f"/volumes?filters={_quoted(name)}"):
        if row["Name"].startswith(tag):
            docker.http("DELETE", f"/v1.24/volumes/{row['Name']}?force=1")
    names = [name for row in _listed(docker, f"/images/json?filter={tag}*") for name in row["RepoTags"] or ()]
    if names:
        with engine.images.open("w") as lock:
            if engine.careful:
                fcntl.flock(lock, fcntl.LOCK_EX)
            for name in names:
                docker.http("DELETE", f"/v1.24/images/{name}?force=1")


def _listed(docker: Docker, path: str) -> list[dict[str, Any]]:
    try:
        answer = docker.http("GET", f"/v1.24{path}")
    except OSError, http.client.HTTPException:
        return []
    found = answer.value if answer.status == 200 else []
    return list(found.get("Volumes") or []) if isinstance(found, dict) else list(found or [])


def _quoted(text: str) -> str:
    from urllib.parse import quote

    return quote(text)


def run_step(command: str, directory: Path, environment: dict[str, str], places: dict[str, str]) -> Outcome:
    """One bash command; see `run_program`."""
    return run_program(["bash", "-c", command], directory, environment, places)


def run_program(words: Sequence[str], directory: Path, environment: dict[str, str], places: dict[str, str]) -> Outcome:
    """One program; `places` maps paths of this run to words. One that does not end is killed and has code -1."""
    # Into files: a pipe would keep us waiting for whatever a step left running.
    with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
        with subprocess.Popen(
            words,
            cwd=directory,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=err,
            start_new_session=True,
        ) as process:
            try:
                code = process.wait(STEP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                _kill_session(process.pid)
                code = -1
                err.write(f"(did not end within {STEP_TIMEOUT_S:.0f} s)".encode())
        for stream in (out, err):
            stream.seek(0)
        return Outcome(code, _placed(out.read(), places), _placed(err.read(), places))


def _kill_session(leader: int) -> None:
    """Kill everything a step started, also what changed its process group (as `timeout` does)."""
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError, ProcessLookupError):
            session = int(stat.read_text().rpartition(")")[2].split()[3])
            if session == leader:
                os.kill(int(stat.parent.name), signal.SIGKILL)


def _placed(data: bytes, places: dict[str, str]) -> str:
    text = data.decode(errors="backslashreplace")
    for path, word in places.items():
        text = text.replace(path, word)
    return text
