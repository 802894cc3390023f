"""The embedded DNS outlives the daemon, and hands its sockets over to the next one."""

import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from lab.lab import Lab
from tests.e2e.client import Docker
from tests.e2e.network_load import Load
from tests.support.waiting import until

SERVER = ("busybox", "sh", "-c", "echo >/index.html; exec httpd -f -p 80")


def dns_processes(lab: Lab) -> list[str]:
    listing = "grep -l 'dns[.]process' /proc/[0-9]*/cmdline | cut -d/ -f3"
    return lab.run("m1", "sh", "-c", listing).stdout.split()


@pytest.fixture
def web(single: Lab, docker: Docker) -> Iterator[int]:
    """The process id of a server that has the name `web`."""
    docker.ok("network", "create", "named")
    docker.ok("run", "-d", "--name", "web", "--network", "named", *SERVER)
    until(lambda: docker.run("exec", "web", "wget", "-O-", "web").code == 0, what="the server")
    yield docker.inspect("web")["State"]["Pid"]
    docker.ok("rm", "-f", "web")
    docker.ok("network", "rm", "named")


def test_no_dns_lookup_fails_while_the_daemon_is_stopped_killed_and_started(
    single: Lab, docker: Docker, web: int
) -> None:
    with Load(single, "m1", ("web", 80), rate=100, inside=web) as load:
        for end in (single.stop, single.kill):
            before = dns_processes(single)
            end("m1")
            assert dns_processes(single) == before
            single.start("m1")
            until(lambda old=before: len(now := dns_processes(single)) == 1 and now != old, what="handover")
        load.clean(at_least=20)
    docker.ok("run", "--rm", "--name", "later", "--network", "named", "busybox", "ping", "-c1", "later")


def test_a_process_that_hangs_is_replaced(single: Lab, docker: Docker, web: int) -> None:
    (hung,) = dns_processes(single)
    single.kill("m1")
    assert single.run("m1", "sh", "-c", f"kill -{signal.SIGSTOP:d} {hung}").returncode == 0
    single.start("m1")
    docker.ok("exec", "web", "nslookup", "-type=a", "web")
    assert hung not in dns_processes(single)


QUESTION = r'b"id\1\0\0\1" + bytes(6) + b"\3web\0\0\1\0\1"'
ASK = f"""
import socket, time
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
    client.bind(("127.0.0.1", 5300))
    client.connect(("127.0.0.11", 53))
    client.settimeout(20)
    began = time.monotonic()
    for _ in range(20):
        client.send({QUESTION})
        assert client.recv(512)[7] == 1
    print(time.monotonic() - began)
"""
BUSY = f"""
import socket, sys, threading
question = {QUESTION}
connections = [socket.create_connection(("127.0.0.11", 53)) for _ in range(40)]
for each in connections:
    threading.Thread(target=each.sendall, args=((bytes([0, len(question)]) + question) * 2000,), daemon=True).start()
connections[0].recv(1)
print("busy", flush=True)
sys.stdin.read()
"""


def inside(pid: int, script: str) -> list[str]:
    return ["nsenter", "-t", str(pid), "-n", sys.executable, "-I", "-c", script]


def test_a_client_that_keeps_its_port_reaches_a_server_with_new_sockets(single: Lab, web: int) -> None:
    """As after an upgrade from a release whose DNS ended with the daemon."""
    assert single.run("m1", *inside(web, ASK)).stderr == ""
    single.kill("m1")
    single.run("m1", "kill", "-9", *dns_processes(single))
    single.start("m1")
    assert single.run("m1", *inside(web, ASK)).stderr == ""


def test_a_container_with_many_dns_queries_does_not_delay_another(single: Lab, docker: Docker, web: int) -> None:
    docker.ok("run", "-d", "--name", "busy", "--network", "named", "busybox", "sleep", "1d")
    try:
        argv = single.command("m1", inside(docker.inspect("busy")["State"]["Pid"], BUSY))
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=single.environment()) as busy:
            assert busy.stdout is not None
            assert busy.stdout.readline() == b"busy\n"
            asked = single.run("m1", *inside(web, ASK))
            assert asked.stderr == ""
            assert float(asked.stdout) < 2, "20 look-ups take milliseconds"
    finally:
        docker.ok("rm", "-f", "busy")


def test_the_process_exits_when_another_program_removes_the_last_namespace(single: Lab, web: int) -> None:
    """As after a downgrade: that daemon does not know the process, whose sockets would keep the namespace alive."""
    single.stop("m1")
    assert dns_processes(single)
    single.run("m1", "sh", "-c", f"kill -9 {web}; cd /run/shoal/netns && umount * && rm *")
    until(lambda: not dns_processes(single), what="the DNS process to exit")
    single.start("m1")
