#!/usr/local/bin/python3 -IS
"""Stands in for the programs of well-known images (tests/e2e/stacks/tools): it uses the engine as the real ones do.

The first argument says which program. Few modules, because dozens of these start at once.
"""

import json
import os
import re
import socket
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

SOCKET = "/var/run/docker.sock"
Answer = Callable[[str, str, bytes], str]
"""From host, path and body of a request to the text of its response."""


def exchange(link: socket.socket, method: str, path: str, body: bytes = b"", host: str = "x") -> tuple[int, bytes]:
    """One request on a new connection, and the status and body of its response."""
    with link:
        head = f"{method} {path} HTTP/1.0\r\nHost: {host}\r\nContent-Type: application/json\r\n"
        link.sendall(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
        with link.makefile("rb") as answer:
            status = int(answer.readline().split()[1])
            while answer.readline().strip():
                pass
            return status, answer.read()


def engine(path: str, body: Any = None) -> Any:
    """The engine's response: GET, or POST with a body."""
    link = socket.socket(socket.AF_UNIX)
    link.connect(SOCKET)
    data = b"" if body is None else json.dumps(body).encode()
    status, answer = exchange(link, "GET" if body is None else "POST", path, data)
    if status >= 400:
        raise OSError(f"{path}: {status} {answer.decode()}")
    return json.loads(answer or b"null")


def fetch(place: str, path: str = "/", method: str = "GET", body: bytes = b"", host: str = "x") -> str:
    """From `HOST:PORT`."""
    name, _, port = place.rpartition(":")
    # duration: one attempt of the program in the container
    link = socket.create_connection((name, int(port)), timeout=5)
    return exchange(link, method, path, body, host)[1].decode()


def addresses(name: str) -> list[str]:
    return sorted({str(address_info[4][0]) for address_info in socket.getaddrinfo(name, None, socket.AF_INET)})


def serve(port: int, answer: Answer) -> None:
    """Answer requests, each on a connection of its own."""
    listener = socket.create_server(("", port))
    while True:
        link, _ = listener.accept()
        threading.Thread(target=_one, args=(link, answer), daemon=True).start()


def _one(link: socket.socket, answer: Answer) -> None:
    with link, link.makefile("rb") as request:
        path, headers = request.readline().decode().split()[1], {}
        while line := request.readline().decode().strip():
            name, _, value = line.partition(":")
            headers[name.lower()] = value.strip()
        body = request.read(int(headers.get("content-length", 0)))
        try:
            status, text = 200, answer(headers.get("host", "").partition(":")[0], path, body)
        except (OSError, ValueError, KeyError, IndexError) as error:
            status, text = 502, repr(error)
        data = text.encode()
        link.sendall(f"HTTP/1.0 {status} x\r\nContent-Length: {len(data)}\r\n\r\n".encode() + data)


def forever(step: Callable[[], None], pause_s: float) -> None:
    while True:
        try:
            step()
        except OSError as error:
            print(error, flush=True)
        time.sleep(pause_s)


def traefik(*flags: str) -> None:
    """Forwards by the rules in the labels of services."""
    options = dict(flag.lstrip("-").split("=", 1) for flag in flags)
    network = options["providers.swarm.network"]

    def forward(host: str, path: str, body: bytes) -> str:
        for service in engine("/services"):
            labels = service["Spec"].get("Labels", {})
            rule = next((value for name, value in labels.items() if name.endswith(".rule")), "")
            if labels.get("traefik.enable") == "true" and f"Host(`{host}`)" in rule:
                port = next(value for name, value in labels.items() if name.endswith(".server.port"))
                return fetch(f"{_task_address(service['ID'], network)}:{port}", path, host=host)
        raise KeyError(host)

    serve(int(options["entrypoints.web.address"].lstrip(":")), forward)


def _task_address(service: str, network: str) -> str:
    for task in engine("/tasks"):
        if task["ServiceID"] == service and task["Status"]["State"] == task["DesiredState"] == "running":
            for place in task["NetworksAttachments"]:
                if place["Network"]["Spec"]["Name"] == network:
                    return str(place["Addresses"][0]).partition("/")[0]
    raise KeyError(service)


def portainer_agent() -> None:
    def render_response(host: str, path: str, body: bytes) -> str:
        node, volumes = engine("/info")["Name"], os.listdir("/var/lib/docker/volumes")
        return json.dumps({"node": node, "volumes": volumes, "agents": len(addresses("tasks.agent"))})

    serve(9001, render_response)


def portainer(*flags: str) -> None:
    """Lists what all agents tell."""
    name, _, port = flags[flags.index("-H") + 1].removeprefix("tcp://").rpartition(":")
    serve(9000, lambda *_: json.dumps([json.loads(fetch(f"{address}:{port}")) for address in addresses(name)]))


def swarmpit() -> None:
    """Keeps in its database what agents tell, and lists it beside the swarm's nodes."""
    database = os.environ["SWARMPIT_DB"].removeprefix("http://")

    def answer(host: str, path: str, body: bytes) -> str:
        if path == "/events":
            return fetch(database, "/events", "PUT", body)
        nodes = sorted(node["Description"]["Hostname"] for node in engine("/nodes"))
        return json.dumps({"nodes": nodes, "told": json.loads(fetch(database))}) if path == "/api" else "Swarmpit"

    serve(8080, answer)


def swarmpit_agent() -> None:
    place, path = os.environ["EVENT_ENDPOINT"].removeprefix("http://").split("/")
    version = os.environ["DOCKER_API_VERSION"]
    forever(lambda: print(fetch(place, f"/{path}", "POST", engine(f"/v{version}/info")["Name"].encode())), 1)


def couchdb() -> None:
    """Each text that was put is a file."""
    data = "/opt/couchdb/data"

    def answer(host: str, path: str, body: bytes) -> str:
        if body:
            open(f"{data}/{body.decode()}", "w").close()
        return json.dumps(sorted(os.listdir(data)))

    serve(5984, answer)


def shepherd() -> None:
    """Names the present digest of their tag in services with a label."""
    label = os.environ["FILTER_SERVICES"].removeprefix("label=")

    def look() -> None:
        for service in engine("/services"):
            spec = service["Spec"]
            container = spec["TaskTemplate"]["ContainerSpec"]
            if label in spec.get("Labels", {}):
                name = container["Image"].partition("@")[0]
                image = f"{name}@{engine(f'/distribution/{name}/json')['Descriptor']['digest']}"
                if image != container["Image"]:
                    container["Image"] = image
                    engine(f"/services/{service['ID']}/update?version={service['Version']['Index']}", spec)

    forever(look, float(os.environ["SLEEP_TIME"].removesuffix("s")))


def cronjob() -> None:
    """Knows only the schedule of every second."""

    def look() -> None:
        busy = {
            task["ServiceID"] for task in engine("/tasks") if task["Status"]["State"] not in ("complete", "shutdown")
        }
        for service in engine("/services"):
            spec = service["Spec"]
            if spec["Labels"].get("swarm.cronjob.schedule") == "* * * * * *" and service["ID"] not in busy:
                spec["Mode"]["Replicated"]["Replicas"] = 1
                spec["TaskTemplate"]["ForceUpdate"] = spec["TaskTemplate"].get("ForceUpdate", 0) + 1
                engine(f"/services/{service['ID']}/update?version={service['Version']['Index']}", spec)

    forever(look, 1)


def cadvisor(*flags: str) -> None:
    """Its own container must be among those of the engine, and its files below the engine's directory."""

    def render_response(*_: Any) -> str:
        rows = engine("/containers/json")
        own = [row["Id"] for row in rows if row["Id"].startswith(socket.gethostname())]
        seen = {
            "cadvisor": len(own),
            "rootfs": os.path.exists("/rootfs/etc"),
            "volumes": "volumes" in os.listdir("/var/lib/docker"),
        }
        return json.dumps(seen)

    serve(8080, render_response)


def node_exporter(*flags: str) -> None:
    def render_response(*_: Any) -> str:
        with open("/etc/nodename") as name, open("/host/proc/loadavg") as load:
            return json.dumps(
                {"node": name.read().strip(), "id": os.environ["NODE_ID"], "load": len(load.read().split())}
            )

    serve(9100, render_response)


def prometheus(*flags: str) -> None:
    """What all exporters tell."""
    jobs = {"cadvisor": 8080, "node-exporter": 9100}

    def scrape(*_: Any) -> str:
        return json.dumps(
            {
                job: [json.loads(fetch(f"{address}:{port}")) for address in addresses(f"tasks.{job}")]
                for job, port in jobs.items()
            }
        )

    serve(9090, scrape)


def caddy() -> None:
    """Forwards each port to the place that its configuration names."""
    with open("/etc/caddy/Caddyfile") as config:
        rules = re.findall(r"^:(\d+) (\S+)$", config.read(), re.MULTILINE)
    for port, place in rules:
        forward: Answer = lambda host, path, body, place=place: fetch(place, path)  # type: ignore[misc] # noqa: E731
        threading.Thread(target=serve, args=(int(port), forward)).start()


def curl(*flags: str) -> None:
    fetch(flags[-1].removeprefix("http://"))


PROGRAMS: dict[str, Callable[..., None]] = {
    "traefik": traefik,
    "whoami": lambda: serve(80, lambda *_: f"Hostname: {socket.gethostname()}"),
    "portainer-agent": portainer_agent,
    "portainer": portainer,
    "swarmpit": swarmpit,
    "swarmpit-agent": swarmpit_agent,
    "couchdb": couchdb,
    "shepherd": shepherd,
    "cronjob": cronjob,
    "cadvisor": cadvisor,
    "node-exporter": node_exporter,
    "prometheus": prometheus,
    "grafana": lambda: serve(3000, lambda *_: "Grafana"),
    "alertmanager": lambda *_: serve(9093, lambda *_: "Alertmanager"),
    "caddy": caddy,
}

if __name__ == "__main__":
    if os.path.basename(sys.argv[0]) == "curl":
        curl(*sys.argv[1:])
    elif sys.argv[1] == "--modules":  # files of the modules that it needs, also for looking up a name
        "x".encode("idna")
        print(*(module.__file__ for module in [*sys.modules.values()] if getattr(module, "__file__", None)), sep="\n")
    else:
        PROGRAMS[sys.argv[1]](*sys.argv[2:])
