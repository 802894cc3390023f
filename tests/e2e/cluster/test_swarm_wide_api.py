"""The plain docker CLI reaches the containers of all nodes through a manager."""

import base64
import json
import os
import signal
import socketserver
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

import pytest

from daemon.features.containers.nodes import WAIT_S
from lab import swarm
from lab.lab import Lab, running
from tests.e2e.client import Docker, ModernDocker
from tests.e2e.conftest import RUN
from tests.e2e.services import Swarm, spec
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("5s")

ROW = '{{.Names}} {{.Label "shoal.node"}}'


def everywhere(lab: Lab, host: str = "m2") -> ModernDocker:
    return ModernDocker(lab.socket(host).with_name("swarm.sock"))


def task_on(lab: Lab, host: str) -> str:
    """The name of a running task's container."""
    api, place = Swarm(lab), {"Placement": {"Constraints": [f"node.hostname == {host}"]}}
    api.create(spec("far", "sh", "-c", "echo out; echo err >&2; exec sleep 1d", task=place))
    return str(api.running("far")[0]["Name"])


@contextmanager
def container(lab: Lab, host: str, name: str, *command: str) -> Iterator[str]:
    docker = Docker(lab.socket(host))
    try:
        yield docker.ok("run", "-di", "--name", name, "busybox", *(command or ("sleep", "1d")))
    finally:
        docker.run("rm", "-f", name)


def test_a_task_on_a_worker_is_listed_and_reached(swarm_lab: Lab, tmp_path: Path) -> None:
    docker, name = everywhere(swarm_lab), task_on(swarm_lab, "w1")
    label = ("--filter", "label=com.docker.swarm.service.name=far")
    assert docker.ok("ps", *label, "--format", ROW) == f"{name} w1"
    assert ModernDocker(swarm_lab.socket("m2")).ok("ps", "-q", *label) == "", "the main socket stays local"
    short = docker.ok("ps", "-q", *label)
    assert docker.inspect(name)["Id"].startswith(short)
    done = docker.run("exec", "-i", short, "sh", "-c", "cat; echo failed >&2; exit 3", stdin="typed")
    assert (done.code, done.out, done.err) == (3, "typed", "failed\n")
    logs = docker.run("logs", name)
    assert (logs.out, logs.err) == ("out\n", "err\n")
    assert "sleep 1d" in docker.ok("top", name)
    (tmp_path / "sent").write_bytes(os.urandom(3 << 20))
    docker.ok("cp", str(tmp_path / "sent"), f"{name}:/tmp/file")
    docker.ok("cp", f"{name}:/tmp/file", str(tmp_path / "back"))
    assert (tmp_path / "back").read_bytes() == (tmp_path / "sent").read_bytes()
    docker.ok("kill", short)
    assert docker.ok("wait", short) == "137"


def test_standalone_containers_streams_and_terminals(swarm_lab: Lab, tmp_path: Path) -> None:
    docker = everywhere(swarm_lab)
    with container(swarm_lab, "w1", "db", "cat") as first, container(swarm_lab, "m1", "other"):
        assert docker.ok("exec", "db", "hostname") == docker.ok("exec", first[:8], "hostname") == first[:12]
        assert Docker(docker.path).ok("exec", "db", "hostname") == first[:12], "at API 1.24"
        assert set(docker.ok("stats", "--no-stream", "--format", "{{.Name}}").split()) >= {"db", "other"}
        assert len(docker.ok("ps", "-qn", "1").split()) == 1
        with docker.terminal("exec", "-it", "db", "sh") as terminal:
            terminal.expect("# ")
            terminal.type("until stty size | grep 97; do sleep 0.1; done; exit 7\n")
            terminal.resize_until_shown(31, 97)
            assert terminal.wait() == 7
        with docker.start("logs", "-f", "db") as follow:
            assert follow.stdout is not None
            docker.ok("exec", "-d", "db", "sh", "-c", "echo later >/proc/1/fd/1")
            assert follow.stdout.readline() == "later\n"
            follow.kill()
        (tmp_path / "large").write_bytes(bytes(30 << 20))
        assert docker.bad("cp", str(tmp_path / "large"), "db:/no/such/directory/").err
        refused = docker.http("PUT", "/containers/db/archive?path=/missing", bytes(1 << 16))
        assert refused.status == 404
        assert "No such container: db" in docker.bad("stop", "db").err
        docker.run("rm", "-f", "db")
        assert docker.state("db")["Running"]
        assert "since and before" in docker.bad("ps", "--filter", "since=db").err
        assert "No such container: absent" in docker.bad("logs", "absent").err
        assert "db" not in everywhere(swarm_lab, "w2").ok("ps"), "a worker shows only itself"

        script = "read line; echo got $line; exit 4"
        with container(swarm_lab, "w2", "echo", "sh", "-c", script), docker.terminal("attach", "echo") as terminal:
            terminal.type("this\n")
            terminal.expect("got this")
            assert terminal.wait() == 4
        with container(swarm_lab, "w2", "db") as second:
            assert "several nodes (w1, w2)" in docker.bad("exec", "db", "true").err
            assert docker.ok("exec", second, "hostname") == second[:12]
            with container(swarm_lab, "m2", "db") as own:
                assert docker.ok("exec", "db", "hostname") == own[:12]


