"""`docker service logs`, with the docker CLI of today: who said what, on whatever node, as it is said."""

import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from lab.lab import Lab
from tests.e2e.client import Docker, ModernDocker
from tests.e2e.managers import leader
from tests.e2e.services import Swarm
from tests.support.swarm_cli import HOSTS
from tests.support.waiting import until

CONTEXT = "com.docker.swarm.node.id={},com.docker.swarm.service.id={},com.docker.swarm.task.id={} "


@pytest.mark.promise(
    "1.25/services.logs.get",
    "1.29/tasks.logs.get",
)
def test_every_log_line_names_its_task(swarm_lab: Lab) -> None:
    modern_docker, swarm = ModernDocker(swarm_lab.socket("m2")), Swarm(swarm_lab, "m2")
    script = "echo one; echo two >&2; sleep 1d"
    create = ("service", "create", "--detach", "--name")
    modern_docker.ok(*create, "web", "--replicas", "3", "busybox", "sh", "-c", script)
    tasks = {task["ID"]: task for task in swarm.running("web", 3)}
    nodes = {row["ID"]: row["Hostname"] for row in modern_docker.rows("node", "ls")}
    seen = modern_docker.run("service", "logs", "--no-trunc", "web")
    for stream, word in ((seen.out, "one"), (seen.err, "two")):
        found = dict(re.findall(r"^web\.\d\.(\w+)@(\w+) +\| (?:one|two)$", stream, re.MULTILINE))
        assert found == {task_id: nodes[task["NodeID"]] for task_id, task in tasks.items()}, stream
        assert stream.count(word) == 3
    assert re.fullmatch(r"(web\.\d@\w+ +\| one\n){3}", modern_docker.run("service", "logs", "--no-task-ids", "web").out)
    assert modern_docker.run("service", "logs", "--raw", "web").out == "one\n" * 3
    last = modern_docker.run("service", "logs", "--raw", "--tail", "1", "-t", "web")
    assert re.fullmatch(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}Z two\n){3}", last.err), "of each task, and its time"
    assert last.out == ""
    assert modern_docker.run("service", "logs", "--since", str(int(time.time()) + 60), "web").out == ""

    one, task = next(iter(tasks.items()))
    assert modern_docker.run("service", "logs", "--raw", one).out == "one\n"
    context = CONTEXT.format(task["NodeID"], task["ServiceID"], one).encode()
    answer = modern_docker.http("GET", f"/v1.44/tasks/{one}/logs?stdout=1&details=1")
    assert (answer.status, answer.body[8:]) == (200, context + b"one\n")
    assert answer.headers["content-type"] == "application/vnd.docker.multiplexed-stream"
    assert modern_docker.http("GET", "/v1.44/services/web/logs").status == 400, "no stream is named"
    assert modern_docker.http("GET", "/v1.44/services/none/logs?stdout=1").status == 404
    assert modern_docker.http("GET", "/v1.44/tasks/none/logs?stdout=1").status == 404
    assert Docker(swarm_lab.socket("w1")).http("GET", "/v1.44/services/web/logs?stdout=1").status == 503

    modern_docker.ok(*create, "tty", "--tty", "busybox", "sh", "-c", "echo on a terminal; sleep 1d")
    modern_docker.ok(*create, "none", "--log-driver", "none", "busybox", "sleep", "1d")
    swarm.running("tty", 1)
    swarm.running("none", 1)
    assert modern_docker.run("service", "logs", "--raw", "tty").out == "on a terminal\n"
    for follow in ((), ("--follow",)):
        assert (
            "configured logging driver does not support reading"
            in modern_docker.bad("service", "logs", *follow, "none").err
        )


class Followed:
    """What `docker service logs --follow` has shown, and when."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def lines(self) -> list[str]:
        return self.path.read_text().splitlines()

    def until(self, text: str, count: int = 1) -> None:
        def there() -> bool:
            return sum(line.endswith(f" {text}") for line in self.lines()) >= count

        until(there, what=f"{count} lines {text!r} in {self.lines()}", interval_s=0.05)


@contextmanager
def follow(docker: Docker, path: Path, *args: str) -> Iterator[Followed]:
    with path.open("w") as out:
        client = subprocess.Popen(
            docker.argv("service", "logs", "--follow", *args), stdout=out, stderr=out, env=docker.environment()
        )
        with client:
            try:
                yield Followed(path)
            finally:
                client.terminate()


def open_logs(lab: Lab) -> int:
    """So many log files do the engines read."""
    found = 0
    for host in HOSTS:
        for path in Path(f"/proc/{lab.host(host).daemon.pid}/fd").iterdir():
            try:
                found += path.readlink().name.endswith("-json.log")
            except OSError:  # closed meanwhile
                continue
    return found


def test_followed_logs_arrive_promptly_across_leader_changes(swarm_lab: Lab, tmp_path: Path) -> None:
    swarm = Swarm(swarm_lab)
    led = leader(swarm_lab, "m1")
    via = next(host for host in ("m1", "m2", "m3") if host != led)
    modern_docker = ModernDocker(swarm_lab.socket(via))
    modern_docker.ok("service", "create", "--detach", "--name", "web", "--replicas", "2", "busybox", "sleep", "1d")

    def say(word: str, count: int) -> None:
        for task in swarm.running("web", count):
            there = next(row["Hostname"] for row in modern_docker.rows("node", "ls") if row["ID"] == task["NodeID"])
            container = task["Status"]["ContainerStatus"]["ContainerID"]
            Docker(swarm_lab.socket(there)).ok("exec", container, "sh", "-c", f"echo {word} >/proc/1/fd/1")

    with follow(modern_docker, tmp_path / "out", "-t", "web") as seen:
        say("first", 2)
        seen.until("first", count=2)
        modern_docker.ok("service", "scale", "--detach", "web=4")
        say("scaled", 4)
        seen.until("scaled", count=4)
        assert led is not None
        swarm_lab.kill(led)
        until(lambda: leader(swarm_lab, via) not in (None, led), what="the next leader")
        swarm_lab.start(led)
        swarm.docker = Docker(swarm_lab.socket(via))
        say("led", 4)
        seen.until("led", count=4)
        words = [line.rpartition(" ")[2] for line in seen.lines()]
        assert sorted(words) == sorted(["first"] * 2 + ["scaled"] * 4 + ["led"] * 4), "none twice"
        assert open_logs(swarm_lab) >= 4
    until(lambda: open_logs(swarm_lab) == 0, what="the reading to end on all nodes")
