"""Shoal's HTTP proxy beside Traefik (conda-forge) and Caddy (Debian), on one lab.

The proxies run on m1, and a backend that returns a fixed response runs on w1. wrk runs on a third host and takes turns
between the proxies. Each proxy has an ECDSA P-256 certificate, writes an access log to a file, and has its default
settings otherwise. Caddy has a fixed configuration, so it takes no part in the rows about routes.
"""

import contextlib
import json
import os
import re
import socket
import ssl
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from benchmarks.peers.observer import network_of
from benchmarks.results import keep
from lab import cgroups, swarm
from lab.engines import SOCKETS
from lab.lab import Lab, running
from lab.paths import HTTP_TOOLS, LabError, run_dir
from lab.state import Distance
from lab.unixhttp import ask
from lab.wait import until
from manager.httpproxy import x509
from tests.site import packages
from worker.engine.syscalls import netns

HOST = "bench.test"
PORTS = {"shoal": 443, "traefik": 8443, "caddy": 9443}
COMMANDS = {"shoal": b"/http/haproxy.cfg", "traefik": b"/traefik\0--", "caddy": b"/caddy\0run"}
"""A part of the command line of each proxy."""
TRAEFIK_POLL_S = 15
BACKEND = """
global
  nbthread 1
  maxconn 2000
  lua-load {files}/sink.lua
frontend backend
  mode http
  timeout client 1m
  option http-buffer-request
  bind :80
  http-request use-service lua.sink if {{ path /upload }}
  http-request return status 200 content-type text/plain string hello
"""
SINK = """
core.register_service("sink", "http", function(applet)
  local size = 0
  while size < applet.length do size = size + #applet:receive(math.min(65536, applet.length - size)) end
  applet:set_status(200)
  applet:start_response()
  applet:send(tostring(size))
end)
"""
POST = 'wrk.method = "POST"; wrk.body = string.rep("x", 1000)'
UPLOAD_BYTES = 10_000_000
ROUND_TRIP_MS = 50


