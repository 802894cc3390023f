"""The daily commands of `shoal`, by a user who is not root and reaches the daemon only over SSH."""

import base64
import contextlib
import json
import os
import pty
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from api.client.client import Client
from api.client.target import Target
from api.errors import ShoalError
from tests.integration.shoald import running
from tests.integration.sshhost import PORT, SshHost
from tests.support.deploy import Project
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.root

SHOAL = str(Path(sys.executable).with_name("shoal"))
HOST = f"ssh://root@localhost:{PORT}"
FILES = {
    "compose.yaml": """
services:
  web:
    build: .
    init: true
    command: sh -c 'echo web started; echo oops >&2; exec httpd -vv -f -p 127.0.0.1:80'
    environment: {VERSION: one}
    deploy: {replicas: 2, update_config: {monitor: 100ms}, labels: {shoal.canary: "1"}}
  db:
    image: busybox
    init: true
    command: sh -c 'echo db started; exec nc -ll -p 7 -e cat'
    volumes: ["data:/data"]
    deploy: {update_config: {monitor: 100ms}}
volumes: {data: }
""",
    "Dockerfile": "FROM busybox\nRUN echo hello >/index.html\n",
}


class Laptop:
    def __init__(self, api, directory):
        (directory / "ssh").mkdir()
        self.api, self.host, self.project = api, SshHost(api, directory / "ssh"), Project(api, directory)
        self.project.write(FILES)
        self.inside = ["nsenter", "-t", str(api.pid), "--net", "unshare", "--user"]
        path = f"{directory}/ssh/bin:{self.project.environment['PATH']}"
        self.options = {
            "cwd": self.project.directory,
            "env": self.project.environment | {"PATH": path, "DOCKER_HOST": HOST},
        }

    def run(self, *words, stdin=b"", status=0):
        before = self.host.logins()
        command = [*self.inside, SHOAL, *words]
        done = subprocess.run(command, input=stdin, capture_output=True, timeout=180, **self.options)
        assert done.returncode == status, done
        assert self.host.logins() == before + 1, "one SSH connection serves the whole command"
        return done

    def text(self, *words):
        return self.run(*words).stdout.decode()

    @contextlib.contextmanager
    def started(self, *words):
        command = [*self.inside, "env", "--default-signal=INT", SHOAL, *words]  # a background job ignores SIGINT
        with subprocess.Popen(command, stdout=subprocess.PIPE, process_group=0, **self.options) as process:
            try:
                yield process
            finally:
                os.killpg(process.pid, signal.SIGINT)  # as a terminal does
        assert process.returncode == 130


@pytest.fixture(scope="module")
def laptop(tmp_path_factory):
    with running() as api:
        api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        laptop = Laptop(api.at("1.44"), tmp_path_factory.mktemp("laptop"))
        with laptop.host.serving():
            assert f"target: {HOST}\n".encode() in laptop.run("deploy", "shop").stderr
            yield laptop


def test_status_and_completion_know_the_stack(laptop):
    done = laptop.run("status", "shop", "--json")
    assert ([report["Name"] for report in json.loads(done.stdout)], done.stderr) == (["shop_db", "shop_web"], b"")
    # Completion prints nothing if the daemon takes more than 3 s to answer.
    completed = until(lambda: laptop.text("__complete", "logs", "sh").split() or None)
    assert completed == ["shop", "shop_db", "shop_web"]
    assert b"Did you mean shop_web?" in laptop.run("logs", "shop_wbe", status=1).stderr


def test_logs_of_a_stack_are_merged_filtered_and_followed(laptop):
    lines = [line.split(" | ") for line in laptop.text("logs", "shop", "--grep", "started$", "-t").splitlines()]
    assert sorted(source.partition("@")[0] for source, _ in lines) == ["shop_db.1", "shop_web.1", "shop_web.2"]
    assert [text for _, text in lines] == sorted(text for _, text in lines)
    assert laptop.text("logs", "shop_db", "--since", "1ms") == ""
    of_one_slot = laptop.text("logs", "shop_web", "--slot", "2").splitlines()
    assert {line.partition("@")[0] for line in of_one_slot} == {"shop_web.2"}
    with laptop.started("logs", "-f", "shop", "--grep", "db started|later") as following:
        assert following.stdout.readline().endswith(b" | db started\n")
        laptop.run("exec", "shop_web", "--slot", "2", "--", "sh", "-c", "echo later >/proc/1/fd/1")
        line = following.stdout.readline()
        assert line.startswith(b"shop_web.2@")
        assert line.endswith(b" | later\n")


def test_exec_passes_input_output_and_status(laptop):
    data = os.urandom(1 << 20)
    done = laptop.run(
        "exec", "shop_db", "-e", "N=3", "--", "sh", "-c", "cat; echo e >&2; exit $N", stdin=data, status=3
    )
    assert done.stdout == data
    assert done.stderr == f"target: {HOST}\ne\n".encode()
    assert b"shop_db, shop_web" in laptop.run("exec", "shop", status=125).stderr


