"""What dead hosts, daemon outages and planned changes cost a service's clients, on shoald and on dockerd 28.

A client in a container on m1 looks up the service's name and makes a request on a new connection, 20 times per second.
Without IPVS in the kernel, dockerd has no virtual IPs and no routing mesh. So both engines run the service in dnsrr
mode, and the rows for the virtual IP and the mesh have shoald alone. Each turn runs on a new swarm.
"""

import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from benchmarks.results import keep
from lab import swarm
from lab.engines import SOCKETS
from lab.lab import Lab, running
from lab.paths import LabError
from lab.state import Engine
from lab.unixhttp import ask
from lab.wait import until
from tests.site.packages import copy_conda_program

CLIENT = Path(__file__).with_name("outage_client.py")
DAEMON_DOWN_S = 60
WATCH_S = 25
"""After a power loss: longer than either engine needs."""
SERVER = "trap 'kill $!; sleep 0.5; exit 0' TERM; echo >/index.html; httpd -f -p 80 & wait"
Figures = dict[str, float]


class Site:
    """A swarm with an overlay, and a container for clients on m1."""

    def __init__(self, lab: Lab, engine: Engine) -> None:
        self.lab, self.engine = lab, engine
        swarm.form(lab)
        self.docker("network", "create", "-d", "overlay", "net")
        self.pids = {"m1": self.client_task("m1")}

    def docker(self, *arguments: str) -> str:
        return self.lab.docker("m1", *arguments, timeout_s=180).strip()

    def client_task(self, host: str) -> int:
        self.create(f"client-{host}", 1, f"--constraint=node.hostname=={host}")
        container = self.lab.docker(host, "ps", "-q", "-f", f"name=client-{host}").strip()
        return int(self.lab.docker(host, "inspect", "-f", "{{.State.Pid}}", container))

    def create(self, name: str, replicas: int, *options: str, mode: str = "dnsrr") -> None:
        common = ("--detach", "--network=net", f"--endpoint-mode={mode}", f"--replicas={replicas}", f"--name={name}")
        self.docker("service", "create", *common, *options, "busybox", "sh", "-c", SERVER)
        self.wait(lambda: len(self.tasks(name)) == replicas, f"{name} to run")

    def tasks(self, name: str) -> list[dict[str, Any]]:
        """Those that run, whatever their desired state."""
        found = ask(self.lab.socket("m1"), "GET", '/v1.44/tasks?filters={"service":["' + name + '"]}').value
        return [task for task in found if task["Status"]["State"] == "running"]

    def host_of(self, task: dict[str, Any]) -> str:
        return next(row["Hostname"] for row in swarm.nodes(self.lab, "m1") if row["ID"] == task["NodeID"])

    def wait(self, condition: Callable[[], bool], what: str) -> None:
        until(condition, timeout_s=180, what=what, interval_s=0.3)

    def wait_replaced(self, name: str, old: Sequence[dict[str, Any]]) -> None:
        def replaced() -> bool:
            now = {task["ID"] for task in self.tasks(name)}
            return len(now) == len(old) and now.isdisjoint(task["ID"] for task in old)

        self.wait(replaced, f"new tasks of {name}")

    @contextmanager
    def load(self, target: str, port: int = 80, host: str = "m1", timeout_s: float = 3) -> Iterator[list[float]]:
        """Requests during the block. Afterwards the list has the start times of those that failed."""
        enter = ("nsenter", "-t", str(self.pids[host]), "-n")
        argv = self.lab.command(host, [*enter, sys.executable, "-I", str(CLIENT), target, str(port), str(timeout_s)])
        failed: list[float] = []
        with subprocess.Popen(
            argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=self.lab.environment()
        ) as client:
            assert client.stdout is not None
            if not client.stdout.readline():
                raise LabError(f"{target} does not respond")
            yield failed
            time.sleep(2)
            failed += json.loads(client.communicate(timeout=30)[0])


def power_loss(site: Site, victim: str) -> Figures:
    """Seconds until the last request that went to the dead host. The timeout is too short for a second SYN."""
    placed = ("--constraint=node.hostname!=m1", "--replicas-max-per-node=1")
    site.create("web", 3, *placed)
    targets = {"DNS": ("web", 80)}
    if site.engine == "shoald":
        site.create("vip", 3, *placed, "--publish=8080:80", mode="vip")
        targets |= {"virtual IP": ("vip", 80), "mesh": (site.lab.host("m1").address, 8080)}
    with ExitStack() as stack:
        failed = {way: stack.enter_context(site.load(*target, timeout_s=0.8)) for way, target in targets.items()}
        time.sleep(3)
        began = time.monotonic()
        site.lab.power_off(victim)
        time.sleep(WATCH_S)
    return {f"{way}, s": max(times, default=began) - began for way, times in failed.items()}


def worker_power_loss(site: Site) -> Figures:
    return power_loss(site, "w1")


