"""The site on a lab: deploys the stack, observes it, and waits until it has recovered."""

import contextlib
import json
import math
import secrets
import ssl
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import quote

from lab import swarm
from lab.engines import MIRROR
from lab.lab import Lab
from lab.paths import ROOT, LabError
from lab.unixhttp import ask
from lab.wait import until
from tests.e2e.client import ModernDocker
from tests.integration.shoald import Api
from tests.site.client import HOST, Client
from tests.site.results import Run, since_last_failure
from tests.support.deploy import Project
from tests.support.https import Pebble, shoald

STACK = Path(__file__).parent / "stack"
MANAGERS = ("m1", "m2", "m3")
WORKERS = ("w1", "w2")
NODES = MANAGERS + WORKERS
APP, DATABASE, PROXY, WORKER = "site_app", "site_db", "site_proxy", "site_worker"
BUILTIN = "builtin"
"""In the place of a proxy's name: Shoal's own HTTP proxy."""
DEADLINE_S = 180.0
"""For each wait. It ends a test that is stuck; the limits of a fault are in faults.py."""
STABLE_REQUESTS = 10
"""The site has recovered only after so many successful requests in a row."""


def image_names(proxy: str) -> tuple[str, ...]:
    return ("app", "postgres") if proxy == BUILTIN else ("app", "postgres", proxy)


class StackCLI(ModernDocker):
    def environment(self) -> dict[str, str]:
        return super().environment() | {"REGISTRY": MIRROR.removeprefix("http://")}


