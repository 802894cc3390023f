"""A service that writes numbered lines to two volumes, and ways to check that none is lost."""

import json
import os
import subprocess
import sys
from collections.abc import Callable
from http.client import HTTPException
from pathlib import Path
from typing import Any

from lab.engines import MIRROR
from lab.lab import Lab
from lab.paths import ROOT, LabError
from tests.e2e.client import Docker, ModernDocker
from tests.e2e.services import Json, Swarm, spec
from tests.site import images
from tests.support.waiting import DEADLINE_S, until

# Each number goes to the first volume and then to the second: a consistent copy has at most one more in the first.
WRITER = """
trap 'exit 0' TERM
touch /a/log /b/log; cp /a/log /b/log
n=$(wc -l </a/log)
while :; do n=$((n + 1)); echo $n >>/a/log; echo $n >>/b/log; usleep 50000; done
"""
CREDENTIALS = "RESTIC_PASSWORD=correct horse\n"


def docker(lab: Lab, host: str, *words: str) -> str:
    return ModernDocker(lab.socket(host)).ok(*words)


def shoald(lab: Lab, host: str, *words: str) -> subprocess.CompletedProcess[str]:
    """Confirms the commands that replace data."""
    if words[0] == "volume" and {"adopt", "failover", "--replace"} & set(words):
        words = (*words, "--yes")
    argv = [sys.executable, "-m", "cli", *words, "-H", f"unix://{lab.socket(host)}"]
    return subprocess.run(argv, capture_output=True, text=True, cwd=ROOT, timeout=300, check=False)


def push_postgres(lab: Lab) -> str:
    """The site test's image, into the lab's registry. Returns its name."""
    images.build_missing(["postgres"])
    pushed = lab.run(
        "registry", "env", f"PYTHONPATH={ROOT}", sys.executable, "-m", "tests.site.images", MIRROR, "postgres"
    )
    assert pushed.returncode == 0, pushed.stderr
    return f"{MIRROR.removeprefix('http://')}/site/postgres"


class Writer:
    def __init__(self, lab: Lab, name: str, manager: str = "m1") -> None:
        self.lab, self.name, self.manager = lab, name, manager
        self.volumes = (f"{name}-a", f"{name}-b")

    @property
    def api(self) -> Swarm:
        return Swarm(self.lab, self.manager)

    def create(self, labels: dict[str, str], constraint: str = "node.role == worker") -> str:
        """Returns the node of the task."""
        mounts = [{"Type": "volume", "Source": name, "Target": f"/{name[-1]}"} for name in self.volumes]
        task = {"Placement": {"Constraints": [constraint]}, "RestartPolicy": {"Delay": 200_000_000}}
        container = {"Mounts": mounts, "StopGracePeriod": 5_000_000_000}
        self.api.create(spec(self.name, "sh", "-c", WRITER, container=container, task=task, Labels=labels))
        node = self.running()
        self.until(lambda: self.lines(node), "the first line")
        return node

    def label(self, name: str, value: str) -> None:
        """The CLI would also fill in defaults of the task's spec, which restarts the task."""
        current = self.api.service(self.name)["Spec"]
        self.api.update(self.name, current | {"Labels": current["Labels"] | {name: value}})

    def until(self, condition: Callable[[], Any], what: str, timeout_s: float = DEADLINE_S) -> Any:
        def look() -> Any:
            try:
                return condition() or None
            except AssertionError, OSError, HTTPException:  # a host or the leader is away
                return None

        try:
            return until(look, timeout_s=timeout_s, what=what, interval_s=0.2)
        except LabError as error:
            seen = self.api.docker.run("service", "ps", "--no-trunc", self.name).out
            raise AssertionError(f"{error}\n{seen}\n{self.command('ls').stdout}") from None

    def running(self, node: str = "") -> str:
        """Waits until the task runs, and no transfer is under way. Returns its node."""

        def look() -> str:
            names = {node["ID"]: node["Description"]["Hostname"] for node in self.api.get("/nodes")}
            tasks = [task for task in self.api.tasks(self.name, "running") if task["DesiredState"] == "running"]
            found = names[tasks[0]["NodeID"]] if len(tasks) == 1 else ""
            row = self.row()
            settled = row is not None and row["Node"] == found and not row["Transfer"]
            return found if settled and node in ("", found) and self.containers(found) else ""

        return str(self.until(look, f"{self.name} to run on {node or 'a node'}"))

    def containers(self, host: str) -> list[Json]:
        label = [f"com.docker.swarm.service.name={self.name}"]
        return list(Swarm(self.lab, host).get("/containers/json", label=label))

    def row(self) -> Json | None:
        return next(iter(self.api.get(f"/swarm/volumes?service={self.name}")["Volumes"]), None)

    def standby(self) -> Json:
        """With empty values until the leader has chosen a node for it."""
        return (self.row() or {}).get("Standby") or {"Node": "", "Time": ""}

    def problems(self) -> str:
        return json.dumps([problem for problem in self.api.get("/swarm/troubles") if problem.get("Name") == self.name])

    def command(self, *words: str) -> subprocess.CompletedProcess[str]:
        return shoald(self.lab, self.manager, "volume", *words)

    def ok(self, *words: str) -> str:
        done = self.command(*words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def refused(self, *words: str) -> str:
        done = self.command(*words)
        assert done.returncode == 1, done.stdout + done.stderr
        return done.stderr

    def path(self, host: str, volume: str = "") -> Path:
        return volumes_root(self.lab, host) / (volume or self.volumes[0]) / "_data"

    def lines(self, host: str, volume: str = "") -> int:
        """Fails unless the numbers are complete and in order."""
        numbers = (self.path(host, volume) / "log").read_text().split()
        assert numbers == [str(number) for number in range(1, len(numbers) + 1)]
        return len(numbers)

    def names(self, host: str) -> list[str]:
        found = Docker(self.lab.socket(host)).ok("volume", "ls", "-q").split()
        return sorted(name for name in found if name.startswith(self.volumes))

    def old_copies(self, host: str) -> list[str]:
        """Waits until the host has given up the original names."""
        self.until(lambda: not set(self.volumes) & set(self.names(host)), f"{host} to set its copy aside")
        return self.names(host)


def volumes_root(lab: Lab, host: str) -> Path:
    """As the host's daemon sees it, with its mounts."""
    return daemon_proc(lab, host) / "root/var/lib/shoal/volumes"


def daemon_proc(lab: Lab, host: str) -> Path:
    daemon = lab.host(host).daemon
    assert daemon is not None
    return Path(f"/proc/{daemon.pid}")


def copies(lab: Lab, host: str) -> list[str]:
    directory = volumes_root(lab, host) / ".copies"
    return os.listdir(directory) if directory.exists() else []
