"""Whether the next task or service costs more when there are already many, beside dockerd 28.

Each part fills a swarm to one, three and ten times a usual size, and measures a sample of items at each size. CPU time
is that of everything on a host except the containers' own processes. The engines take turns on new swarms, because
hundreds of idle containers of one would slow down the other.

The kernel may lack IPVS, which dockerd's routing mesh and virtual IPs need. So dockerd's published ports are not
probed, and the part `overlay` runs on shoald alone.
"""

import contextlib
import json
import os
import socket
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote

from benchmarks.engine import Client, memory_of
from benchmarks.results import keep, medians
from lab import cgroups, swarm
from lab.lab import Lab, running
from lab.state import Engine
from lab.unixhttp import UnixConnection
from lab.wait import until
from worker.engine.syscalls import netns

Figures = dict[str, float]
Spec = dict[str, Any]

SAMPLE = 20
FIRST_PORT = 20_000
CHECK_INTERVAL_S = 30
NS = 10**9
MB = 1 << 20


def run(*, parts: Sequence[str], engines: Sequence[Engine], services: int, tasks: int, turns: int) -> None:
    """Measure, print, keep."""
    measures: dict[str, Callable[[Engine], Figures]] = {
        "services": lambda engine: new_services(engine, services),
        "tasks": lambda engine: new_tasks(engine, tasks, overlay=False),
        "overlay": lambda engine: new_tasks(engine, tasks, overlay=True) if engine == "shoald" else {},
        "idle": idle_tasks,
        "logs": log_tail,
        "updates": large_updates,
    }
    results = {}
    for part in parts:
        samples = [{engine: measures[part](engine) for engine in engines} for _ in range(turns)]
        show(part, {engine: medians([turn[engine] for turn in samples]) for engine in engines})
        results[part] = samples
    print(f"kept in {keep('growth', dict(results))}")


def show(part: str, results: dict[Engine, Figures]) -> None:
    print(f"{part:<52}" + "".join(f"{engine:>12}" for engine in results) + f"{'ratio':>8}")
    for name in max(results.values(), key=len):
        values = [figures.get(name) for figures in results.values()]
        cells = "".join(f"{'':>12}" if value is None else f"{value:>12.2f}" for value in values)
        ratio = f"{values[0] / values[-1]:>8.2f}" if len(values) > 1 and values[0] and values[-1] else ""
        print(f"  {name:<50}{cells}{ratio}", flush=True)


class Swarm:
    """A lab whose hosts have the image. The last host runs the measured tasks."""

    def __init__(self, lab: Lab, api: Client) -> None:
        self.lab = lab
        self.api = api
        self.hosts = list(lab.state().hosts)
        for host in self.hosts:
            lab.docker(host, "pull", "busybox:latest")
        # With a tag, dockerd asks the registry before each task.
        self.image = lab.docker("m1", "image", "inspect", "-f", "{{index .RepoDigests 0}}", "busybox:latest").strip()

    def spec(self, name: str, *command: str, replicas: int = 1, host: str = "", **container: object) -> Spec:
        return {
            "Name": name,
            "TaskTemplate": {
                "ContainerSpec": {"Image": self.image, "Args": list(command), "StopGracePeriod": 0, **container},
                "Placement": {"Constraints": [f"node.hostname=={host or self.hosts[-1]}"]},
            },
            "Mode": {"Replicated": {"Replicas": replicas}},
        }

    def create(self, spec: Spec) -> None:
        self.api("POST", "/services/create", spec)

    def update(self, spec: Spec) -> None:
        version = json.loads(self.api("GET", f"/services/{spec['Name']}"))["Version"]["Index"]
        self.api("POST", f"/services/{spec['Name']}/update?version={version}", spec)

    def scale(self, spec: Spec, replicas: int) -> float:
        """Add tasks. Returns the seconds until their containers have started."""
        added = replicas - spec["Mode"]["Replicated"]["Replicas"]
        spec["Mode"]["Replicated"]["Replicas"] = replicas
        with self.starts(self.hosts[-1], added):
            began = time.perf_counter()
            self.update(spec)
        return time.perf_counter() - began

    @contextlib.contextmanager
    def starts(self, host: str, count: int) -> Iterator[None]:
        """The block ends when so many containers have started. Polling would add to the engine's CPU time."""
        with contextlib.closing(UnixConnection(self.lab.socket(host), 600)) as connection:
            connection.request("GET", "/v1.44/events?filters=" + quote('{"type":["container"],"event":["start"]}'))
            events = connection.getresponse()
            yield
            for _ in range(count):
                if not events.readline():
                    raise RuntimeError(f"the engine of {host} closed its event stream")

    def cpu_ms(self, host: str) -> float:
        return 1000 * cgroups.engine_cpu_s(self.lab.name, host)

    def wait_quiet(self) -> None:
        """Wait until the engines use less than a quarter of a core, or for 30 s."""
        for _ in range(150):
            before = sum(map(self.cpu_ms, self.hosts))
            time.sleep(0.2)
            if sum(map(self.cpu_ms, self.hosts)) - before < 50:
                return


