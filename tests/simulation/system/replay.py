"""Repeat simulated sequences on a real lab, and compare exit statuses and running containers. Needs root."""

import argparse
import json
import os
import pickle
import re
import shlex
import subprocess
import sys
import tempfile
import textwrap
import time
from pathlib import Path

from lab import swarm
from lab.lab import running
from lab.paths import ROOT, LabError
from tests.simulation.system.containers import SERVICE_LABEL
from tests.support.deploy import docker_with_compose

SETTLE_S = 90.0
"""For the lab to reach the containers that the simulation had at its end."""
COMMAND_S = 600.0
_HOST = re.compile(r"\b[mw]\d\b")


def simulate(seed, steps=None):
    """In another process, because a run needs a fixed seed for hashes. Returns the `scenario.Result`."""
    with tempfile.NamedTemporaryFile() as file:
        words = [
            sys.executable,
            "-m",
            "tests.simulation.system",
            f"--seed={seed}",
            "--no-shorten",
            f"--save={file.name}",
        ]
        subprocess.run([*words, *(["--steps", *steps] if steps else [])], cwd=ROOT, capture_output=True, check=False)
        return pickle.load(file)


def replay(name, transcript):
    """Returns the differences from the simulation."""
    first, *entries = transcript
    managers, workers = map(int, re.findall(r"\d+", first.line))
    with (
        tempfile.TemporaryDirectory() as directory,  # outlasts the lab, whose backups write to it
        running(name, managers=managers, workers=workers) as lab,
        docker_with_compose() as programs,
    ):
        swarm.form(lab)
        player = _Player(lab, programs, Path(directory))
        differences = [difference for entry in entries if (difference := player.play(entry))]
        deadline, expected = time.monotonic() + SETTLE_S, list(entries[-1].running)
        while (found := player.running()) != expected and time.monotonic() < deadline:
            time.sleep(1)
        if found != expected:
            differences.append(f"at the end the lab runs {found}, and the simulation {expected}")
        return differences


class _Player:
    def __init__(self, lab, programs, directory):
        self._lab, self._programs = lab, programs
        self._project, self._repository = directory / "project", directory / "repository"
        self._project.mkdir()
        self._repository.mkdir()
        self._hosts = [name for name in lab.state().hosts if _HOST.fullmatch(name)]
        self._names = {name: name for name in self._hosts}
        """The lab's host for each host of the simulation."""
        self._faults = 0

    def play(self, entry):
        print(entry.line, flush=True)
        if entry.project is not None:
            entry.project.write(self._project, str(self._repository))
        words = shlex.split(entry.line) if not entry.line.startswith("#") else []
        if begins := (words[1:2] in (["kill"], ["partition"]) or "drain" in words):
            self._follow_database(entry)
        self._faults += 1 if begins else -1 if words[1:2] in (["start"], ["heal"]) or "active" in words else 0
        stdin = ""
        if words[:1] == ["printf"]:
            stdin, words = words[2], words[4:]
        words = [_HOST.sub(lambda match: self._names[match[0]], word) for word in words]
        if killed := re.fullmatch(r"# the container of (\S+) is killed", entry.line):
            self._kill(killed[1])
        elif words[:1] == ["sleep"]:
            time.sleep(float(words[1]))
        elif words[1:2] == ["exec"]:
            return self._execute(entry, words[2], words[4:], stdin)
        elif words:
            subprocess.run([sys.executable, "-m", "lab", "--name", self._lab.name, *words[1:]], cwd=ROOT, check=True)
        return ""

    def _follow_database(self, entry):
        """Node IDs are random, so the lab may have put a database on another host. A fault must hit that one."""
        for service, simulated in list(entry.databases.items())[:1]:
            real = next((host for host, found in self._containers() if _service_of(found) == service), None)
            if real is None or self._faults:
                continue
            if real[0] == simulated[0]:
                other = next(name for name, host in self._names.items() if host == real)
                self._names[other], self._names[simulated] = self._names[simulated], real
            else:  # a manager cannot stand for a worker
                print(f"# {service} runs on {real}, but on {simulated} in the simulation: results may differ")

    def _execute(self, entry, host, words, stdin):
        if words[:2] == ["shoal", "alerts"]:  # the lab has no receivers
            return ""
        environment = self._lab.environment()
        environment.pop("DOCKER_API_VERSION", None)  # e2e tests set 1.24, which has no secrets
        environment["PATH"] = f"{self._programs}:{environment['PATH']}"
        try:
            command = self._lab.command(host, ["env", f"--chdir={self._project}", *words])
        except LabError as error:  # the host is off, so the command fails
            return "" if entry.status else f"{entry.line}: succeeded in the simulation, but {error}"
        done = subprocess.run(
            command, env=environment, input=stdin, capture_output=True, text=True, timeout=COMMAND_S, check=False
        )
        # A difference may show only at the end, when the output of every command is needed to explain it.
        print(textwrap.indent(done.stdout + done.stderr, "    | "), end="", flush=True)
        if bool(done.returncode) == bool(entry.status):
            return ""
        return (
            f"{entry.line}: exit status {done.returncode} on the lab\n{(done.stdout + done.stderr)[-1500:]}\n"
            f"and {entry.status} in the simulation\n{entry.output}"
        )

    def _containers(self):
        for host in self._hosts:
            listed = self._lab.run(host, "sh", "-c", "docker inspect $(docker ps -q)").stdout
            yield from ((host, container) for container in json.loads(listed or "[]"))

    def _kill(self, slot):
        for host, container in self._containers():
            if container["Name"].startswith(f"/{slot}."):
                self._lab.docker(host, "kill", container["Id"])

    def running(self):
        found = []
        for _, container in self._containers():
            variables = dict(line.split("=", 1) for line in container["Config"]["Env"])
            if variables["ROLE"] != "job":
                found.append((_service_of(container), variables["BUILD"], variables.get("SETTING", "")))
        return sorted(found)


def _service_of(container):
    return container["Config"]["Labels"][SERVICE_LABEL]


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.system.replay", description=__doc__)
    parser.add_argument("seeds", type=int, nargs="+", metavar="SEED")
    parser.add_argument("--steps", nargs="*", metavar="NAME:SEED", help="instead of the seed's own")
    given, status = parser.parse_args(), 0
    for seed in given.seeds:
        result = simulate(seed, given.steps)
        if not result.replayable:
            print(f"seed {seed}: has a fault that a lab cannot repeat")
            continue
        differences = replay(f"replay{os.getpid()}", result.transcript)
        print(f"seed {seed}: {len(differences)} differences", *differences, sep="\n", flush=True)
        status |= bool(differences)
    return status


if __name__ == "__main__":
    sys.exit(main())
