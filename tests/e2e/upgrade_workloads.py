"""What runs during the upgrade test, each with a check that it still works under another daemon."""

import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from lab.lab import Lab
from tests.e2e.client import Docker
from tests.support.waiting import until

ECHO_SERVER = ("busybox", "nc", "-ll", "-p", "81", "-e", "cat")
ECHO_CLIENT = """
import socket, sys
connection = socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=10)
for line in sys.stdin.buffer:
    connection.sendall(line)
    received = b""
    while not received.endswith(line):  # a PROXY protocol header may come first
        received += connection.recv(4096) or sys.exit("closed")
    print(line.decode(), end="", flush=True)
"""
SHELL = 'echo started; echo stored >/data/file; while read l; do [ "$l" = exit ] && exit 7; echo "got $l"; done'


class EchoConnection:
    """An open TCP connection from a lab host to ECHO_SERVER."""

    def __init__(self, lab: Lab, host: str, address: str, port: int) -> None:
        command = lab.command(host, [sys.executable, "-I", "-c", ECHO_CLIENT, address, str(port)])
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        self._client = subprocess.Popen(command, **pipes, bufsize=0, env=lab.environment())

    def ping(self) -> str:
        """`ping`, or the error that has ended the connection."""
        with suppress(BrokenPipeError):
            self._client.stdin.write(b"ping\n")
        line = self._client.stdout.readline()
        return (line if line == b"ping\n" else line + self._client.stdout.read()).decode().strip()

    def __enter__(self) -> EchoConnection:
        return self

    def __exit__(self, *_: object) -> None:
        self._client.kill()
        self._client.communicate()


def echoes(lab: Lab, host: str, address: str, port: int) -> bool:
    """Whether a new connection works."""
    with EchoConnection(lab, host, address, port) as connection:
        return connection.ping() == "ping"


PROXY_PROGRAMS = ("/proxy/main.py", "/relay/program.py")
"""The end of the proxy's path: today, and in release 0.1.0."""


def relay_trees(lab: Lab, host: str) -> set[Path]:
    """The source trees from which the host's running relays were started."""
    words = lab.run(host, "sh", "-c", "cat /proc/[0-9]*/cmdline").stdout.split("\0")
    return {Path(word.rpartition("/worker/")[0]) for word in words if word.endswith(PROXY_PROGRAMS)}


def resolves(docker: Docker, container: str, name: str) -> bool:
    done = docker.run("exec", container, "nslookup", "-type=a", name)
    return "Address" in done.out.partition("Name:")[2]


class Shell:
    """A container on a user-defined network, with a volume, that responds to lines on its standard input."""

    def __init__(self, docker: Docker, name: str) -> None:
        self._docker, self._name = docker, name
        docker.ok("network", "create", name)
        docker.ok("run", "-di", "--name", name, "--network", name, "-v", f"{name}:/data", "busybox", "sh", "-c", SHELL)
        until(lambda: docker.ok("logs", name) == "started", what=f"{name} to start")
        assert resolves(docker, name, name)
        self._started = docker.state(name)

    def check_and_end(self) -> None:
        """Uses every direction of the monitor's protocol: input, output, and the exit code."""
        docker, name = self._docker, self._name
        state = docker.state(name)
        assert (state["Pid"], state["StartedAt"]) == (self._started["Pid"], self._started["StartedAt"])
        assert docker.ok("exec", name, "cat", "/data/file") == "stored"
        assert resolves(docker, name, name)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen(docker.argv("attach", name), **pipes, env=docker.environment(), bufsize=0) as attached:
            attached.stdin.write(b"hello\nexit\n")  # stays open: its end would detach the client
            assert (attached.stdout.read(), attached.wait()) == (b"got hello\n", 7)
        assert docker.ok("wait", name) == "7"
        assert docker.ok("logs", name) == "started\ngot hello"