def test_exec_reaches_a_task_that_is_not_healthy_yet(laptop):
    check = {"Test": ["CMD", "test", "-e", "/joined"], "Interval": 10**8, "StartPeriod": 600 * 10**9}
    check["StartInterval"] = check["Interval"]
    container = {"Image": "busybox", "Args": ["sleep", "1d"], "Init": True, "Healthcheck": check}
    laptop.api.ok("POST", "/services/create", {"Name": "member", "TaskTemplate": {"ContainerSpec": container}})

    def read_states():
        return [task["Status"]["State"] for task in laptop.api.ok("GET", '/tasks?filters={"service":["member"]}')]

    until(lambda: laptop.api.ok("GET", '/containers/json?filters={"name":["member"]}') or None, what="its container")
    until(lambda: read_states() == ["starting"] or None, what="the start")
    laptop.run("exec", "member", "--", "touch", "/joined")
    until(lambda: read_states() == ["running"] or None, what="its health")
    laptop.api.ok("DELETE", "/services/member")


def test_exec_opens_a_shell_on_a_terminal(laptop):
    screen, device = pty.openpty()
    command = [*laptop.inside, SHOAL, "exec", "shop_db"]
    with subprocess.Popen(command, stdin=device, stdout=device, stderr=device, **laptop.options) as shell:
        seen = b""
        while b"# " not in seen:
            seen += os.read(screen, 4096)
        os.write(screen, b"test -t 0 && exit 7\n")
        assert shell.wait(DEADLINE_S) == 7
    os.close(screen)
    os.close(device)


def test_forward_reaches_unpublished_ports(laptop):
    def exchange(service, port, data):
        with laptop.started("forward", service, f"0:{port}") as forward:
            local = forward.stdout.readline().split()[1].decode().split(":")
            command = [*laptop.inside, "busybox", "nc", *local]
            return subprocess.run(command, input=data, capture_output=True, timeout=DEADLINE_S).stdout

    assert exchange("shop_web", 80, b"GET / HTTP/1.0\r\n\r\n").endswith(b"hello\n"), "it listens on loopback only"
    data = os.urandom(1 << 20)
    assert exchange("shop_db", 7, data) == data, "the response goes on after the request's end"
    task = laptop.api.ok("GET", '/tasks?filters={"service":["shop_db"]}')[-1]["ID"]
    with (
        Client(Target(f"unix://{laptop.api.path}")) as client,
        pytest.raises(ShoalError, match="nothing listens there"),
    ):
        client.hijack(f"/containers/task/{task}/connect", port=9)


def test_a_canary_is_promoted(laptop):
    def versions():
        return [laptop.text("exec", "shop_web", "--slot", n, "--", "sh", "-c", "echo $VERSION").strip() for n in "12"]

    def finished():
        return laptop.api.ok("GET", "/services/shop_web")["UpdateStatus"]["State"] == "completed"

    laptop.project.replace("compose.yaml", "VERSION: one", "VERSION: two")
    assert "shoal promote shop_web" in laptop.text("deploy", "shop")
    assert sorted(versions()) == ["one", "two"]
    laptop.run("promote", "shop_web")
    until(lambda: finished() or None, what="the rollout")
    assert versions() == ["two", "two"]


def test_ctrl_c_stops_a_one_off_command(laptop):
    with laptop.started("run", "shop_web", "--", "sh", "-c", "echo up; sleep 1d") as running:
        assert running.stdout.readline() == b"up\n"
    assert [service for service in laptop.api.ok("GET", "/services") if "-run-" in service["Spec"]["Name"]] == []


def test_a_volume_is_restored(laptop, tmp_path):
    backup = {"": "@yearly", ".repository": str(tmp_path), ".secret": "restic"}
    labels = json.dumps({f"shoal.backup{name}": value for name, value in backup.items()})
    secret = base64.b64encode(b"RESTIC_PASSWORD=correct horse\n").decode()
    laptop.api.ok("POST", "/secrets/create", {"Name": "restic", "Data": secret})
    laptop.project.replace("compose.yaml", "deploy: {update_config", f"deploy: {{labels: {labels}, update_config")
    laptop.run("deploy", "shop", "db")
    for text in ("outdated", "saved"):
        laptop.run("exec", "shop_db", "--", "sh", "-c", f"echo {text} >/data/row")
        laptop.run("volume", "backup", "shop_db")
    laptop.run("exec", "shop_db", "--", "rm", "/data/row")
    assert HOST.encode() in laptop.run("volume", "restore", "shop_db", "--replace", "--yes").stderr
    until(
        lambda: laptop.api.ok("GET", "/swarm/status?service=shop_db")[0]["RunningTasks"] or None,
        what="db",
    )
    assert laptop.text("exec", "shop_db", "--", "cat", "/data/row") == "saved\n"
