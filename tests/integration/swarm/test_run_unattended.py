"""`shoal run` with `--detach`, and when its connection or its terminal goes."""

import contextlib
import re
import signal
import socket
import subprocess
import threading

import pytest

from tests.integration.shoald import running
from tests.support.deploy import SHOAL, Project
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.root
APP = "services: {app: {image: busybox, init: true, restart: always, command: [sleep, 1d]}}"
MIGRATION = ["sh", "-c", "echo begun; until [ -e /go ]; do sleep 0.1; done; echo ended; exit 3"]


class Relay:
    """A socket that leads to the daemon's. After `cut` it accepts new connections, as when a laptop has woken."""

    def __init__(self, path, daemon):
        self.host, self._daemon, self._open = f"unix://{path}", str(daemon), []
        self._cutting = threading.Lock()
        self._listener = socket.create_server(str(path), family=socket.AF_UNIX)
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                near, far = self._listener.accept()[0], socket.socket(socket.AF_UNIX)
                far.connect(self._daemon)
                with self._cutting:
                    self._open += [near, far]
                for ends in ((near, far), (far, near)):
                    threading.Thread(target=self._copy, args=ends, daemon=True).start()

    def _copy(self, source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                with self._cutting:  # so that all connections are cut at once
                    sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

    def cut(self):
        with self._cutting:
            for end in self._open:
                with contextlib.suppress(OSError):
                    end.shutdown(socket.SHUT_RDWR)

    def close(self):
        self._open.append(self._listener)
        self.cut()
        for end in self._open:
            end.close()


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with running() as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        project = Project(found.at("1.44"), tmp_path_factory.mktemp("run"))
        project.write({"compose.yaml": APP})
        project.deploy("one")
        yield project


@pytest.fixture
def relay(project, tmp_path_factory):
    path = tmp_path_factory.mktemp("relay") / "socket"
    with contextlib.closing(Relay(path, project.environment["DOCKER_HOST"].removeprefix("unix://"))) as relay:
        yield relay


def start(project, *words, stdin=subprocess.DEVNULL):
    pipes = {"stdin": stdin, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    return subprocess.Popen([SHOAL, "run", *words], env=project.environment, text=True, **pipes)


def services(project):
    return project.docker("service", "ls", "--format", "{{.Name}}").split()


def follow_to_the_end(project, advice):
    """With the commands that the client has printed."""
    name = re.search(r" logs -f (\S+)", advice)[1]
    assert f" ps {name} " in advice
    until(lambda: " running " in project.command("ps", name), what="the task's state")
    project.shoald("exec", name, "--", "touch", "/go")  # the task's end may kill it
    until(lambda: "non-zero exit (3)" in project.command("ps", name), what="the exit status")
    assert "| ended" in project.command("logs", name)
    project.docker("service", "rm", re.search(r"service rm (\S+)", advice)[1])
    assert services(project) == ["one_app"]


def test_a_detached_command_can_be_followed_and_keeps_its_exit_status(project):
    done = project.shoald("run", "--detach", "one_app", "--", *MIGRATION)
    assert done.returncode == 0, done
    assert re.fullmatch(rb"one_app-run-\w{6}\n", done.stdout)
    until(lambda: "| begun" in project.command("logs", done.stdout.decode().strip()), what="the first line")
    follow_to_the_end(project, done.stderr.decode())

    assert "cannot start the task" in project.command("run", "-d", "-u", "nobody-here", "one_app", status=125)
    assert services(project) == ["one_app"]

    name = project.shoald("run", "-d", "one_app", "--", "cat").stdout.decode().strip()
    until(lambda: "complete" in project.command("ps", name), what="the end of a command that has no input")
    assert "1/1" in project.command("ls"), "an ended command is no missing task"
    project.command("status", "one")
    project.deploy("one")
    project.docker("service", "rm", name)


@pytest.mark.parametrize("loss", ["connection", "terminal"])
def test_a_command_without_a_terminal_survives(project, relay, loss):
    with start(project, "-H", relay.host, "one_app", "--", *MIGRATION) as client:
        assert client.stdout.readline() == "begun\n"
        if loss == "connection":
            relay.cut()
        else:
            client.send_signal(signal.SIGHUP)
        advice = client.communicate(timeout=DEADLINE_S)[1]
    assert client.returncode == (125 if loss == "connection" else 128 + signal.SIGHUP)
    assert "The command was not stopped" in advice
    assert f"-H {relay.host} logs" in advice
    follow_to_the_end(project, advice)


def test_a_command_whose_input_was_cut_off_is_stopped_and_reports_no_success(project, relay):
    """`cat` takes the cut for the end of its input, and exits with 0."""
    with start(project, "-H", relay.host, "one_app", "--", "cat", stdin=subprocess.PIPE) as client:
        client.stdin.write("the first half\n")
        client.stdin.flush()
        assert client.stdout.readline() == "the first half\n"
        relay.cut()
        assert client.wait(DEADLINE_S) == 125
        assert "Its input was cut off" in client.stderr.read()
    assert services(project) == ["one_app"]


def test_ctrl_c_stops_the_command(project):
    with start(project, "one_app", "--", *MIGRATION) as client:
        assert client.stdout.readline() == "begun\n"
        client.send_signal(signal.SIGINT)
        assert client.wait(DEADLINE_S) == 128 + signal.SIGINT
    assert services(project) == ["one_app"]
