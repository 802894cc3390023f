"""`shoal plan`, `status` and `promote` with real stacks, and tasks that outlast a drain or their daemon."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from lab.lab import Lab
from lab.paths import VENV_BIN, newer
from tests.e2e.client import ModernDocker, fetch
from tests.e2e.network_load import Load
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.heartbeat("5s")

SLEEPER = {"image": "busybox", "command": ["sleep", "1000"], "stop_grace_period": "100ms"}


class Stack:
    """The stack `s`, through a manager."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        self.socket, self.file = lab.socket("m2"), directory / "s.yaml"
        self.docker = ModernDocker(self.socket)

    def write(self, services: dict[str, Any], **more: Any) -> None:
        self.file.write_text(yaml.safe_dump({"version": "3.8", "services": services, **more}))

    def deploy(self) -> None:
        self.update("stack", "deploy", "--detach", "-c", str(self.file), "s")

    def update(self, *args: str) -> None:
        """As in Docker, an update fails if the service's update status changes between the CLI's read and write."""
        for _ in range(5):
            if "out of sequence" not in (done := self.docker.run(*args)).err:
                break
        assert done.code == 0, done.err

    def shoald(self, command: str, *words: str, **variables: str) -> subprocess.CompletedProcess[str]:
        environment = {name: value for name, value in os.environ.items() if name != "DOCKER_API_VERSION"} | variables
        environment["PATH"] = f"{newer('docker').parent}:{os.environ['PATH']}"
        argv = [str(VENV_BIN / "shoal"), command, "-H", f"unix://{self.socket}", *words]
        return subprocess.run(argv, env=environment, capture_output=True, text=True, timeout=DEADLINE_S, check=False)

    def plan(self, **variables: str) -> subprocess.CompletedProcess[str]:
        return self.shoald("plan", "-c", str(self.file), "s", **variables)

    def versions(self, service: str) -> list[str]:
        query = f'/v1.44/tasks?filters={{"service":["{service}"],"desired-state":["running"]}}'
        running = [task for task in self.docker.http("GET", query).value if task["Status"]["State"] == "running"]
        return sorted(task["Spec"]["ContainerSpec"]["Env"][0] for task in running)


@pytest.fixture
def stack(swarm_lab: Lab, tmp_path: Path) -> Iterator[Stack]:
    found = Stack(swarm_lab, tmp_path)
    yield found
    found.docker.run("stack", "rm", "s")


def test_plan_names_each_refusal_that_the_deployment_would_meet(stack: Stack) -> None:
    config = stack.file.with_name("app.conf")
    config.write_text("one")
    idle = {**SLEEPER, "deploy": {"replicas": 0}}
    configs = {"app": {"file": str(config)}}
    stack.write({"a": {**idle, "configs": ["app"]}, "b": idle, "c": {**idle, "ports": ["8071:80"]}}, configs=configs)
    assert {"config s_app would be made", "service s_a would be made"} <= set(stack.plan().stdout.splitlines())
    assert not stack.docker.ok("config", "ls", "-q", "-f", "name=s_app")
    stack.deploy()
    assert stack.plan().stdout == "nothing would change\n"

    config.write_text("two")
    services = {
        "a": {
            **idle,
            "configs": ["app"],
            "environment": {"NAME": "secret"},
            "deploy": {**idle["deploy"], "labels": {"name": "Zoë"}},
        },
        "b": {**SLEEPER, "deploy": {"mode": "global"}},
        "d": {**idle, "ports": ["8071:80"]},
        "e": {**SLEEPER, "deploy": {"labels": {"shoal.min-available": "half"}}},
    }
    stack.write(services, configs=configs)
    plan = stack.plan(LC_ALL="C", PYTHONUTF8="0", PYTHONCOERCECLOCALE="0")
    assert plan.returncode == 1
    for expected in (
        "config s_app cannot be updated: only updates to Labels are allowed",
        "service s_b cannot be updated: service mode change is not allowed",
        "service s_d cannot be made: port '8071' is already in use by service 's_c'",
        "service s_e cannot be made: label shoal.min-available: 'half'",
        "Env.NAME: added",
        r"Zo\xeb",
    ):
        assert expected in plan.stdout, plan.stdout + plan.stderr
    assert "secret" not in plan.stdout
    refused = stack.docker.bad("stack", "deploy", "--detach", "-c", str(stack.file), "s")
    assert "only updates to Labels are allowed" in refused.err
    assert "only updates to Labels are allowed" in plan.stderr


