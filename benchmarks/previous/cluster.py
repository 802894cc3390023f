"""Traffic between hosts, and the start of a cluster. Each measurement returns seconds by row."""

import json
import os
import re
import sys
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from benchmarks.growth import Swarm
from benchmarks.https import BACKEND, HOST, SINK, list_processes, read_cpu_s
from benchmarks.network_paths import BYTES, CLIENT, MESH, SERVER
from benchmarks.peers import nodes
from benchmarks.peers.isolation import isolated
from benchmarks.peers.observer import Observer, get, network_of
from benchmarks.peers.shoal import Shoal
from benchmarks.peers.system import MANAGER, NODES, App
from lab import swarm
from lab.paths import HTTP_TOOLS, LabError, run_dir
from lab.wait import until

REQUESTS = 10_000
HTTPS_ROW = f"{REQUESTS} HTTPS requests"
FORWARD_AUTH_ROW = f"{REQUESTS} with forward-auth"
PROTECTED = "/protected"
FIRST_PORT = 9_000


def prepare(site: Swarm, files: Path) -> None:
    """A route and a published port, whose tasks run on w1."""
    lab = site.lab
    with (run_dir(lab.name) / "registry/etc/hosts").open("a") as hosts:
        hosts.write(f"{lab.host('m1').address} {HOST}\n")
    (files / "backend.cfg").write_text(BACKEND.format(files=files))
    (files / "sink.lua").write_text(SINK)
    paths = [path for path in (files, HTTP_TOOLS.parent, Path("/usr"), Path("/lib"), Path("/lib64")) if path.exists()]
    mounts = [f"--mount=type=bind,src={path},dst={path},readonly" for path in paths]
    create = ("service", "create", "--constraint=node.hostname==w1", *mounts)
    route = (f"--label=shoal.http.host={HOST}", "--label=shoal.http.port=80", "--label=shoal.http.tls=internal")
    backend = (f"{HTTP_TOOLS}/haproxy", "-f", f"{files}/backend.cfg")
    lab.docker("m1", "network", "create", "--driver=overlay", "front")
    lab.docker("m1", *create, "--name=backend", "--network=front", *route, "busybox", *backend)
    lab.docker("m1", *create, "--name=sink", f"-p{MESH}:7000", "busybox", "/usr/bin/python3", "-I", "-c", SERVER)
    curl = ("curl", "-qsk", "--noproxy", "*", f"https://{HOST}/")
    until(lambda: lab.run("registry", *curl).stdout == "hello", timeout_s=60, what="the route")


def add_forward_auth(site: Swarm) -> None:
    """A second route of the backend, which is also its authentication service."""
    labels = {"path": PROTECTED, "port": "80", "forward-auth": "service:backend/"}
    options = [f"--label-add=shoal.http.route.protected.{name}={value}" for name, value in labels.items()]
    site.lab.docker("m1", "service", "update", *options, "backend")
    curl = ("curl", "-qsk", "--noproxy", "*", f"https://{HOST}{PROTECTED}")
    until(lambda: site.lab.run("registry", *curl).stdout == "hello", timeout_s=60, what="the protected route")
    until(lambda: len(list_processes(site.lab, "shoal")) == 1, timeout_s=300, what="replaced processes to exit")


def https(site: Swarm, _: int) -> dict[str, float]:
    return _measure_requests(site, HTTPS_ROW, "/")


def forward_auth(site: Swarm, _: int) -> dict[str, float]:
    return _measure_requests(site, FORWARD_AUTH_ROW, PROTECTED)


def _measure_requests(site: Swarm, row: str, path: str) -> dict[str, float]:
    """32 TLS connections to the proxy of m1, for 3 s. Other load on the machine changes the CPU time less."""
    proxy, wrk = list_processes(site.lab, "shoal"), (str(HTTP_TOOLS / "wrk"), "-t1", "-c32")
    for duration in ("-d3s", "-d10s"):  # on a busy machine, the handshakes can take seconds
        before_s = read_cpu_s(proxy)
        output = site.lab.run("registry", *wrk, duration, f"https://{HOST}{path}").stdout
        found = re.search(r"(\d+) requests in.*Requests/sec:\s*([\d.]+)", output, re.DOTALL)
        if found is None or "Non-2xx" in output or "Socket errors" in output:
            break
        if rate := float(found[2]):
            cpu_s = (read_cpu_s(proxy) - before_s) / int(found[1])
            site.wait_quiet()
            return {row: REQUESTS / rate, f"{row}, HAProxy's CPU": REQUESTS * cpu_s}
    raise LabError(f"requests failed:\n{output}")


def published_port(site: Swarm, _: int) -> dict[str, float]:
    """Through the routing mesh of m1 and the overlay network."""
    target = (site.lab.host("m1").address, str(MESH))
    done = site.lab.run("registry", sys.executable, "-I", "-c", CLIENT, *target, str(BYTES), "0")
    done.check_returncode()
    megabytes_per_s = json.loads(done.stdout)[0]
    return {f"{BYTES >> 20} MB to a published port on another node": BYTES / 1e6 / megabytes_per_s}


def new_port(site: Swarm, turn: int) -> dict[str, float]:
    """From the request for a service until m1 serves the port of its task on w1."""
    name, port = f"port{turn}", FIRST_PORT + turn
    spec = site.spec(name, "sh", "-c", "echo ok >/tmp/index.html; exec httpd -f -p 80 -h /tmp", host="w1")
    spec["EndpointSpec"] = {"Ports": [{"PublishedPort": port, "TargetPort": 80}]}
    request = partial(get, network_of(site.lab, "switch"), site.lab.host("m1").address, port, timeout_s=0.02)
    began = time.perf_counter()
    site.create(spec)
    until(request, timeout_s=60, what=f"the port of {name}", interval_s=0.005)
    seconds = time.perf_counter() - began
    site.api("DELETE", f"/services/{name}")
    site.wait_quiet()
    return {"a new service, until another node serves its port": seconds}


def first_app(program: Sequence[str], _: int) -> dict[str, float]:
    """As in `benchmarks/run.py peers`."""
    with isolated(f"previous{os.getpid()}", "shoald") as lab:
        observer = Observer(lab)
        os.sync()
        began = time.monotonic()
        nodes.on_each(NODES, partial(lab.start, program=program))
        swarm.form(lab)
        lab.docker(MANAGER, "network", "create", "--driver=overlay", "apps")
        Shoal().create(lab, App("first", 1, published=True))
        served = observer.wait_published()[1]
    return {"from nothing to a serving app": served - began}