def leader_power_loss(site: Site) -> Figures:
    def leader() -> str:
        return next((row["Hostname"] for row in swarm.nodes(site.lab, "m2") if row["ManagerStatus"] == "Leader"), "")

    site.lab.docker("m2", "node", "demote", "m1")  # m1 has the clients, and must not lead
    site.wait(
        lambda: not ask(site.lab.socket("m1"), "GET", "/info").value["Swarm"]["ControlAvailable"], "m1 to be a worker"
    )
    site.wait(lambda: _works(lambda: site.lab.docker("m2", "node", "promote", "m1")), "the promotion")
    site.wait(lambda: _works(lambda: swarm.wait_ready(site.lab, 4, timeout_s=5)), "m1 to be a manager")
    site.wait(lambda: len(site.tasks("client-m1")) == 1, "the client")
    container = site.docker("ps", "-q", "-f", "name=client-m1")
    site.pids["m1"] = int(site.docker("inspect", "-f", "{{.State.Pid}}", container))
    return power_loss(site, leader())


def _works(command: Callable[[], object]) -> bool:
    try:
        command()
    except LabError:
        return False
    return True


def daemon_down(site: Site) -> Figures:
    site.create("db", 1, "--constraint=node.hostname==w1")
    site.pids["w1"] = site.client_task("w1")
    (before,) = site.tasks("db")
    with site.load("db") as remote, site.load("db", host="w1") as local:
        site.lab.kill("w1")
        time.sleep(DAEMON_DOWN_S)
        site.lab.start("w1")
        swarm.wait_ready(site.lab, 4)
        time.sleep(10)
    restarted = [task["ID"] for task in site.tasks("db")] != [before["ID"]]
    return {"failed from another node": len(remote), "failed on the node": len(local), "restarted": restarted}


def drain(site: Site) -> Figures:
    health = ("--health-cmd=wget -q -O /dev/null 127.0.0.1", "--health-interval=2s")
    site.create("web", 1, "--constraint=node.hostname!=m1", "--update-order=start-first", *health)
    old = site.tasks("web")
    with site.load("web") as failed:
        site.docker("node", "update", "--availability=drain", site.host_of(old[0]))
        site.wait_replaced("web", old)
    return {"failed": len(failed)}


def shutdown(site: Site) -> Figures:
    site.create("web", 2, "--constraint=node.hostname!=m1", "--replicas-max-per-node=1")
    hosts = sorted(map(site.host_of, site.tasks("web")))
    with site.load("web") as failed:
        time.sleep(3)
        site.lab.shut_down(hosts[-1])
        time.sleep(WATCH_S)
    return {"failed": len(failed)}


def behind_traefik(site: Site, traefik: Path) -> Figures:
    labels = (
        "shoal.stop-delay=20s",
        "traefik.enable=true",
        "traefik.http.routers.web.rule=PathPrefix(`/`)",
        "traefik.http.services.web.loadbalancer.server.port=80",
    )
    site.create("web", 3, "--update-order=start-first", *(f"--label={label}" for label in labels))
    options = (
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        "--entrypoints.web.address=:8000",
        f"--providers.swarm.endpoint=unix://{SOCKETS[site.engine]}",
        "--providers.swarm.exposedbydefault=false",
    )
    script = 'nsenter -t "$0" -n "$@" >/dev/null 2>&1 &'  # it ends with the lab
    site.lab.run("m1", "sh", "-c", script, str(site.pids["m1"]), str(traefik), *options)
    old = site.tasks("web")
    with site.load("127.0.0.1", 8000) as failed:
        site.docker("service", "update", "--detach", "--env-add=VERSION=2", "web")
        site.wait_replaced("web", old)
        time.sleep(16)  # until Traefik has polled again
    return {"failed": len(failed)}


def run(*, turns: int, engines: Sequence[Engine], only: str) -> None:
    """Measure, print the medians, and keep all figures."""
    events: dict[str, Callable[[Site], Figures]] = {
        "a worker loses power": worker_power_loss,
        "the leader loses power": leader_power_loss,
        f"the daemon is down for {DAEMON_DOWN_S} s": daemon_down,
        "drain of a single replica": drain,
        "orderly shutdown": shutdown,
    }
    samples: dict[str, dict[Engine, list[float]]] = defaultdict(lambda: defaultdict(list))
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        traefik = Path(directory) / "bin" / "traefik"
        if shutil.which("micromamba") is None:
            print("skipped: the update behind Traefik needs micromamba")
        elif only in (event := "update behind Traefik"):
            copy_conda_program("traefik", Path(directory), traefik)
            events[event] = lambda site: behind_traefik(site, traefik)
        for event, measure in events.items():
            for engine in [*engines] * turns if only in event else ():
                with running(f"outage{os.getpid()}", managers=3, workers=1, engine=engine) as lab:
                    for name, value in measure(Site(lab, engine)).items():
                        samples[f"{event}: {name}"][engine].append(round(value, 2))
                        print(f"{engine}: {event}: {name}: {value:.3g}", file=sys.stderr)
    print(f"{'':<62}" + "".join(f"{engine:>12}" for engine in engines))
    for name, row in samples.items():
        medians = (f"{statistics.median(row[engine]):g}" if engine in row else "-" for engine in engines)
        print(f"{name:<62}" + "".join(f"{text:>12}" for text in medians))
    print(f"kept in {keep('outage', {name: dict(row) for name, row in samples.items()})}")