@pytest.mark.timed
def test_an_unreachable_node_costs_a_bounded_wait_and_a_warning(swarm_lab: Lab) -> None:
    docker, name = everywhere(swarm_lab), task_on(swarm_lab, "w1")
    with container(swarm_lab, "w2", "near"):
        swarm_lab.kill("w1", signal.SIGSTOP)
        try:
            began = time.monotonic()
            rows = {row["Names"]: row["Status"] for row in docker.rows("ps")}
            assert time.monotonic() - began < 2 * WAIT_S
            assert rows[name] == "Unknown (node w1 is unreachable)"
            assert rows["near"].startswith("Up")
            assert "failed to reach the container on node w1" in docker.bad("logs", name).err
        finally:
            swarm_lab.kill("w1", signal.SIGCONT)
    assert "containers of node w1 are missing" in swarm_lab.log("m2").read_text()


@contextmanager
def authorization_plugin(lab: Lab, host: str, allows: Callable[[dict[str, Any]], bool], *flags: str) -> Iterator[None]:
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            activation = self.path.endswith("Activate")
            response = {"Implements": ["authz"]} if activation else {"Allow": allows(json.loads(body)), "Msg": host}
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(response).encode())

        def log_message(self, format: str, *arguments: object) -> None:
            pass

    path = lab.socket(host).parent.parent / "docker/plugins/gate.sock"
    path.parent.mkdir(parents=True, exist_ok=True)
    with socketserver.UnixStreamServer(str(path), Handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            lab.stop(host)
            lab.start(host, program=[sys.executable, "-m", "daemon.main", "--authorization-plugin=gate", *flags])
            yield
        finally:
            server.shutdown()
            thread.join()


def without(marker: bytes, part: str) -> Callable[[dict[str, Any]], bool]:
    return lambda question: marker not in base64.b64decode(question.get(part) or "")


def test_the_setting_and_the_authorization_plugins_of_both_nodes() -> None:
    def manager_allows(question: dict[str, Any]) -> bool:
        return without(b"uptime", "RequestBody")(question) and without(b"hidden", "ResponseBody")(question)

    with running(f"{RUN}-authz", managers=2, workers=1, registry=False) as lab:
        swarm.form(lab)
        with (
            authorization_plugin(lab, "m1", manager_allows, "--swarm-wide-api"),
            authorization_plugin(lab, "w1", without(b"whoami", "RequestBody")),
            container(lab, "w1", "open"),
        ):
            swarm.wait_ready(lab, 3)
            docker = ModernDocker(lab.socket("m1"))
            until(lambda: docker.ok("ps", "--format", ROW) == "open w1" or None, what="the list")
            assert docker.ok("exec", "open", "echo", "allowed") == "allowed"
            assert "gate: m1" in docker.bad("exec", "open", "uptime").err
            assert "gate: w1" in docker.bad("exec", "open", "whoami").err
            with container(lab, "w1", "secret", "sh", "-c", "sleep 1d # hidden"):
                assert "gate: m1" in docker.bad("container", "inspect", "secret").err
