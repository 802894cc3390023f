"""Containers that steer their engine mount dockerd's socket, and some dockerd's volumes. They get ours where no dockerd
is."""

import sys
from collections.abc import Iterator

import pytest

from lab import swarm
from lab.lab import Lab, running
from tests.e2e.client import Docker
from tests.e2e.conftest import RUN
from tests.e2e.services import Swarm
from tests.support.waiting import until

SOCKET, DATA, VOLUMES = "/var/run/docker.sock", "/var/lib/docker/", "/var/lib/docker/volumes"
ASK = """
import socket, sys
link = socket.socket(socket.AF_UNIX)
link.connect(sys.argv[1])
link.sendall(b"GET /_ping HTTP/1.0\\r\\n\\r\\n")
print(link.recv(9999).split()[1].decode())
"""


@pytest.fixture(scope="module")
def host() -> Iterator[Lab]:
    with running(f"{RUN}-sock", registry=False) as lab:
        yield lab


def answer(lab: Lab, pid: int) -> str:
    """The status that the API answers on the socket in a container."""
    done = lab.run("m1", sys.executable, "-c", ASK, f"/proc/{pid}/root{SOCKET}")
    return done.stdout.strip() or done.stderr


def test_a_container_with_the_engines_socket(host: Lab) -> None:
    docker = Docker(host.socket("m1"))
    docker.ok("volume", "create", "mine")
    binds = ("-v", f"{SOCKET}:{SOCKET}:ro", "-v", f"{VOLUMES}:/v", "-v", f"{DATA}:/d:ro")
    docker.ok("run", "-d", "--name", "tool", *binds, "busybox", "sleep", "9999")
    assert docker.ok("exec", "tool", "ls", "/v") == docker.ok("exec", "tool", "ls", "/d/volumes") == "mine"
    assert "Read-only" in docker.bad("exec", "tool", "chmod", "777", SOCKET).err
    assert host.run("m1", "ls", SOCKET, DATA).returncode != 0, "nothing is made on the host"
    pid = docker.state("tool")["Pid"]
    assert answer(host, pid) == "200"
    for end in (host.stop, host.kill):
        end("m1")
        host.start("m1")
        docker.ok("exec", "tool", "true")
        assert docker.state("tool")["Pid"] == pid
        # The daemon mounts its new socket in the background, once its API responds.
        until(lambda: answer(host, pid) == "200", what="the next daemon's socket")
        assert "Read-only" in docker.bad("exec", "tool", "chmod", "777", SOCKET).err
    docker.ok("rm", "-f", "tool")


def test_a_service_with_the_engines_socket(host: Lab) -> None:
    swarm.form(host)
    docker = Docker(host.socket("m1"))
    mount = f"type=bind,source={SOCKET},target={SOCKET}"
    docker.ok("service", "create", "--name", "agent", "--mode", "global", "--mount", mount, "busybox", "sleep", "9999")
    (task,) = Swarm(host).running("agent")
    assert answer(host, task["Status"]["ContainerStatus"]["PID"]) == "200"


def test_containers_with_the_daemons_own_sockets_do_not_keep_it_from_starting(host: Lab) -> None:
    docker = Docker(host.socket("m1"))
    paths = ["/run/shoal/shoal.sock", "/var/run/shoal/swarm.sock", "/run/shoal/reader/shoal.sock"]
    for number, path in enumerate(paths):
        docker.ok(
            "run", "-d", "--restart=always", f"--name=own{number}", "-v", f"{path}:{SOCKET}", "busybox", "sleep", "1d"
        )
    host.power_off("m1")
    host.start("m1")
    for number in range(len(paths)):
        pid = until(lambda name=f"own{number}": docker.state(name)["Pid"] or None, what="the restart")
        assert answer(host, pid) == "200"