class Site:
    """The deployed stack and its client."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.version = "1"
        """The version of the app that must serve the requests."""
        self.database_node = ""
        self.client = Client(Path(f"/proc/{lab.host('registry').init.pid}/ns/net"), lab.host(WORKERS[0]).address)
        self.roots = ""
        """Of the site's certificate, with Shoal's own proxy."""
        self._manager = MANAGERS[0]
        self._database_runs: dict[str, Run] = {}

    def deploy(self, proxy: str) -> None:
        push = (sys.executable, "-m", "tests.site.images", MIRROR, *image_names(proxy))
        pushed = self.lab.run("registry", "env", f"PYTHONPATH={ROOT}", *push, timeout_s=DEADLINE_S)
        assert pushed.returncode == 0, pushed.stderr
        self.docker("secret", "create", "password", "-", stdin=secrets.token_hex())
        files = ("-c", str(STACK / "site.yaml"), "-c", str(STACK / f"{proxy}.yaml"))
        self.docker("stack", "deploy", "--detach", *files, "site")
        (self.database_node,) = self.wait(lambda: self.task_nodes(DATABASE) or None, "the database to run")
        self.wait_recovered()

    def use_acme(self, pebble: Pebble) -> None:
        pebble.resolve(HOST, MANAGERS[1])
        self.roots = pebble.start()
        self.client.tls = ssl.create_default_context(cadata=self.roots)
        shoald(self.lab, "http", "set", *pebble.settings, "--accept-terms")

    # ---- commands ----

    def docker(self, *args: str, stdin: str = "", node: str | None = None) -> str:
        """Run the docker CLI against a node; by default against a manager that no fault affects."""
        return StackCLI(self.lab.socket(node or self._manager)).ok(*args, stdin=stdin, timeout_s=DEADLINE_S)

    def shoal(self, *words: str) -> str:
        """Run a command as on an operator's machine, in the directory of the stack's files."""
        with tempfile.TemporaryDirectory() as home:
            project = Project(Api(self.lab.socket(self._manager)), Path(home))
            project.directory = STACK
            project.environment["REGISTRY"] = MIRROR.removeprefix("http://")
            return project.command(*words)

    def avoid(self, node: str) -> None:
        """Send requests and commands through other nodes, as a load balancer and an operator would."""
        self.client.address = self.lab.host(next(other for other in WORKERS if other != node)).address
        self._manager = next(other for other in MANAGERS if other != node)

    # ---- observations ----

    def get(self, path: str, node: str | None = None) -> Any:
        """The JSON of an API request. Raises LabError."""
        try:
            response = ask(self.lab.socket(node or self._manager), "GET", f"/v1.44{path}")
        except (OSError, HTTPException) as error:
            raise LabError(f"GET {path}: {error!r}") from None
        if response.status != 200:
            raise LabError(f"GET {path}: {response.message}")
        return response.value

    @property
    def other_worker(self) -> str:
        """The worker without the database."""
        return next(node for node in WORKERS if node != self.database_node)

    def nodes(self) -> dict[str, dict[str, str]]:
        """The rows of `docker node ls`, by host name."""
        return {row["Hostname"]: row for row in swarm.nodes(self.lab, self._manager)}

    def leader(self) -> str:
        def find() -> str | None:
            return next((name for name, row in self.nodes().items() if row["ManagerStatus"] == "Leader"), None)

        return self.wait(find, "a leader")

    def tasks(self, service: str) -> list[dict[str, Any]]:
        """The service's tasks that run and should run."""
        tasks = self.get(f"/tasks?filters={_filters(service=service)}")
        return [task for task in tasks if task["DesiredState"] == task["Status"]["State"] == "running"]

    def task_nodes(self, service: str) -> list[str]:
        """The host name for each of `tasks`."""
        names = {row["ID"]: name for name, row in self.nodes().items()}
        return [names[task["NodeID"]] for task in self.tasks(service)]

    def update_state(self, service: str) -> str | None:
        return (self.get(f"/services/{service}").get("UpdateStatus") or {}).get("State")

    def stored_rows(self) -> list[int]:
        (task,) = self.tasks(DATABASE)
        query = ("psql", "--host=/tmp", "--dbname=postgres", "-At", "--command=SELECT id FROM entries")
        (node,) = self.task_nodes(DATABASE)
        return [int(row) for row in self.docker("exec", _container_id(task), *query, node=node).split()]

    def database_runs(self) -> list[Run]:
        """When each container of the database ran, including those that an earlier call saw and are removed now."""
        for container in self._containers(DATABASE, self.database_node):
            with contextlib.suppress(LabError):  # removed since it was listed
                state = self.get(f"/containers/{container['Id']}/json", self.database_node)["State"]
                if state["Status"] != "created":
                    finished = math.inf if state["Running"] else _timestamp(state["FinishedAt"])
                    name = container["Names"][0].removeprefix("/")
                    self._database_runs[name] = Run(name, _timestamp(state["StartedAt"]), finished)
        return list(self._database_runs.values())

    def diagnostics(self) -> str:
        """For the report of a failure: tasks, the database's output, and the warnings and end of each log."""
        cli = ModernDocker(self.lab.socket(self._manager))
        commands = (("node", "ls"), ("stack", "ps", "--no-trunc", "site"), ("service", "logs", "--tail=20", DATABASE))
        parts = {f"log of {node}": self.lab.log(node).read_text(errors="replace")[-3000:] for node in NODES}
        for node in NODES:  # the end of the log is often long after the fault
            lines = self.lab.log(node).read_text(errors="replace").splitlines()
            parts[f"warnings of {node}"] = "\n".join(line for line in lines if " WARNING " in line)[-10_000:]
        for command in commands:
            done = cli.run(*command)
            parts[f"docker {' '.join(command)}"] = done.out + done.err
        return "\n".join(f"---- {title}\n{text}" for title, text in parts.items())

    def _containers(self, service: str, node: str) -> list[dict[str, Any]]:
        label = f"com.docker.swarm.service.name={service}"
        return self.get(f"/containers/json?all=1&filters={_filters(label=label)}", node)

    # ---- waiting ----

    def wait[T](self, condition: Callable[[], T | None], what: str) -> T:
        """As `lab.wait.until`. API errors are retried: there is no leader during an election."""
        errors: list[LabError] = []

        def check() -> T | None:
            errors.clear()
            try:
                return condition()
            except LabError as error:
                errors.append(error)
                return None

        try:
            return until(check, timeout_s=DEADLINE_S, what=what, interval_s=0.5)
        except LabError as timeout:
            raise LabError("; ".join(map(str, (timeout, *errors)))) from None

    def wait_down(self, node: str) -> None:
        self.wait(lambda: self.nodes()[node]["Status"] == "Down", f"{node} to be down")

    def wait_serving(self) -> None:
        """Wait until each app task has acknowledged a row, with no failed request after it."""
        start = time.monotonic()

        def serving() -> bool:
            expected = {f"{_container_id(task)[:12]} {self.version}" for task in self.tasks(APP)}
            requests = since_last_failure(self.client.completed(), start)
            servers = {request.served_by for request in requests}
            return len(requests) >= STABLE_REQUESTS and len(expected) == len(NODES) and expected <= servers

        self.wait(serving, f"all tasks of version {self.version} of the app to acknowledge rows")

    def wait_recovered(self) -> None:
        """Wait until all nodes are ready and the site serves."""
        self.wait(lambda: swarm.all_ready(self.lab, self._manager, len(NODES)), "all nodes to be ready")
        self._wait_converged(len(NODES))
        self.wait_serving()

    def ensure_app_task(self, node: str) -> None:
        """Give a node an app task for a fault to hit: tasks do not move back after an earlier fault."""
        used = set(self.wait(lambda: self.task_nodes(APP), "the app's tasks"))
        if node not in used:
            # Scaling up uses the emptiest nodes, and scaling down the fullest.
            for replicas in (len(NODES) + len(set(NODES) - used), len(NODES)):
                self.docker("service", "scale", "--detach", f"{APP}={replicas}")
                self._wait_converged(replicas)
            assert node in self.task_nodes(APP), f"the scheduler put no app task on {node}"

    def _wait_converged(self, replicas: int) -> None:
        def converged() -> bool:
            proxies = {} if self.roots else {PROXY: len(MANAGERS)}
            for service, count in ({DATABASE: 1, APP: replicas} | proxies).items():
                expected = {_container_id(task) for task in self.tasks(service)}
                if len(expected) != count:
                    raise LabError(f"{service} has {len(expected)} of {count} tasks")
                containers = [container for node in NODES for container in self._containers(service, node)]
                if {container["Id"] for container in containers if container["State"] == "running"} != expected:
                    raise LabError(f"the running containers of {service} are not those of its tasks")
            return True

        self.wait(converged, "the services to converge")


@contextlib.contextmanager
def deployed_site(lab: Lab, proxy: str, *, wireguard: bool = False) -> Iterator[Site]:
    """The site on a new swarm, serving its client. A failure in the block prints the diagnostics."""
    swarm.form(lab, timeout_s=DEADLINE_S)
    site = Site(lab)
    site.client.start()
    try:
        with contextlib.ExitStack() as stack:
            if proxy == BUILTIN:
                pebble = Pebble(lab, Path(stack.enter_context(tempfile.TemporaryDirectory())))
                stack.callback(pebble.stop)
                site.use_acme(pebble)
            if wireguard:
                for node in NODES:
                    lab.provide_wireguard(node)
                site.shoal("wireguard", "on")
            site.deploy(proxy)
            yield site
    except Exception:
        print(site.diagnostics())
        raise
    finally:
        site.client.stop()


def _filters(**filters: str) -> str:
    return quote(json.dumps({name: [value] for name, value in filters.items()}))


def _container_id(task: dict[str, Any]) -> str:
    return task["Status"]["ContainerStatus"]["ContainerID"]


def _timestamp(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()
