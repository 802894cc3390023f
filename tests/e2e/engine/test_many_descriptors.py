"""A daemon with more than 1,024 open descriptors, the limit of `select()`."""

import contextlib
import os
import re
import resource
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab import swarm
from lab.lab import Lab, running
from tests.e2e.conftest import RUN
from tests.e2e.services import Swarm, spec
from tests.support.waiting import until

FD_SETSIZE = 1024
SERVER = ("httpd", "-f", "-h", "/etc")
SELECT_USERS = {
    r"libc\.so.*|libc-.*\.so": "implements select()",
    r"python[\d.]*|libpython.*|select\.cpython.*": "select.select() checks the limit and raises ValueError",
    r"readline\.cpython.*|libreadline.*|libtinfo.*": "only standard input",
    r"libcrypto\..*|_rust\..*": "OpenSSL checks FD_SETSIZE before it waits for entropy or on a socket",
    r"cygrpc\..*": "gRPC polls with epoll; c-ares has ares_fds(), which gRPC does not call",
}
"""The libraries in the daemon that import `select()` or its macros, and why each is safe."""


@pytest.fixture
def node() -> Iterator[Lab]:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    try:
        with running(f"{RUN}-fds") as lab:
            yield lab
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def daemon_pid(lab: Lab) -> int:
    return lab.host("m1").daemon.pid


@contextlib.contextmanager
def event_clients(lab: Lab, count: int) -> Iterator[list[socket.socket]]:
    with contextlib.ExitStack() as stack:
        clients = []
        for _ in range(count):
            client = stack.enter_context(socket.socket(socket.AF_UNIX))
            client.settimeout(60)
            client.connect(str(lab.socket("m1")))
            client.sendall(b'GET /events?filters={"event":["rename"]} HTTP/1.1\r\nHost: x\r\n\r\n')
            assert client.recv(12) == b"HTTP/1.1 200"
            clients.append(client)
        yield clients


def libraries_with_select(pid: int) -> set[str]:
    """The mapped files whose symbol names include `select`, `pselect` or the check behind `FD_SET`."""
    lines = Path(f"/proc/{pid}/maps").read_text().splitlines()
    paths = {Path(line.split(maxsplit=5)[5]) for line in lines if " r-xp " in line and " /" in line}
    symbol = re.compile(rb"\0(p?select|__fdelt_chk)\0")
    return {path.name for path in paths if path.exists() and symbol.search(path.read_bytes())}


def nft_helper(lab: Lab) -> int:
    children = " ".join(path.read_text() for path in Path(f"/proc/{daemon_pid(lab)}/task").glob("*/children"))
    (pid,) = (int(pid) for pid in children.split() if b"nfthelper.py" in Path(f"/proc/{pid}/cmdline").read_bytes())
    return pid


def wait_for_port(lab: Lab, port: int) -> None:
    url = f"http://127.0.0.1:{port}/hostname"
    until(lambda: lab.run("m1", "curl", "-sf", url).returncode == 0, what=url)


def test_networks_work_with_more_descriptors_than_select_allows(node):
    manager = Swarm(node)
    docker = manager.docker
    with event_clients(node, FD_SETSIZE + 100):
        docker.ok("network", "create", "bridged")
        docker.ok("run", "-d", "--name", "one", "--network", "bridged", "-p", "8081:80", "busybox", *SERVER)
        assert docker.ok("run", "--rm", "--network", "bridged", "busybox", "wget", "-qO-", "one/hostname")

        swarm.form(node)
        docker.ok("network", "create", "-d", "overlay", "app")
        docker.ok("service", "create", "--name", "web", "--network", "app", "-p", "8080:80", "busybox", *SERVER)
        (task,) = manager.running("web")
        wait_for_port(node, 8080)
        assert manager.inside(task, "wget", "-qO-", "web/hostname")

        found = libraries_with_select(daemon_pid(node))
        assert any(name.startswith("libc") for name in found)
        unreviewed = [name for name in found if not any(re.fullmatch(user, name) for user in SELECT_USERS)]
        assert unreviewed == []

        # The host's long-lived context and new ones both move to the next helper process.
        helper = nft_helper(node)
        os.kill(helper, signal.SIGKILL)
        until(lambda: ") Z " in Path(f"/proc/{helper}/stat").read_text(), what="the helper to exit")
        docker.ok("run", "-d", "--network", "bridged", "-p", "8082:80", "busybox", *SERVER)
        wait_for_port(node, 8082)
        assert nft_helper(node) != helper


@pytest.mark.timeout(3000)
def test_a_node_runs_1000_overlay_tasks_with_5000_api_clients(node):
    manager = Swarm(node)
    docker = manager.docker
    swarm.form(node)
    names = [f"web{number}" for number in range(40)]
    tasks = {}

    def check_traffic():
        for name in names:
            assert manager.inside(tasks[name][0], "wget", "-qO-", f"{name}/hostname")

    with event_clients(node, 5000) as clients:
        for name in names:
            docker.ok("network", "create", "-d", "overlay", name)
            replicas = {"Replicated": {"Replicas": 25}}
            manager.create(spec(name, *SERVER, Mode=replicas, Networks=[{"Target": name}]))
            tasks[name] = manager.running(name, 25, timeout_s=300)
        check_traffic()
        print("open descriptors:", docker.http("GET", "/info").value["NFd"])
        docker.ok("rename", docker.ok("create", "busybox"), "renamed")
        for client in clients:
            received = b""
            while b"renamed" not in received:
                received += (chunk := client.recv(4096))
                assert chunk

    node.kill("m1")
    node.start("m1", timeout_s=300)
    swarm.wait_ready(node, 1)
    check_traffic()
    for name in names:
        assert [task["ID"] for task in manager.tasks(name, "running")] == [task["ID"] for task in tasks[name]]