class Bench:
    def __init__(self, lab: Lab, files: Path) -> None:
        self.lab, self.files = lab, files
        self.ca = x509.new_ca("benchmark", time.time_ns())
        self.figures: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))

    def deploy(self) -> None:
        swarm.form(self.lab)
        self.lab.docker("m1", "network", "create", "--driver=overlay", "--subnet=10.50.0.0/20", "front")
        self.api("POST", "/swarm/http/settings", {"Constraints": ["node.role==manager"]})
        with (run_dir(self.lab.name) / "registry/etc/hosts").open("a") as hosts:
            hosts.write(f"{self.lab.host('m1').address} {HOST}\n")
        pem = self.files / "site.pem"
        pem.write_bytes(x509.issue(HOST, *self.ca, time.time_ns()).pem)
        (self.files / "backend.cfg").write_text(BACKEND.format(files=self.files))
        (self.files / "sink.lua").write_text(SINK)
        (self.files / "post.lua").write_text(POST)
        default = {"defaultCertificate": {"certFile": str(pem), "keyFile": str(pem)}}
        (self.files / "traefik.d").mkdir()
        (self.files / "traefik.d/tls.yaml").write_text(json.dumps({"tls": {"stores": {"default": default}}}))
        site = (
            f"{HOST}:9443 {{\ntls {pem} {pem}\nreverse_proxy backend:80\nlog {{\noutput file /tmp/access.log\n}}\n}}\n"
        )
        (self.files / "Caddyfile").write_text("{\nadmin off\nauto_https off\n}\n" + site)
        labels = [f"--label={name}={value}" for name, value in _labels("backend", HOST).items()]
        self.create("backend", "w1", labels, f"{HTTP_TOOLS}/haproxy", "-f", f"{self.files}/backend.cfg")
        socket_mount = f"--mount=type=bind,src={SOCKETS['shoald']},dst=/var/run/docker.sock"
        self.create(
            "traefik",
            "m1",
            [socket_mount, "--publish=mode=host,published=8443,target=8443"],
            f"{self.files}/traefik",
            "--global.checknewversion=false",
            "--global.sendanonymoususage=false",
            "--accesslog.filepath=/tmp/access.log",
            "--entrypoints.web.address=:8443",
            "--entrypoints.web.http.tls=true",
            "--providers.swarm.exposedbydefault=false",
            "--providers.swarm.network=front",
            f"--providers.file.directory={self.files}/traefik.d",
        )
        caddy = (f"{self.files}/caddy/usr/bin/caddy", "run", "--config", f"{self.files}/Caddyfile")
        self.create("caddy", "m1", ["--publish=mode=host,published=9443,target=9443", "--env=HOME=/tmp"], *caddy)
        for proxy in PORTS:
            self.wait_served(proxy, HOST)

    def create(self, name: str, node: str, options: list[str], *command: str) -> None:
        paths = (self.files, HTTP_TOOLS.parent, *(path for path in ("/lib", "/lib64") if os.path.exists(path)))
        mounts = [f"--mount=type=bind,src={path},dst={path},readonly" for path in paths]
        common = ("--detach", f"--name={name}", "--network=front", f"--constraint=node.hostname=={node}")
        self.lab.docker("m1", "service", "create", *common, *mounts, *options, "busybox", *command)

    def api(self, method: str, path: str, body: object = None) -> Any:
        data = None if body is None else json.dumps(body)
        response = ask(self.lab.socket("m1"), method, f"/v1.44{path}", data, {"Content-Type": "application/json"})
        if response.status >= 300:
            raise LabError(f"{method} {path}: {response.message}")
        return response.value if response.body else None

    def status(self, proxy: str, host: str) -> int:
        """Of one request; 0 if the connection or the handshake fails."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE

        def request() -> int:
            with (
                contextlib.suppress(OSError, IndexError),
                socket.create_connection((self.lab.host("m1").address, PORTS[proxy]), 10) as plain,
                context.wrap_socket(plain, server_hostname=host) as connection,
            ):
                connection.sendall(f"GET / HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
                return int(connection.recv(4096).split()[1])
            return 0

        return netns.call(Path(network_of(self.lab, "registry")), request)

    def wait_served(self, proxy: str, host: str) -> float:
        """Returns the time of the first response."""
        until(lambda: self.status(proxy, host) == 200, timeout_s=120, what=f"{proxy} to serve {host}", interval_s=0.02)
        return time.monotonic()

    def wait_routed(self, proxy: str, host: str) -> None:
        until(lambda: self.status(proxy, host) > 500, timeout_s=120, what=f"{proxy} to have a route for {host}")

    def processes(self, proxy: str) -> list[Path]:
        return list_processes(self.lab, proxy)

    def cpu_s(self, proxy: str) -> float:
        """Shoal's includes its daemon, which writes the access log."""
        daemon = self.lab.host("m1").daemon
        processes = self.processes(proxy) + ([Path(f"/proc/{daemon.pid}")] if daemon and proxy == "shoal" else [])
        return read_cpu_s(processes)

    def measure_requests(self, proxy: str, method: str, routes: str, seconds: int) -> None:
        before_s = self.cpu_s(proxy)
        script = ("-s", str(self.files / "post.lua")) if method == "POST" else ()
        wrk = (str(HTTP_TOOLS / "wrk"), "-t1", "-c32", f"-d{seconds}s", *script, f"https://{HOST}:{PORTS[proxy]}/")
        output = self.lab.run("registry", *wrk, timeout_s=seconds + 60).stdout
        found = re.search(r"(\d+) requests in.*Requests/sec:\s*([\d.]+)", output, re.DOTALL)
        if found is None or "Non-2xx" in output or "Socket errors" in output:
            raise LabError(f"requests to {proxy} failed:\n{output}")
        self.figures[f"{method} requests per second, {routes}"][proxy].append(float(found[2]))
        cpu_us = (self.cpu_s(proxy) - before_s) * 1e6 / int(found[1])
        self.figures[f"CPU microseconds per {method}, {routes}"][proxy].append(cpu_us)
        lines = [line for each in self.processes(proxy) for line in (each / "status").read_text().splitlines()]
        memory_kb = sum(int(line.split()[1]) for line in lines if line.startswith("VmRSS:"))
        self.figures[f"resident MB under load, {routes}"][proxy].append(memory_kb / 1024)

    def measure_uploads(self, turns: int) -> None:
        """With curl over HTTP/2. The client's host is halfway between sites."""
        upload = self.files / "upload"
        upload.write_bytes(bytes(UPLOAD_BYTES))
        self.lab.apart([["m1", "w1"]], Distance(round_trip_ms=2 * ROUND_TRIP_MS))
        for proxy in tuple(PORTS) * turns:
            url = f"https://{HOST}:{PORTS[proxy]}/upload"
            curl = ("curl", "-qsk", "--noproxy", "*", "--http2", "-w", " %{time_total}", "-T", str(upload), url)
            size, _, seconds = self.lab.run("registry", *curl, timeout_s=120).stdout.rpartition(" ")
            if size != str(UPLOAD_BYTES):
                raise LabError(f"the upload through {proxy} failed: {size}")
            self.figures[f"seconds to upload 10 MB at a round trip of {ROUND_TRIP_MS} ms"][proxy].append(float(seconds))
        self.lab.apart([])

    def measure_new_routes(self, routes: str, turns: int) -> None:
        """From the request that gives the running backend another host name to the first response for that name. The
        turns are spread over Traefik's polling interval."""
        for turn in range(turns + 1):
            host = f"new-{time.time_ns()}.test"
            service = self.api("GET", "/services/backend")
            spec = service["Spec"] | {"Labels": _labels("backend", HOST, host)}
            began = time.monotonic()
            self.api("POST", f"/services/backend/update?version={service['Version']['Index']}", spec)
            for proxy in ("shoal", "traefik"):
                seconds = self.wait_served(proxy, host) - began
                if turn:  # the first turn only finds the phase of the polling
                    self.figures[f"seconds until a new route responds, {routes}"][proxy].append(seconds)
            time.sleep(TRAEFIK_POLL_S * (turn + 0.5) / turns if turn < turns else 0)

    def add_routes(self, count: int) -> None:
        """Services without tasks, each with its own certificate. Traefik's swarm provider ignores such services, so
        Traefik gets the same routes from a file."""
        names = [f"s{number}" for number in range(count)]
        pems = [x509.issue(f"{name}.test", *self.ca, time.time_ns()).pem.decode() for name in names]
        routes = {
            "routers": {name: {"rule": f"Host(`{name}.test`)", "service": name} for name in names},
            "services": {name: {"loadBalancer": {"servers": [{"url": "http://127.0.0.1:9"}]}} for name in names},
        }
        certificates = [{"certFile": pem, "keyFile": pem} for pem in pems]
        (self.files / "routes").write_text(json.dumps({"http": routes, "tls": {"certificates": certificates}}))
        (self.files / "routes").rename(self.files / "traefik.d/routes.yaml")

        def create(name: str) -> None:
            template = {"ContainerSpec": {"Image": "busybox"}, "Networks": [{"Target": "front"}]}
            labels = _labels(name, f"{name}.test") | {"traefik.enable": "false"}
            mode = {"Replicated": {"Replicas": 0}}
            self.api(
                "POST", "/services/create", {"Name": name, "Labels": labels, "TaskTemplate": template, "Mode": mode}
            )

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(create, names))
        for proxy in ("shoal", "traefik"):
            self.wait_routed(proxy, f"{names[-1]}.test")
        until(lambda: len(self.processes("shoal")) == 1, timeout_s=300, what="replaced processes to exit", interval_s=1)