@contextlib.contextmanager
def new_swarm(engine: Engine, *, workers: int = 0) -> Iterator[Swarm]:
    with running(f"growth{os.getpid()}", engine=engine, workers=workers) as lab, Client(lab) as api:
        swarm.form(lab)
        yield Swarm(lab, api)


def sizes(largest: int) -> list[int]:
    return [0, largest // 10, largest * 3 // 10, largest]


def new_services(engine: Engine, largest: int) -> Figures:
    """Services with one task and a published port, on a manager and a worker."""
    figures: Figures = {}
    with new_swarm(engine, workers=1) as site:
        if engine != "shoald":  # its own has 254 addresses
            site.api("DELETE", "/networks/ingress")
            time.sleep(5)
            ipam = {"Config": [{"Subnet": "10.255.0.0/16"}]}
            site.api("POST", "/networks/create", {"Name": "mesh", "Driver": "overlay", "Ingress": True, "IPAM": ipam})

        def web(number: int, host: str) -> Spec:
            ports = [{"TargetPort": 80, "PublishedPort": FIRST_PORT + number}]
            return site.spec(f"web{number}", "httpd", "-f", host=host) | {"EndpointSpec": {"Ports": ports}}

        count = on_manager = 0
        for size in sizes(largest):
            while count < max(size - SAMPLE, 4):  # the first ones create the networks
                # After the sample, each host has half of the tasks: a Linux bridge has at most 1,023 ports.
                host = "m1" if 2 * on_manager < count + SAMPLE else "w1"
                on_manager += 2 * (host == "m1")
                with site.starts(host, 2):
                    site.create(web(count, host))
                    site.create(web(count + 1, host))
                count += 2
            site.wait_quiet()
            samples = []
            for _ in range(SAMPLE):
                before = [site.cpu_ms(host) for host in site.hosts]
                with site.starts("w1", 1):
                    site.create(web(count, "w1"))
                delay = port_delay_s(site.lab, FIRST_PORT + count) if engine == "shoald" else 0
                site.wait_quiet()
                samples.append(
                    [*(site.cpu_ms(host) - had for host, had in zip(site.hosts, before, strict=True)), delay]
                )
                count += 1
            manager, worker, delay = map(statistics.median, zip(*samples, strict=True))
            figures[f"{count} services: manager's CPU ms per service"] = manager
            figures[f"{count} services: worker's CPU ms per service"] = worker
            if engine == "shoald":
                figures[f"{count} services: ms until the port answers"] = 1000 * delay
    return figures


def port_delay_s(lab: Lab, port: int) -> float:
    """Seconds until a port of the manager reaches the task on the worker."""
    manager = lab.host("m1")
    assert manager.init is not None

    def answers() -> bool:
        try:
            with socket.create_connection((manager.address, port), timeout=0.1) as connection:
                connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
                return connection.recv(4) == b"HTTP"
        except OSError:
            return False

    began = time.perf_counter()
    namespace = Path(f"/proc/{manager.init.pid}/ns/net")
    netns.call(namespace, lambda: until(answers, timeout_s=120, what=f"port {port}", interval_s=0.005))
    return time.perf_counter() - began


def new_tasks(engine: Engine, largest: int, *, overlay: bool) -> Figures:
    """Tasks of one service on one node; with `overlay`, on a network where the service has a virtual IP."""
    figures: Figures = {}
    with new_swarm(engine) as site:
        spec = site.spec("many", "sleep", "1d", replicas=0)
        if overlay:
            site.lab.docker("m1", "network", "create", "-d", "overlay", "--subnet", "10.200.0.0/20", "many")
            spec["TaskTemplate"]["Networks"] = [{"Target": "many"}]
        site.create(spec)
        for size in sizes(largest):
            count = max(size - SAMPLE, spec["Mode"]["Replicated"]["Replicas"], 4)
            site.scale(spec, count)
            site.wait_quiet()
            samples = []
            for _ in range(SAMPLE):
                count += 1
                before = site.cpu_ms("m1")
                took = site.scale(spec, count)
                site.wait_quiet()
                samples.append((1000 * took, site.cpu_ms("m1") - before))
            took, cpu = map(statistics.median, zip(*samples, strict=True))
            figures[f"{count} tasks: ms until the next one starts"] = took
            figures[f"{count} tasks: CPU ms per task"] = cpu
    return figures


def idle_tasks(engine: Engine) -> Figures:
    """How fast 50 tasks start, and what tasks with health checks cost while they do nothing."""
    figures: Figures = {}
    with new_swarm(engine) as site:
        times = []
        for _ in range(3):
            began = time.perf_counter()
            with site.starts("m1", 50):
                site.create(site.spec("fifty", "sleep", "1d", replicas=50))
            times.append(time.perf_counter() - began)
            _remove(site, "fifty")
        figures["seconds until 50 tasks have started"] = statistics.median(times)
        figures["CPU % without tasks"] = base = _cpu_percent(site, 10)
        # Both sizes make the same number of checks per second.
        for replicas, interval_s in ((5, CHECK_INTERVAL_S * 5 / 200), (200, CHECK_INTERVAL_S)):
            check = {"Test": ["CMD", "true"], "Interval": int(interval_s * NS)}
            with site.starts("m1", replicas):
                site.create(site.spec("idle", "sleep", "1d", replicas=replicas, Healthcheck=check))
            time.sleep(interval_s + 2)  # until all have passed their first check
            percent = _cpu_percent(site, CHECK_INTERVAL_S)
            figures[f"{replicas} tasks: CPU ms per health check"] = (percent - base) * 10 * interval_s / replicas
            figures[f"{replicas} tasks: CPU %"] = percent
            figures[f"{replicas} tasks: memory MB"] = memory_of(site.lab, replicas) / MB
            if replicas == 5:
                _remove(site, "idle")
    return figures


def _remove(site: Swarm, service: str) -> None:
    site.api("DELETE", f"/services/{service}")
    until(lambda: not json.loads(site.api("GET", "/containers/json?all=1")), timeout_s=300, what="no containers")
    site.wait_quiet()


def _cpu_percent(site: Swarm, seconds: float) -> float:
    before = site.cpu_ms("m1")
    time.sleep(seconds)
    return (site.cpu_ms("m1") - before) / seconds / 10


def log_tail(engine: Engine) -> Figures:
    """`docker logs --since` for the last three lines of a log of 2 GB."""
    with new_swarm(engine) as site:
        fill = f"yes {'x' * 200} | head -n 8000000; sleep 1; touch /full; until [ -e /go ]; do sleep 0.1; done; seq 3"
        unlimited = ("--log-opt", "max-size=10g")
        site.lab.docker("m1", "run", "-d", "--name", "log", *unlimited, "busybox", "sh", "-c", fill)
        site.lab.docker("m1", "exec", "log", "sh", "-c", "until [ -e /full ]; do sleep 1; done", timeout_s=900)
        since = time.time()
        site.lab.docker("m1", "exec", "-d", "log", "touch", "/go")
        site.lab.docker("m1", "wait", "log")
        site.wait_quiet()
        before = site.cpu_ms("m1")
        lines = site.lab.docker("m1", "logs", "--since", f"{since:.3f}", "log", timeout_s=600).split()
        assert lines == ["1", "2", "3"], lines[:5]
        return {"CPU seconds": (site.cpu_ms("m1") - before) / 1000}


def large_updates(engine: Engine) -> Figures:
    """A manager's peak memory while a label of a service with a spec of 100 KB changes again and again."""
    figures: Figures = {}
    with new_swarm(engine) as site:
        spec = site.spec("large", "sleep", "1d", Env=[f"V{number}={'x' * 1000}" for number in range(100)])
        site.create(spec)
        daemon = site.lab.host("m1").daemon
        assert daemon is not None
        for number in range(1, 3001):
            site.update(spec | {"Labels": {"version": str(number)}})
            if number in sizes(3000):
                status = Path(f"/proc/{daemon.pid}/status").read_text()
                figures[f"{number} updates: peak memory MB"] = int(status.split("VmHWM:")[1].split()[0]) / 1024
    return figures
