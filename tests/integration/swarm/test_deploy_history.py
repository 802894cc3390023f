"""The lock, the history and rollbacks of `shoal deploy`, on a swarm of one node."""

import contextlib
import json
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.shoald import Api, running
from tests.support.deploy import SHOAL, Project
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.root

RELEASE = """
x-app: &app
  image: busybox
  init: true
  command: [sh, -c, "exec ${COMMAND:-sleep 1d}"]
  environment: {PASSWORD: "hidden-${VERSION}"}
  deploy: {update_config: {monitor: 300ms}, rollback_config: {monitor: 300ms}, restart_policy: {delay: 100ms}}
services:
  api: {<<: *app, command: sleep 1d, secrets: [key]}
  migrate:
    image: busybox
    command: [sh, -c, "until ${UNTIL:-true}; do sleep 0.1; done; echo ${VERSION} >>/data/runs; ${RESULT:-true}"]
    volumes: ["data:/data"]
    depends_on: [api]
  web: {<<: *app, depends_on: {migrate: {condition: service_completed_successfully}}}
  admin: {<<: *app, profiles: [admin]}
volumes: {data: }
secrets: {key: {environment: VERSION}}
"""


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with running() as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield found.at("1.44")


@pytest.fixture
def project(api: Api, tmp_path: Path) -> Iterator[Project]:
    made = Project(api, tmp_path)
    made.write({"compose.yaml": RELEASE})
    made.environment |= {"VERSION": "1", "LOGNAME": "ann"}
    yield made
    for stack in made.docker("stack", "ls", "--format", "{{.Name}}").split():
        made.docker("stack", "rm", stack)


def versions(api: Api) -> dict[str, str]:
    """Of the running tasks, by the short names of their services."""
    names = {service["ID"]: service["Spec"]["Name"].partition("_")[2] for service in api.ok("GET", "/services")}
    tasks = (task for task in api.ok("GET", "/tasks") if task["Status"]["State"] == task["DesiredState"] == "running")
    return {names[task["ServiceID"]]: task["Spec"]["ContainerSpec"]["Env"][0][-1] for task in tasks}


def migrations(project: Project, stack: str) -> list[str]:
    return project.docker("run", "--rm", f"-v{stack}_data:/data", "busybox", "cat", "/data/runs").split()


def results(project: Project, stack: str) -> list[str]:
    return [revision["Result"] for revision in json.loads(project.shoald("history", "--json", stack).stdout)]


