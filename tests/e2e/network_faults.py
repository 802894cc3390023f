"""Partial failures of a lab host, and clients that record which service responds."""

import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

from lab import cgroups
from lab.lab import Lab
from tests.failures import LimitExceeded
from tests.support.swarm_cli import cli
from tests.support.waiting import DEADLINE_S, until

VXLAN, CONTROL = "udp dport 4789", "tcp dport 2377"
WAYS = ("vip", "dnsrr", "mesh")
# duration: promised, but too long a test to run alone; it raises LimitExceeded
RECOVERY_S = 5.0
STREAK = 10
"""With one bad backend of two, so many successes in a row have a chance of 0.1 %."""


@contextmanager
def drop_packets(lab: Lab, host: str, *matches: str, hooks: tuple[str, ...] = ("input", "output")) -> Iterator[None]:
    """A firewall on the host drops the packets that match."""
    lines = ["add table inet fault"]
    for hook in hooks:
        lines.append(f"add chain inet fault {hook} {{ type filter hook {hook} priority -200; }}")
        lines += [f"add rule inet fault {hook} {match} drop" for match in matches]
    done = lab.run(host, "nft", "\n".join(lines))
    assert done.returncode == 0, done.stderr
    try:
        yield
    finally:
        lab.run(host, "nft", "delete", "table", "inet", "fault")


@contextmanager
def block_traffic(lab: Lab, host: str, *matches: str) -> Iterator[None]:
    """A firewall on the host drops what matches, and its responses, in both directions."""
    with drop_packets(lab, host, *(form for match in matches for form in (match, match.replace("dport", "sport")))):
        yield


@contextmanager
def frozen(lab: Lab, host: str) -> Iterator[None]:
    """All processes of the host hang, while its kernel runs."""

    def send(number: int) -> None:
        for pid in cgroups.processes(lab.name, host):
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    send(signal.SIGSTOP)
    try:
        yield
    finally:
        send(signal.SIGCONT)


@contextmanager
def without_daemon(lab: Lab, host: str) -> Iterator[None]:
    lab.kill(host)
    try:
        yield
    finally:
        lab.start(host)


def restart_daemon(lab: Lab, host: str) -> None:
    lab.kill(host)
    lab.start(host)
    until(lambda: cli(lab).run("node", "ls").code == 0, what="a leader")


def peer_state(lab: Lab, host: str, peer: str) -> str:
    """What the probes of `host` say about `peer`."""
    peers = cli(lab, host).http("GET", "/debug/node").value.get("Peers") or []
    return next((str(other_peer["State"]) for other_peer in peers if other_peer["Addr"] == lab.host(peer).address), "")


def create_named(lab: Lab, name: str, *options: str) -> None:
    """A service on the network `net` whose responses are its name."""
    script = 'mkdir /www; echo "$0" >/www/index.html; trap "exit 0" TERM; httpd -f -p 80 -h /www & wait'
    common = ("--name", name, "--network", "net", "--restart-delay", "0s", "--update-parallelism", "0")
    cli(lab).ok("service", "create", *common, *options, "busybox", "sh", "-c", script, name)


def replace_tasks(lab: Lab, service: str, order: str = "stop-first") -> None:
    """As `docker service update --force --detach`, which API 1.24 lacks."""

    def accepted() -> bool:
        found = cli(lab).http("GET", f"/v1.44/services/{service}").value
        spec = found["Spec"]
        spec["TaskTemplate"]["ForceUpdate"] = spec["TaskTemplate"].get("ForceUpdate", 0) + 1
        spec["UpdateConfig"]["Order"] = order
        response = cli(lab).http("POST", f"/v1.44/services/{service}/update?version={found['Version']['Index']}", spec)
        assert response.status == 200 or "out of sequence" in response.message, response.message
        return response.status == 200

    until(accepted, what=f"the update of {service}")


def running_tasks(lab: Lab, service: str) -> list[dict[str, Any]]:
    tasks = cli(lab).http("GET", '/v1.44/tasks?filters={"service":["' + service + '"]}').value
    return [task for task in tasks if task["Status"]["State"] == task["DesiredState"] == "running"]