def list_processes(lab: Lab, proxy: str) -> list[Path]:
    found = []
    for pid in cgroups.processes(lab.name, "m1"):
        with contextlib.suppress(OSError):
            if COMMANDS[proxy] in Path(f"/proc/{pid}/cmdline").read_bytes():
                found.append(Path(f"/proc/{pid}"))
    if not found:
        raise LabError(f"no process of {proxy} runs")
    return found


def read_cpu_s(processes: list[Path]) -> float:
    fields = [(process / "stat").read_text().rpartition(")")[2].split() for process in processes]
    return sum(int(each[11]) + int(each[12]) for each in fields) / os.sysconf("SC_CLK_TCK")


def _labels(name: str, *hosts: str) -> dict[str, str]:
    return {
        "shoal.http.host": ",".join(hosts),
        "shoal.http.port": "80",
        "shoal.http.tls": "internal",
        "traefik.enable": "true",
        f"traefik.http.routers.{name}.rule": " || ".join(f"Host(`{host}`)" for host in hosts),
        f"traefik.http.services.{name}.loadbalancer.server.port": "80",
    }


def run(*, turns: int, seconds: int, routes: int) -> None:
    if not packages.has_micromamba():
        raise LabError("micromamba is missing: it fetches Traefik from conda-forge")
    with tempfile.TemporaryDirectory(prefix="shoal-https-") as temporary:
        files = Path(temporary)
        packages.copy_conda_program("traefik", files / "conda", files / "traefik")
        packages.Debian(files / "apt").unpack(["caddy"], files / "caddy")
        versions = {
            "shoal": packages.run(HTTP_TOOLS / "haproxy", "-v").splitlines()[0].partition(" - ")[0],
            "traefik": packages.run(files / "traefik", "version").split()[1],
            "caddy": packages.run(files / "caddy/usr/bin/caddy", "version").strip(),
        }
        with running(f"bench-https-{os.getpid()}", managers=1, workers=1) as lab:
            bench = Bench(lab, files)
            bench.deploy()
            for title, proxies in (("1 route", tuple(PORTS)), (f"{routes} routes", ("shoal", "traefik"))):
                if title != "1 route":
                    bench.add_routes(routes - 1)
                print(f"{title}: load average {os.getloadavg()[0]:.1f}", file=sys.stderr)
                for method in ("GET", "POST") if title == "1 route" else ("GET",):
                    for proxy in proxies * turns:
                        bench.measure_requests(proxy, method, title, seconds)
                if title == "1 route":
                    bench.measure_uploads(turns)
                bench.measure_new_routes(title, turns)
    for row, samples in bench.figures.items():
        print(f"{row:<52}", *(f"{proxy} {statistics.median(each):9.2f} " for proxy, each in samples.items()))
    print(keep("https", {"versions": versions, "seconds": seconds, "samples": bench.figures}))
