"""What many small sites cost a manager: while it is idle, for each poll of a deployment, and during eight updates.

One manager and two workers run the tasks, and the swarm has a receiver of alerts. Each stack has a routed `web` with
two replicas, a `db` with a volume and a daily backup, a daily job, and a secret. The first eight stacks come from
`shoal deploy`. The others are copies of the first one's specs, which is faster, and so have no revisions.

CPU time is that of everything on the manager's host except the containers' own processes.

Aims: at 100 stacks, an idle manager needs at most twice the CPU time of 5, and eight updates at once take at most twice
as long as one.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from benchmarks.beside import compose_environment
from benchmarks.engine import Client
from benchmarks.results import keep
from lab import cgroups, swarm
from lab.lab import Lab, running
from lab.wait import until

SHOAL = Path(sys.executable).with_name("shoal")
SMALL, AT_ONCE = 5, 8
TASKS_PER_STACK = 3
POLLS = 100
SETTLE_S = 10
AIM = 2.0


def run(*, stacks: int, idle_s: int) -> None:
    """Measure, print, keep."""
    with (
        tempfile.TemporaryDirectory(prefix="shoal-sites-") as directory,
        running(f"sites{os.getpid()}", workers=2) as lab,
    ):
        swarm.form(lab)
        sites = Sites(lab, Path(directory))
        sites.add_receiver()
        figures = {}
        for count in (SMALL, max(stacks, AT_ONCE)):
            sites.grow_to(count)
            figures[f"{count} stacks: idle CPU %"] = sites.measure_idle_percent(idle_s)
            figures[f"{count} stacks: CPU ms per poll"] = sites.measure_poll_ms()
        idle_small, _, idle_large, _ = figures.values()
        seconds = []
        for count in (1, AT_ONCE):
            took_s, figures[f"{count} updates at once: CPU s"] = sites.measure_updates(count)
            figures[f"{count} updates at once: seconds"] = took_s
            seconds.append(took_s)
    for name, value in figures.items():
        print(f"{name:<40}{value:>10.2f}")
    for name, ratio in (("idle CPU", idle_large / idle_small), ("eight updates", seconds[1] / seconds[0])):
        print(f"{name}: {ratio:.2f} times as much. At most {AIM:g}: {'met' if ratio <= AIM else 'NOT MET'}")
    print(f"kept in {keep('sites', {'figures': figures})}")


def name_of(number: int) -> str:
    return f"site{number:04}"


def make_compose_file(stack: str, version: str) -> dict[str, Any]:
    common = {"image": "busybox:latest", "stop_signal": "KILL"}
    route = {"shoal.http.host": f"{stack}.test", "shoal.http.port": "80", "shoal.http.tls": "off"}
    backup = {"shoal.backup": "@daily", "shoal.backup.repository": "/var/lib/backups", "shoal.backup.secret": "backup"}
    web = {
        "command": "httpd -f",
        "environment": {"VERSION": version},
        "depends_on": ["db"],
        "deploy": {"replicas": 2, "labels": route},
    }
    db = {"command": "sleep 1d", "volumes": ["data:/data"], "secrets": ["password"], "deploy": {"labels": backup}}
    job = {"command": "true", "deploy": {"mode": "replicated-job", "labels": {"shoal.schedule": "@daily"}}}
    return {
        "name": stack,
        "services": {"web": common | web, "db": common | db, "job": common | job},
        "volumes": {"data": {}},
        "secrets": {"password": {"file": "password"}},
    }


class Sites:
    def __init__(self, lab: Lab, directory: Path, count: int = 0) -> None:
        self._lab = lab
        self._directory = directory
        self._environment = compose_environment(lab, directory)
        self._count = count

    def _call(self, method: str, path: str, body: object = None) -> Any:
        with Client(self._lab) as api:
            return json.loads(api(method, path, body) or b"null")

    def _run(self, *command: str | Path, directory: Path | None = None, text: str = "") -> None:
        done = subprocess.run(
            command, cwd=directory, env=self._environment, input=text, capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise RuntimeError(f"{command}: {done.stdout}{done.stderr}")

    def add_receiver(self) -> None:
        """And the secret of the backups. Nothing is sent while all is well, so nothing has to listen."""
        self._call("POST", "/swarm/alerts/receivers/ops", {"Type": "webhook", "URL": "http://127.0.0.1:9/"})
        self._run("docker", "secret", "create", "backup", "-", text="RESTIC_PASSWORD=benchmark\n")

    def _deploy(self, number: int, version: str, *options: str) -> None:
        directory = self._directory / name_of(number)
        directory.mkdir(exist_ok=True)
        (directory / "password").write_text("benchmark")
        (directory / "compose.yaml").write_text(json.dumps(make_compose_file(name_of(number), version)))
        self._run(SHOAL, "deploy", *options, directory=directory)

    def _copy_first_stack(self, number: int) -> None:
        first, stack = name_of(0), name_of(number)
        replacements = {first: stack}
        network = self._call("GET", f"/networks/{first}_default")
        body = {"Name": f"{stack}_default", "Driver": "overlay", "Labels": {"com.docker.stack.namespace": stack}}
        replacements[network["Id"]] = self._call("POST", "/networks/create", body)["Id"]
        for service in ("db", "job", "web"):
            spec = self._call("GET", f"/services/{first}_{service}")["Spec"]
            for secret in spec["TaskTemplate"]["ContainerSpec"].get("Secrets", ()):
                body = {"Name": secret["SecretName"].replace(first, stack), "Data": "eA=="}
                replacements[secret["SecretID"]] = self._call("POST", "/secrets/create", body)["ID"]
            spec["Labels"].pop("com.docker.stack.data", None)  # only a deployment stores a location
            text = json.dumps(spec)
            for old, new in replacements.items():
                text = text.replace(old, new)
            self._call("POST", "/services/create", json.loads(text))

    def grow_to(self, count: int) -> None:
        for number in range(self._count, count):
            if number < AT_ONCE:
                self._deploy(number, "first", "--detach")
            else:
                self._copy_first_stack(number)
            self._count = number + 1
            if self._count % SMALL == 0 or self._count == count:  # so that a slow machine keeps up
                until(self._has_all_tasks, timeout_s=300, what=f"{self._count} stacks to run", interval_s=2)
        time.sleep(SETTLE_S)

    def _has_all_tasks(self) -> bool:
        services = self._call("GET", "/services?status=true")
        return sum(service["ServiceStatus"]["RunningTasks"] for service in services) >= TASKS_PER_STACK * self._count

    def _cpu_s(self) -> float:
        return cgroups.engine_cpu_s(self._lab.name, "m1")

    def measure_idle_percent(self, seconds: float) -> float:
        before = self._cpu_s()
        time.sleep(seconds)
        return 100 * (self._cpu_s() - before) / seconds

    def measure_poll_ms(self) -> float:
        """The request with which a deployment follows a service. It includes the idle work of that time."""
        with Client(self._lab) as api:
            before = self._cpu_s()
            for _ in range(POLLS):
                api("GET", f"/swarm/status?service={name_of(0)}_web")
        return 1000 * (self._cpu_s() - before) / POLLS

    def measure_updates(self, count: int) -> tuple[float, float]:
        """Changes a variable in so many stacks at once. Returns the seconds, and the manager's CPU seconds."""
        began, before = time.perf_counter(), self._cpu_s()
        with ThreadPoolExecutor(count) as pool:
            list(pool.map(lambda number: self._deploy(number, str(began)), range(count)))
        return time.perf_counter() - began, self._cpu_s() - before