@contextlib.contextmanager
def deploying(project: Project, stack: str, **variables: str) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(
        [SHOAL, "deploy", stack],
        cwd=project.directory,
        env=project.environment | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def job_of(project: Project, stack: str) -> str:
    return until(lambda: project.docker("ps", "-qf", f"name={stack}_migr").strip() or None, what="the job")


def test_releases_are_listed_reverted_and_rolled_back(api: Api, project: Project) -> None:
    commit = ["-c", "user.name=a", "-c", "user.email=a@a", "commit", "-qm."]
    for words in (["init", "-q"], ["add", "compose.yaml"], commit):
        subprocess.run(["git", *words], cwd=project.directory, env=project.environment, check=True)
    for version in "123":
        project.environment["VERSION"] = version
        project.deploy("app")
    assert "1/1 completed" in project.command("status", "app")
    project.environment |= {"VERSION": "4", "RESULT": "false"}
    assert "app was restored" in project.deploy("--atomic", "app", status=1)
    assert versions(api) == {"api": "3", "web": "3"}

    first = json.loads(project.shoald("history", "--json", "app").stdout)[0]
    assert (first["User"].partition("@")[0], len(first["Commit"].rstrip("+"))) == ("ann", 12)
    shown = project.command("history", "app", "2") + project.command("history", "--json", "app", "1", "2")
    assert "PASSWORD" in shown
    assert "hidden-" not in shown
    assert "app_migrate: is not rolled back" in project.command("rollback", "app", "1")
    assert versions(api) == {"api": "1", "web": "1"}
    assert project.run("app_api", "--", "cat", "/run/secrets/key") == "1"
    assert migrations(project, "app") == ["1", "2", "3", "4"]
    assert results(project, "app") == [*["succeeded"] * 3, "reverted", "succeeded"]
    assert "rollback to 1" in project.command("history", "app")


def test_a_second_deployment_ends_no_migration(api: Api, project: Project) -> None:
    with deploying(project, "two", UNTIL="[ -e /done ]") as first:
        job = job_of(project, "two")
        lock = api.ok("GET", "/swarm/stacks/two/revisions")["Lock"]
        project.environment["VERSION"] = "2"
        assert "ann@" in project.deploy("--timeout=1", "two", status=1)
        until(
            lambda: api.ok("GET", "/swarm/stacks/two/revisions")["Lock"] != lock or None,
            # duration: a longer wait would take the lock's expiry for a renewal
            timeout_s=25,
            what="a renewal",
        )
        first.send_signal(signal.SIGINT)
        assert "not deployed: two_web" in first.communicate(timeout=DEADLINE_S)[0]
    with deploying(project, "two") as second:
        assert second.stdout is not None
        assert any("waiting for the job two_migrate" in line for line in second.stdout)
        project.docker("exec", "-d", job, "touch", "/done")
        output = second.communicate(timeout=DEADLINE_S)[0]
        assert second.returncode == 0, output
    assert (migrations(project, "two"), results(project, "two")) == (["1", "2"], ["interrupted", "succeeded"])


def test_selected_services_and_profiles(api: Api, project: Project) -> None:
    project.environment["COMPOSE_PROJECT_NAME"] = "part"
    assert "has no service nothing" in project.deploy("--service=nothing", status=1)
    project.deploy("--service=admin", "--service=api")
    assert versions(api) == {"admin": "1", "api": "1"}
    assert "remove" not in project.deploy("--prune", "--dry-run")
    plan = project.deploy("--force-recreate", "--dry-run", "part", "api")
    assert "update service part_api: its tasks will be replaced" in plan
    project.docker("run", "--rm", "--network=part_default", "busybox", "nslookup", "api.", "127.0.0.11")


def test_a_deployment_notices_that_it_was_superseded(api: Api, project: Project) -> None:
    with deploying(project, "old", UNTIL="false") as first:
        job_of(project, "old")
        project.docker("service", "update", "-d", "--force", "--stop-grace-period=0s", "old_migrate")
        assert "another command has changed it" in first.communicate(timeout=DEADLINE_S)[0]
    project.docker("service", "rm", "old_migrate")
    until(lambda: not project.docker("ps", "-qf", "name=old_migr") or None, what="the job to end")
    with deploying(project, "old", UNTIL="[ -e /done ]") as first:
        job = job_of(project, "old")
        first.send_signal(signal.SIGSTOP)
        project.docker("exec", "-d", job, "touch", "/done")
        project.environment["VERSION"] = "2"
        project.deploy("old")
        first.send_signal(signal.SIGCONT)
        assert first.wait(DEADLINE_S) == 1
    assert versions(api) == {"api": "2", "web": "2"}


def test_atomic_removes_a_first_deployment_and_restores_pruned_services(api: Api, project: Project) -> None:
    project.environment["COMMAND"] = "false"
    project.deploy("--atomic", "new", status=1)
    assert api.ok("GET", "/services") == []
    del project.environment["COMMAND"]
    project.deploy("--profile=admin", "new")
    project.replace("compose.yaml", "  admin: {<<: *app, profiles: [admin]}\n", "")
    project.environment |= {"VERSION": "2", "COMMAND": "false"}
    project.deploy("--atomic", "--prune", "new", status=1)
    assert versions(api) == {"admin": "1", "api": "1", "web": "1"}
    project.command("history", "--clear", "--yes", "new")
    assert "has no history" in project.command("rollback", "new", status=1)


def test_a_cleared_history_keeps_no_leaked_secret(api: Api, project: Project) -> None:
    app = {"image": "busybox", "command": "sleep 1d", "stop_signal": "KILL", "secrets": ["key"]}
    app["deploy"] = {"update_config": {"monitor": "1ms"}}
    compose = {"services": {"app": app}, "secrets": {"key": {"file": "key"}}}
    project.write({"compose.yaml": json.dumps(compose), "key": "leaked"})
    project.deploy("leak")
    (leaked,) = api.ok("GET", "/secrets")
    project.write({"key": "new"})
    project.deploy("leak")
    project.command("history", "--clear", "--yes", "leak")
    assert leaked["ID"] not in [secret["ID"] for secret in api.ok("GET", "/secrets")]
    assert "PreviousSpec" not in api.ok("GET", "/services/leak_app")
    assert project.run("leak_app", "--", "cat", "/run/secrets/key") == "new"
