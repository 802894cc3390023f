"""Every long-lived task of a running daemon is failed once. The daemon lists them, so new ones are included."""

import contextlib
import json
from collections.abc import Iterator

import pytest

from base.taskhealth import kind_of
from lab import swarm
from lab.lab import Lab, running
from lab.paths import VENV_BIN, LabError
from tests.e2e.client import Docker, fetch
from tests.e2e.conftest import RUN
from tests.support.background import background, fail, supervised_tasks
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.heartbeat("5s")

METRICS = "127.0.0.1:9323"
SERVER = ("busybox", "sh", "-c", "echo ok >/tmp/index.html; exec httpd -f -p 80 -h /tmp")
HEALTH = ("--health-cmd", "test ! -e /tmp/sick", "--health-interval", "200ms", "--health-retries", "1")


class Newest(Docker):
    def environment(self) -> dict[str, str]:
        return super().environment() | {"DOCKER_API_VERSION": "1.41"}


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    """A manager with an overlay network, a published port, a route, a health check and a standalone container."""
    with running(f"{RUN}-bg", managers=1, workers=1, daemon_args=["--metrics-addr", METRICS]) as found:
        swarm.form(found)
        docker = Newest(found.socket("m1"))
        docker.ok("network", "create", "-d", "overlay", "back")
        route = (
            "--label",
            "shoal.http.host=web.test",
            "--label",
            "shoal.http.port=80",
            "--label",
            "shoal.http.tls=off",
        )
        docker.ok(
            "service", "create", "-d", "--name=web", "--mode=global", "--network=back", "-p8080:80", *route, *SERVER
        )
        docker.ok("run", "-d", "--name=alone", "-p8081:80", *HEALTH, *SERVER)
        wait_serving(found, 8080)
        yield found


def wait_serving(lab: Lab, port: int) -> None:
    url = f"http://{lab.host('m1').address}:{port}/"
    until(lambda: lab.run("w1", "curl", "-sm2", url).stdout == "ok\n", what=url)


def fail_all(lab: Lab, policy: str) -> list[str]:
    names = [name for name, task in supervised_tasks(lab, "m1").items() if task["OnFailure"] == policy]
    for name in names:
        until(lambda: fail(lab, "m1", name), what=f"{name} to be running")  # noqa: B023
    return names


def doctor(lab: Lab, host: str) -> dict[str, str]:
    """The findings that are not `ok`: their subject by their text."""
    findings = json.loads(lab.run(host, str(VENV_BIN / "shoal"), "doctor", "--json").stdout)
    return {finding["What"]: finding["About"] for finding in findings if finding["Level"] != "ok"}


def lasting_tasks(lab: Lab, host: str) -> list[str]:
    """The short tasks that do not end. Others may start at any time, so no sample needs to be empty."""
    lasting = set(background(lab, host)["Short"])

    def have_ended() -> bool:
        lasting.intersection_update(background(lab, host)["Short"])
        return not lasting

    with contextlib.suppress(LabError):
        until(have_ended, what="short tasks to end")
    return sorted(lasting)


def test_no_long_lived_task_lacks_a_policy(lab: Lab) -> None:
    """A task that `spawn` has started must end by itself. One that stays needs `supervise`."""
    for host in ("m1", "w1"):
        assert lasting_tasks(lab, host) == []


def test_faults_need_the_permission_of_the_host(lab: Lab) -> None:
    assert Docker(lab.socket("w1")).http("POST", "/debug/background-tasks/fail?name=agent/session").status == 403


def test_a_failure_on_a_worker_is_visible(lab: Lab) -> None:
    assert fail(lab, "w1", "prober/probes")
    message = "background task prober/probes has failed once: RuntimeError: injected failure"
    assert f"WARNING: {message}" in Docker(lab.socket("w1")).http("GET", "/v1.44/info").value["Warnings"]
    assert doctor(lab, "w1")[message] == "background"
    metrics = fetch(lab, "w1", f"http://{METRICS}/metrics")
    assert 'shoal_background_task_problems{state="failing",task="prober/probes"} 1.0' in metrics
    assert 'shoal_background_task_failures_total{task="prober/probes"} 1.0' in metrics
    manager = Docker(lab.socket("m1"))
    until(lambda: message.encode() in manager.http("GET", "/swarm/troubles").body, what="a report")


def test_work_resumes_after_each_task_has_failed(lab: Lab) -> None:
    docker = Newest(lab.socket("m1"))
    names = fail_all(lab, "restart")
    assert {"leader/scheduler", "agent/session", "containers/watch", "http-proxy/monitor"} <= set(map(kind_of, names))
    assert set(names) <= set(supervised_tasks(lab, "m1"))

    docker.ok("exec", "alone", "touch", "/tmp/sick")
    until(lambda: docker.state("alone")["Health"]["Status"] == "unhealthy", what="a health check")
    lab.run("m1", "kill", "-9", str(docker.state("alone")["Pid"]))
    until(lambda: not docker.state("alone")["Running"], what="the exit to be noticed")
    docker.ok(
        "service",
        "create",
        "--name=later",
        "--network=back",
        "-p8082:80",
        "--replicas=2",
        *SERVER,
        timeout_s=DEADLINE_S,
    )
    for port in (8080, 8082):
        wait_serving(lab, port)
    assert "service create" in docker.ok("events", "--since=0", "--until=0s", "--filter=service=later")
    docker.ok("swarm", "update", "--autolock=true")
    key = "/var/lib/shoal/swarm/certificates"
    until(
        lambda: lab.run("m1", "grep", "-rq", "BEGIN PRIVATE KEY", key).returncode == 1,
        what="a locked key",
    )
    docker.ok("swarm", "update", "--autolock=false")
    until(
        lambda: lab.run("m1", "grep", "-rq", "BEGIN PRIVATE KEY", key).returncode == 0,
        what="a plain key",
    )


def test_the_daemon_exits_after_each_task_that_cannot_restart(lab: Lab) -> None:
    containers = lab.docker("m1", "ps", "-q", "--filter=name=web")
    assert "swarm-member/agent" in fail_all(lab, "exit")
    swarm.wait_ready(lab, 2)
    assert lab.docker("m1", "ps", "-q", "--filter=name=web") == containers
    wait_serving(lab, 8080)


def test_info_and_doctor_report_a_node_without_a_session(lab: Lab) -> None:
    def error() -> str:
        return str(Docker(lab.socket("w1")).http("GET", "/v1.44/info").value["Swarm"]["Error"])

    lab.stop("m1")
    until(lambda: "no session with a manager" in error(), what="docker info to say it")
    assert any("no session with a manager" in text for text in doctor(lab, "w1"))
    lab.start("m1")
    until(lambda: not error(), what="the error to go")
