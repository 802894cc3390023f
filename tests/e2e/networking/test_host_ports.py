"""Ports of mode host: each task's own, on its node alone."""

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from lab.lab import Lab
from tests.e2e.client import ModernDocker, fetch
from tests.support.swarm_cli import wait_running
from tests.support.waiting import until

ANSWER = """
import socket
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asked:
    asked.settimeout(20)
    asked.bind(("0.0.0.0", 53))
    print("ready", flush=True)
    data, who = asked.recvfrom(99)
    asked.sendto(data.upper(), who)
"""
ASK = """
import socket
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asked:
    asked.settimeout(5)
    asked.sendto(b"are you there", ("127.0.0.1", 8095))
    print(asked.recv(99).decode())
"""
HOLD = """
import socket, sys
with socket.create_server(("0.0.0.0", 8096)):
    print("ready", flush=True)
    sys.stdin.read()
"""


@contextmanager
def program(lab: Lab, *argv: str) -> Iterator[None]:
    """One that runs on w1 and has said that it is ready. It ends with its input, if not before."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(lab.command("w1", argv), **pipes, env=lab.environment()) as running:
        assert running.stdin is not None
        assert running.stdout is not None
        try:
            assert running.stdout.readline() == b"ready\n"
            yield
        finally:
            running.stdin.close()


@pytest.mark.promise(
    "1.25/services.create.body.EndpointSpec.Ports.PublishMode", "1.25/tasks.inspect.response.Status.PortStatus"
)
def test_a_task_publishes_ports_on_its_own_node(swarm_lab: Lab) -> None:
    modern_docker = ModernDocker(swarm_lab.socket("m1"))
    ports = ["published=8095,target=80", "target=80", "published=8095,target=53,protocol=udp"]
    publish = [part for port in ports for part in ("--publish", f"mode=host,{port}")]
    quick = ("--stop-grace-period", "100ms", "--restart-delay", "100ms", "--update-monitor", "10ms")
    there = ("--constraint", "node.hostname==w1", "--replicas", "2", *quick, *publish)
    modern_docker.ok(
        "service", "create", "-d", "--name", "edge", *there, "busybox", "httpd", "-f", "-p", "80", "-h", "/etc"
    )

    def shown(state: str) -> list[dict[str, str]]:
        rows = modern_docker.rows("service", "ps", "--no-trunc", "edge")
        return [row for row in rows if row["CurrentState"].startswith(state)]

    until(lambda: len(shown("Running")) == len(shown("Pending")) == 1, what="one task to run")
    until(lambda: "host-mode port already in use on 1 node" in shown("Pending")[0]["Error"], what="why")
    found = set(re.findall(r"\*:(\d+)->([^,]+)", shown("Running")[0]["Ports"]))
    assert {("8095", "80/tcp"), ("8095", "53/udp")} < found
    ((free, _),) = found - {("8095", "80/tcp"), ("8095", "53/udp")}
    assert fetch(swarm_lab, "w1", "http://127.0.0.1:8095/hostname") != ""
    assert fetch(swarm_lab, "m1", f"http://{swarm_lab.host('w1').address}:{free}/hostname") != ""
    assert fetch(swarm_lab, "m1", "http://127.0.0.1:8095/hostname") == "", "the mesh has nothing to do with it"
    own = "label=com.docker.swarm.service.name=edge"  # tasks of earlier tests may still be ending
    (container,) = ModernDocker(swarm_lab.socket("w1")).ok("ps", "-q", "--filter", own).split()
    inside = ModernDocker(swarm_lab.socket("w1")).inspect(container)["NetworkSettings"]["SandboxKey"]
    with program(swarm_lab, "nsenter", f"--net={inside}", sys.executable, "-c", ANSWER):  # busybox has no UDP server
        assert swarm_lab.run("w1", sys.executable, "-c", ASK).stdout == "ARE YOU THERE\n"

    modern_docker.ok("service", "update", "--replicas", "1", "--env-add", "A=1", "edge")
    wait_running(swarm_lab, "edge", 1)
    assert fetch(swarm_lab, "w1", "http://127.0.0.1:8095/hostname") != "", "the port was free in time"

    with program(swarm_lab, sys.executable, "-c", HOLD):
        modern_docker.ok("service", "update", "-d", "--publish-add", "mode=host,published=8096,target=80", "edge")
        until(lambda: bool(shown("Failed")), what="a task to fail for want of its port")
        assert "failed to bind host port for 0.0.0.0:8096:80/tcp: address already in use" in shown("Failed")[0]["Error"]
