"""What default backups cost: the site's first one with many services, and the CPU time within a freeze.

All run on one manager, with a repository in a directory. The CPU time is that of the whole host. For a freeze it is
sampled whenever the state of a container's cgroup changes. The large file gets ten random pages a second, as a busy
SQLite database does.

Aims: 20 s for 20 services; in the freeze 0.1 s for 5 volumes, 0.5 s for 50, and 0.8 s for a file of 2 GB.
"""

import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from benchmarks.beside import compose_environment
from benchmarks.results import keep, medians
from lab import cgroups, swarm
from lab.lab import Lab, running
from lab.paths import CGROUP
from lab.wait import until

SHOAL = Path(sys.executable).with_name("shoal")
SAMPLE_S = 0.002
SMALL = "for volume in /v*[0-9]; do seq 5000 >$$volume/a; date >$$volume/b; done; echo ready; exec sleep 1d"
LARGE = """
dd if=/dev/urandom of=/v0/db bs=1M count=$$0; echo ready
while :; do
    page=$$(((RANDOM * 32768 + RANDOM) % ($$0 * 256)))
    dd if=/dev/urandom of=/v0/db bs=4k count=1 seek=$$page conv=notrunc 2>/dev/null; usleep 100000
done
"""


class Site:
    def __init__(self, lab: Lab, directory: Path) -> None:
        self.lab, self.directory, self.calls = lab, directory, directory / "calls"
        self.environment = compose_environment(lab, directory)
        for name in ("site", "repository", "bin"):
            (directory / name).mkdir()
        (directory / "backup.env").write_text("RESTIC_PASSWORD=benchmark\n")
        # Each run of restic has a sandbox, whose command line shows it.
        wrapper = directory / "bin/bwrap"
        wrapper.write_text(f'#!/bin/sh\necho "$*" >>{self.calls}\nexec {shutil.which("bwrap")} "$@"\n')
        wrapper.chmod(0o755)
        lab.stop("m1")
        lab.start("m1", env={"PATH": f"{wrapper.parent}:{lab.environment()['PATH']}"})
        swarm.form(lab)

    def start(self, arguments: str) -> subprocess.Popen[str]:
        pipes: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        argv = [str(SHOAL), *shlex.split(arguments)]
        return subprocess.Popen(argv, cwd=self.directory / "site", env=self.environment, text=True, **pipes)

    def shoal(self, arguments: str, meanwhile: Callable[[subprocess.Popen[str]], None] = lambda _: None) -> str:
        with self.start(arguments) as process:
            meanwhile(process)
            printed = process.communicate()[0]
        if process.returncode:
            raise RuntimeError(f"shoal {arguments}: {printed}")
        return printed

    def deploy(self, services: int, volumes: int, *command: str) -> None:
        common = {"image": "busybox:latest", "stop_signal": "KILL", "restart": "always"}
        document: dict[str, Any] = {"name": "site", "services": {}, "volumes": {}}
        for number in range(services):
            mounts = {f"data{number}-{index}": f"/v{index}" for index in range(volumes)}
            own = {"command": ["sh", "-c", *command], "volumes": [":".join(mount) for mount in mounts.items()]}
            document["services"][f"db{number}"] = common | own
            document["volumes"] |= dict.fromkeys(mounts)
        (self.directory / "site/compose.yaml").write_text(json.dumps(document))
        self.shoal("deploy")
        until(lambda: self.shoal("logs site").count("ready") == services, timeout_s=600, what="the files")

    def turn_on_backups(self) -> None:
        self.shoal(
            f"site set --repository {self.directory}/repository --credentials ../backup.env --key-file ../key --yes"
        )

    def cpu_s(self) -> float:
        return cgroups.processor_s(self.lab.name, "m1")

    def measure(self, name: str, work: Callable[[], object]) -> dict[str, float]:
        self.calls.write_text("")
        began, cpu_s = time.monotonic(), self.cpu_s()
        work()
        figures = {f"{name}, s": time.monotonic() - began, f"{name}, CPU s": self.cpu_s() - cpu_s}
        runs = (line.partition("/restic --cleanup-cache ")[2].split() for line in self.calls.read_text().splitlines())
        commands = Counter(next(word for word in words if not word.startswith("-")) for words in runs if words)
        print(f"{name}: restic ran {', '.join(f'{command} {count}' for command, count in commands.most_common())}")
        return figures | {f"{name}, runs of restic": commands.total()}

    def measure_freeze(self, name: str) -> dict[str, float]:
        # Where the host has both versions of cgroups, it uses the first.
        roots = [hierarchy.mount / CGROUP / self.lab.name / "m1" for hierarchy in cgroups.hierarchies()]
        files = [file for root in roots for file in root.rglob("freezer.state")]
        files = files or [file for root in roots for file in root.rglob("cgroup.freeze")]
        changes: list[tuple[float, float]] = []

        def sample(process: subprocess.Popen[str]) -> None:
            while process.poll() is None:
                is_frozen = any(file.read_text().strip() not in ("THAWED", "0") for file in files)
                if is_frozen != len(changes) % 2:
                    changes.append((time.monotonic(), self.cpu_s()))
                time.sleep(SAMPLE_S)

        self.shoal("volume backup site_db0", sample)
        (began, cpu_before), (ended, cpu_after) = changes
        return {f"freeze of {name}, s": ended - began, f"freeze of {name}, CPU s": cpu_after - cpu_before}


@contextmanager
def new_site() -> Iterator[Site]:
    with (
        tempfile.TemporaryDirectory(prefix="shoal-backups-") as name,
        running(f"backups{os.getpid()}", workers=0) as lab,
    ):
        yield Site(lab, Path(name))


def measure_site(services: int) -> dict[str, float]:
    with new_site() as site:
        site.deploy(services, 1, SMALL)
        first = site.measure("first backup", site.turn_on_backups)
        return first | site.measure("second backup", lambda: site.shoal("site backup"))


def measure_freeze(name: str, volumes: int, *command: str) -> dict[str, float]:
    with new_site() as site:
        site.deploy(1, volumes, *command)
        site.turn_on_backups()
        return site.measure_freeze(name)


def run(*, parts: list[str], services: int, size_mb: int, turns: int) -> None:
    """Measure, print, keep."""
    measurements: dict[str, Callable[[], dict[str, float]]] = {
        "site": lambda: measure_site(services),
        "volumes": lambda: measure_freeze("5 volumes", 5, SMALL) | measure_freeze("50 volumes", 50, SMALL),
        "file": lambda: measure_freeze("a large file", 1, LARGE, str(size_mb)),
    }
    figures: dict[str, float] = {}
    for part in parts:
        figures |= medians([measurements[part]() for _ in range(turns)])
    for name, value in figures.items():
        print(f"{name:<36}{value:>8.2f}")
    print(f"kept in {keep('backups', {'services': services, 'size_mb': size_mb, 'turns': turns, **figures})}")
