"""Deploys and updates one row, under a visitor that repeats no request."""

import base64
import http.client
import json
import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from tests.integration.shoald import Api
from tests.site.usual.services import FILES, merge
from tests.support.deploy import Project
from tests.support.https import OUTSIDE
from tests.support.users import SHA512
from tests.support.waiting import DEADLINE_S, until
from worker.engine.syscalls import netns

PAUSE_S = 0.15
LOGIN = f"Basic {base64.b64encode(b'bob:hunter2').decode()}"


class Outcome(NamedTuple):
    status: int
    output: str
    visits: list[str]
    """Each is `version N`, or what has failed. The first is from before the update, and the last from after it."""
    errors_s: float
    """From the first 500 to the last failed visit."""
    versions: dict[str, str]
    """Of the services in `Row.versions`."""


class Stack:
    def __init__(self, lab, number, row, directory):
        self.lab, self.row, self.name = lab, row, f"s{number}"
        self.host, self.port = f"{self.name}.test", 8100 + number
        self.api = Api(lab.socket("m1")).at("1.44")
        self.project = Project(self.api, directory)
        self.project.environment |= {"HOST": self.host, "PORT": str(self.port)}
        self.first_500_at = self.last_failure_at = 0.0

    def play(self):
        try:
            first = self.deploy(1, self.row.services)
            assert first.returncode == 0, (first.stdout + first.stderr).decode()
            until(self.is_settled, what="the first version to listen")
            visits, ended = [self.visit()], threading.Event()
            with ThreadPoolExecutor(1) as pool:
                visitor = pool.submit(self.visit_until, ended)
                try:
                    changed = merge(self.row.services, self.row.change)
                    services = {name: service for name, service in changed.items() if name not in self.row.removes}
                    done = self.deploy(2, services, *self.row.flags)
                    until(self.is_settled, what="the old tasks to end")
                finally:
                    ended.set()
            visits += [*visitor.result(), self.visit()]
            errors_s = self.last_failure_at - self.first_500_at if self.first_500_at else 0.0
            versions = {name: self.read_version(name) for name in self.row.versions}
            return Outcome(done.returncode, (done.stdout + done.stderr).decode(), visits, errors_s, versions)
        finally:
            self.project.shoald("rm", self.name, "--yes")

    def deploy(self, version, services, *flags):
        document = {
            "services": services,
            "configs": {name: {"file": name} for name in FILES},
            "secrets": {"users": {"file": "users"}},
            "volumes": {"www": {}, "data": {}},
        }
        self.project.write(FILES | {"users": SHA512, "compose.yaml": json.dumps(document)})
        self.project.environment["VERSION"] = str(version)
        return self.project.shoald("deploy", self.name, *flags)

    def read_version(self, name):
        container = self.api.ok("GET", f"/services/{self.name}_{name}")["Spec"]["TaskTemplate"]["ContainerSpec"]
        return dict(variable.split("=", 1) for variable in container["Env"])["VERSION"]

    def is_settled(self):
        """Apart from a worker, which opens no port, and may be between two runs."""
        for report in self.api.ok("GET", "/swarm/status"):
            stack, _, name = report["Name"].partition("_")
            if stack != self.name or name == "worker":
                continue
            tasks = self.api.ok("GET", "/tasks", filters=json.dumps({"service": [report["ID"]]}))
            running = [task for task in tasks if task["Status"]["State"] == "running"]
            if (running and not report["Listens"]) or len(running) != report["DesiredTasks"]:
                return False
        return True

    def visit_until(self, ended):
        visits = []
        while not ended.wait(PAUSE_S):
            visits.append(self.visit("POST" if self.row.posts and len(visits) % 2 else "GET"))
            if not visits[-1].startswith("version"):
                self.last_failure_at = time.monotonic()
            if visits[-1] == "status 500" and not self.first_500_at:
                self.first_500_at = time.monotonic()
        return visits

    def visit(self, method="GET"):
        try:
            status, _, text = self.request(method, self.row.path)
            if status != 200:
                return f"status {status}"
            version = text.split()[1]
            if self.row.has_scripts:
                status, kind, _ = self.request("GET", f"/assets/{version}.js")
                if status != 200 or "javascript" not in kind:
                    return f"a script as {status} {kind}"
        except (OSError, http.client.HTTPException) as error:
            return repr(error)
        return f"version {version}"

    def request(self, method, path):
        tls = next(iter(self.row.services.values())).get("labels", {}).get("shoal.http.tls")
        port = {None: self.port, "off": 80, "internal": 443}[tls]
        connection = http.client.HTTPConnection(self.host)
        connection.sock = netns.call(Path(f"/proc/{self.lab.host(OUTSIDE).init.pid}/ns/net"), socket.socket)
        try:
            connection.sock.settimeout(DEADLINE_S)
            connection.sock.connect((self.lab.host("w1").address, port))
            if port == 443:
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
                connection.sock = context.wrap_socket(connection.sock, server_hostname=self.host)
            connection.request(method, path, b"a=1" if method == "POST" else None, {"Authorization": LOGIN})
            with connection.getresponse() as response:
                return response.status, response.getheader("Content-Type", ""), response.read().decode()
        finally:
            connection.close()