CLIENT = r"""
import ctypes, json, os, random, socket, sys, threading, time
plan = json.loads(sys.argv[1])
def resolve(name):
    labels = b"".join(bytes([len(label)]) + label for label in name.encode().split(b"."))
    query = b"id\1\0\0\1" + bytes(6) + labels + b"\0\0\1\0\1"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.settimeout(2)
        server.sendto(query, ("127.0.0.11", 53))
        response = server.recv(512)
    if not response[7]:
        raise OSError("no address")
    return socket.inet_ntoa(response[len(response) - 16 * random.randrange(response[7]) - 4:][:4])
def ask(name, way):
    if way == "mesh":
        target = plan["host"], plan["ports"][name]
    else:
        target = resolve(name if way == "vip" else "tasks." + name), 80
    with socket.socket() as connection:
        connection.settimeout(2)
        connection.connect(target)
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return connection.makefile("rb").read().partition(b"\r\n\r\n")[2].decode().strip()
def keep_asking(name, way):
    if way != "mesh" and ctypes.CDLL(None).setns(namespace, 0):
        os._exit(1)
    while True:
        began = time.monotonic()
        try: body, error = ask(name, way), ""
        except OSError as failure: body, error = "", repr(failure)
        os.write(1, json.dumps([began, name, way, body, error]).encode() + b"\n")
        time.sleep(0.15 if body else 0.4)
namespace = os.open("/proc/%d/ns/net" % plan["pid"], os.O_RDONLY)
for name, port in plan["ports"].items():
    for way in plan["ways"]:
        threading.Thread(target=keep_asking, args=(name, way), daemon=True).start()
sys.stdin.read()
"""


class Response(NamedTuple):
    began_s: float
    service: str
    way: str
    body: str
    """The name of the service that has responded; empty after a failure."""
    error: str


class Client:
    """A new task on `host` that keeps asking services by VIP and by task address, and the host's published ports."""

    def __init__(self, lab: Lab, host: str, name: str, ports: Mapping[str, int]) -> None:
        self.host, self.name = host, name
        self.responses: list[Response] = []
        options = ("--network", "net", "--endpoint-mode", "dnsrr", "--constraint", f"node.hostname=={host}")
        cli(lab).ok("service", "create", "--name", name, *options, "--stop-grace-period=0s", "busybox", "sleep", "1d")
        (task,) = until(lambda: running_tasks(lab, name) or None, what=f"{name} to run")
        self.pid = int(task["Status"]["ContainerStatus"]["PID"])
        plan = {"pid": self.pid, "host": lab.host(host).address, "ports": ports, "ways": WAYS}
        argv = lab.command(host, [sys.executable, "-I", "-c", CLIENT, json.dumps(plan)])
        self._process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=lab.environment())
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            self.responses.append(Response(*json.loads(line)))

    def since(self, since_s: float, service: str, way: str) -> list[Response]:
        return [
            response for response in self.responses if response.began_s >= since_s and (service, way) == response[1:3]
        ]

    def assert_right_services(self) -> None:
        wrong = [response for response in self.responses if response.body not in ("", response.service)]
        assert not wrong, f"{len(wrong)} responses to {self.name} on {self.host} from a wrong service: {wrong[:6]}"

    def assert_recovers(self, service: str, since_s: float, within_s: float = RECOVERY_S) -> None:
        """Each way succeeds STREAK times in a row, and no request fails later than `within_s` after `since_s`."""
        for way in WAYS:

            def steady(way: str = way) -> bool:
                seen = self.since(since_s, service, way)
                late = [result for result in seen if not result.body and result.began_s > since_s + within_s]
                if late:
                    delay_s = late[0].began_s - since_s
                    raise LimitExceeded(f"{self.name} on {self.host}, {delay_s:.1f} s later: {late[0]}")
                return len(seen) >= STREAK and all(result.body for result in seen[-STREAK:])

            until(steady, what=f"responses of {service} to {self.name} by {way}")

    def wait_asked(self, service: str, times: int) -> None:
        since_s = time.monotonic()
        until(
            lambda: all(len(self.since(since_s, service, way)) >= times for way in WAYS),
            what=f"{times} requests of {self.name}",
        )

    def close(self) -> None:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.close()
        self._process.wait(DEADLINE_S)
        self._reader.join()
        self._process.stdout.close()