def test_status_shows_a_canary_until_it_is_promoted(stack: Stack) -> None:
    def write(version: str) -> None:
        labels = {"shoal.canary": "1", "shoal.volumes": "stay"}
        deploy = {"replicas": 2, "labels": labels}
        nightly = {"mode": "replicated-job", "labels": {"shoal.schedule": "0 3 * * *"}}
        web = {**SLEEPER, "environment": {"V": version}, "deploy": deploy}
        stack.write({"web": web, "backup": {"image": "busybox", "deploy": nightly}})

    write("1")
    stack.deploy()
    until(lambda: stack.versions("s_web") == ["V=1"] * 2, what="the first version")
    write("2")
    stack.deploy()
    stack.update("service", "scale", "--detach", "s_web=3")
    until(lambda: stack.versions("s_web") == ["V=1", "V=1", "V=2"], what="one canary")
    stack.deploy()
    until(lambda: stack.versions("s_web") == ["V=1", "V=2"], what="the file's replica count")
    title, backup, web = stack.shoald("status").stdout.replace("\n    ", "  ").splitlines()
    assert title.split()[:4] == ["NAME", "MODE", "TASKS", "ROLLOUT"]
    assert "03:00:00 UTC" in backup
    assert "1/1, not promoted" in web
    assert f"shoal -H unix://{stack.socket} promote s_web" in stack.shoald("status", "s_web").stdout
    (report,) = json.loads(stack.shoald("status", "--json", "s_web").stdout)
    assert [home["ScaledAway"] for home in report["Volumes"]["Homes"]] == [False, False, True]

    assert stack.shoald("promote", "s_web").returncode == 0
    until(lambda: stack.versions("s_web") == ["V=2"] * 2, what="the new version everywhere")
    assert "no canary that waits" in stack.shoald("promote", "s_web").stderr
    assert "not found" in stack.shoald("status", "no/such service").stderr


def test_an_undone_rotation_and_the_cause_of_a_rollback_are_reported(stack: Stack) -> None:
    def secret() -> str:
        names = "{{range .Spec.TaskTemplate.ContainerSpec.Secrets}}{{.SecretName}}{{end}}"
        return stack.docker.ok("service", "inspect", "-f", names, "s_web").strip()

    (password := stack.file.with_name("password")).write_text("one")
    web = {**SLEEPER, "secrets": ["key"], "deploy": {"update_config": {"failure_action": "rollback", "monitor": "3s"}}}
    secrets = {"key": {"file": str(password)}}
    stack.write({"web": web}, secrets=secrets)
    stack.deploy()
    stack.docker.ok("secret", "create", "-l", "shoal.follow=true", "s_key.2", str(password))
    until(lambda: secret() == "s_key.2", what="the rotation")
    until(lambda: "completed" in stack.shoald("status", "s_web").stdout, what="the update")
    assert "Secrets.key: s_key.2 (0:0 0444) -> s_key (0:0 0444)" in stack.plan().stdout

    stack.write({"web": {**web, "command": ["sh", "-c", "exit 3"]}}, secrets=secrets)
    deployed = stack.docker.run("stack", "deploy", "--detach", "-c", str(stack.file), "s")
    assert "uses secret s_key, although s_key.2 has replaced it" in deployed.err
    until(lambda: "rollback_completed" in stack.shoald("status", "s_web").stdout, what="the rollback")
    assert "task: non-zero exit (3)" in stack.shoald("status", "s_web").stdout
    stack.docker.ok("service", "rm", "s_web")
    stack.docker.ok("secret", "rm", "s_key.2")


def test_a_drain_of_a_single_replica_with_start_first_fails_no_request(swarm_lab: Lab) -> None:
    modern_docker, address = ModernDocker(swarm_lab.socket("m1")), swarm_lab.host("m1").address
    script = "sleep 2; echo here >/index.html; exec httpd -f -h /"
    health = ("--health-cmd", "test -f /index.html", "--health-interval", "500ms", "--health-start-period", "30s")
    options = ("--update-order", "start-first", "--constraint", "node.role==worker", "-p", "8072:80", *health)
    modern_docker.ok("service", "create", "-d", "--name", "one", *options, "busybox", "sh", "-c", script)
    until(lambda: "here" in fetch(swarm_lab, "m2", f"http://{address}:8072/"), what="the service")
    (node,) = (row["Node"] for row in modern_docker.rows("service", "ps", "one"))
    try:
        with Load(swarm_lab, "m2", (address, 8072)) as load:
            modern_docker.ok("node", "update", "--availability", "drain", node)
            containers = ("ps", "-q", "-f", "name=^one")
            until(lambda: not ModernDocker(swarm_lab.socket(node)).ok(*containers), what="the drained node")
            load.clean(at_least=100)
    finally:
        modern_docker.ok("node", "update", "--availability", "active", node)


def test_tasks_that_nothing_replaced_outlast_the_absence_of_their_daemon(swarm_lab: Lab) -> None:
    modern_docker, worker = ModernDocker(swarm_lab.socket("m1")), ModernDocker(swarm_lab.socket("w1"))
    create, command = ("service", "create", "-d", "--name"), ("busybox", "sleep", "1000")
    modern_docker.ok(*create, "kept-pinned", "--constraint", "node.hostname==w1", *command)
    modern_docker.ok(*create, "kept-global", "--mode", "global", *command)

    def replicas() -> list[str]:
        return [row["Replicas"] for row in modern_docker.rows("service", "ls", "-f", "name=kept")]

    until(lambda: replicas() == ["5/5", "1/1"], what="both services")
    containers = worker.ok("ps", "-aq", "-f", "name=^kept")
    swarm_lab.kill("w1")
    until(lambda: replicas() == ["4/4", "0/1"], what="the node to be down")
    assert "its node is down" in modern_docker.ok("service", "ps", "--no-trunc", "kept-pinned")
    swarm_lab.start("w1")
    until(lambda: replicas() == ["5/5", "1/1"], what="the node to be back")
    until(lambda: len(modern_docker.rows("service", "ps", "kept-pinned")) == 1, what="the successor to go")
    assert worker.ok("ps", "-q", "-f", "name=^kept") == containers
