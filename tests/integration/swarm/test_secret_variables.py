"""Secrets as environment variables: a task has the value, and nothing else does."""

import base64
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.integration.shoald import NEWEST, Api, running
from tests.support.deploy import Project
from tests.support.waiting import until

pytestmark = pytest.mark.root
PLANTED = "planted-c81e72"
COMPOSE = """
services:
  db:
    image: busybox
    command: sleep 1d
    restart: always
    stop_grace_period: 1ms
    secrets: [{source: password, target: "env:PASSWORD"}]
secrets:
  password: {file: password.txt}
"""


def form(api: Api) -> Api:
    api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
    return api.at(NEWEST)


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with running("--exec-root=/run/s", before="mount -t tmpfs tmpfs /run; ") as found:
        yield form(found)


def secret(api: Api, name: str, data: bytes, **labels: str) -> None:
    api.ok("POST", "/secrets/create", {"Name": name, "Data": base64.b64encode(data).decode(), "Labels": labels})


def service(name: str, labels: dict[str, str], **container: Any) -> dict[str, Any]:
    container = {"Image": "busybox", "Args": ["sleep", "1d"], "StopGracePeriod": 1} | container
    return {"Name": name, "Labels": labels, "TaskTemplate": {"ContainerSpec": container}}


def container_with(api: Api, name: str, value: str) -> str:
    """Waits for a running task whose main process has this PASSWORD."""

    def look() -> str | None:
        for task in api.ok("GET", "/tasks", filters={"service": [name], "desired-state": ["running"]}):
            if task["Status"]["State"] == "running":
                found: str = task["Status"]["ContainerStatus"]["ContainerID"]
                try:
                    if f"PASSWORD={value}" in api.exec(found, "cat", "/proc/1/environ")[1].split("\0"):
                        return found
                except AssertionError:  # it has just been replaced
                    pass
        return None

    return until(look, what=f"a task of {name} with the value")


def test_the_value_reaches_the_task_its_execs_and_health_checks_and_nothing_else(api: Api) -> None:
    secret(api, "key", f"{PLANTED}\n".encode())
    check = {"Test": ["CMD-SHELL", f'test "${{#PASSWORD}}" = {len(PLANTED)}'], "Interval": 100_000_000}
    spec = service("app", {"shoal.env.PASSWORD": "key"}, Healthcheck=check)
    spec["TaskTemplate"]["LogDriver"] = {"Name": "json-file", "Options": {"env": "PASSWORD"}}
    assert api.ok("POST", "/services/create", spec)["Warnings"] is None
    container = container_with(api, "app", PLANTED)
    assert api.inspect(container)["State"]["Health"]["Status"] == "healthy"
    assert api.exec(container, "sh", "-c", "echo $PASSWORD; ls /run/secrets")[1].startswith(f"{PLANTED}\nls: ")
    api.ok("POST", "/commit", container=container, repo="copy")
    paths = [f"/containers/{container}/{page}" for page in ("json", "export")]
    paths += ["/services", "/tasks", "/secrets", "/images/copy/json", "/images/copy/get", "/audit"]
    assert [path for path in paths if PLANTED.encode() in api("GET", path).body] == []
    encoded = base64.b64encode(PLANTED.encode()).decode().rstrip("=")[:-1]
    search = ["grep", "-rlF", "--devices=skip", "-e", PLANTED, "-e", encoded, str(api.path.parent)]
    assert subprocess.run(search, capture_output=True, text=True).stdout == ""
    assert b"is in use by the following service: app" in api("DELETE", "/secrets/key").body


def test_the_follow_label_rotates_a_secret_variable_and_a_rollback_restores_it(api: Api) -> None:
    secret(api, "shop_token.1", b"one")
    labels = {"shoal.env.PASSWORD": "token.1", "com.docker.stack.namespace": "shop"}
    api.ok("POST", "/services/create", service("shop_web", labels))
    container_with(api, "shop_web", "one")
    secret(api, "shop_token.2", b"two", **{"shoal.follow": "true"})
    container_with(api, "shop_web", "two")
    found = api.ok("GET", "/services/shop_web")
    assert found["Spec"]["Labels"]["shoal.env.PASSWORD"] == "shop_token.2"
    until(lambda: api.ok("GET", "/services/shop_web")["UpdateStatus"]["State"] == "completed", what="it")
    version = api.ok("GET", "/services/shop_web")["Version"]["Index"]
    api.ok("POST", "/services/shop_web/update", found["Spec"], version=version, rollback="previous")
    container_with(api, "shop_web", "one")


def test_the_docker_cli_keeps_and_removes_a_secret_variable(api: Api, tmp_path: Path) -> None:
    docker = Project(api, tmp_path).docker
    secret(api, "kept", b"kept")
    api.ok("POST", "/services/create", service("cli", {"shoal.env.PASSWORD": "kept"}, Image="busybox:latest"))
    container = container_with(api, "cli", "kept")
    docker("service", "update", "-d", "--label-add=a=b", "cli")
    assert "shoal.env.PASSWORD=kept" in docker("service", "inspect", "--pretty", "cli")
    assert container_with(api, "cli", "kept") == container
    docker("service", "update", "-d", "--label-rm=shoal.env.PASSWORD", "cli")
    until(lambda: not api.inspect(container)["State"]["Running"], what="the task's replacement")
    assert api("DELETE", "/secrets/kept").status == 204


@pytest.mark.parametrize(
    ("name", "data", "container", "message"),
    [
        ("A", None, {}, "there is no secret with this name"),
        ("A=B", b"x", {}, "a variable's name"),
        ("A", b"x", {"Env": ["A=b"]}, "sets A too"),
        ("A", PLANTED.encode() + b"\0", {}, "mount this secret as a file"),
        ("A", PLANTED.encode() + b"\xff", {}, "mount this secret as a file"),
        ("A", b"x" * (128 << 10), {}, "mount this secret as a file"),
    ],
    ids=["missing", "name", "twice", "nul", "binary", "long"],
)
def test_invalid_secret_variables_are_refused(
    api: Api, name: str, data: bytes | None, container: dict[str, Any], message: str
) -> None:
    api("DELETE", "/secrets/bad")
    if data is not None:
        secret(api, "bad", data)
    answer = api("POST", "/services/create", service("bad", {f"shoal.env.{name}": "bad"}, **container))
    assert answer.status == 400
    assert message in answer.value["message"]
    assert PLANTED not in answer.value["message"]


def test_a_compose_file_is_deployed_changed_and_rolled_back(api: Api, tmp_path: Path) -> None:
    project = Project(api, tmp_path)
    project.write({"compose.yaml": COMPOSE, "password.txt": "first\n"})
    assert "warning" not in project.deploy("site")
    container = container_with(api, "site_db", "first")
    project.deploy("site")
    assert container_with(api, "site_db", "first") == container
    assert project.run("site_db", "--", "sh", "-c", "echo $PASSWORD") == "first\n"
    assert project.run("-e", "PASSWORD=mine", "site_db", "--", "sh", "-c", "echo $PASSWORD") == "mine\n"
    project.write({"password.txt": "second\n"})
    assert "second" not in project.deploy("site")
    container_with(api, "site_db", "second")
    project.command("rollback", "site", "--yes")
    container_with(api, "site_db", "first")
    assert [revision["Result"] for revision in api.ok("GET", "/swarm/stacks/site/revisions")["Revisions"]] == [
        "succeeded"
    ] * 3


def test_a_node_whose_exec_root_is_on_a_disk_starts_no_such_task() -> None:
    with running() as found:
        if subprocess.check_output(["stat", "-fc%T", str(found.path.parent)]).strip() in (b"tmpfs", b"ramfs"):
            pytest.skip("the directory for temporary files is in memory")
        api = form(found)
        secret(api, "key", PLANTED.encode())
        api.ok("POST", "/services/create", service("app", {"shoal.env.PASSWORD": "key"}))
        until(lambda: "is no tmpfs" in json.dumps(api.ok("GET", "/tasks")), what="the task's error")
        search = ["grep", "-rlF", "--devices=skip", PLANTED, str(api.path.parent)]
        assert subprocess.run(search, capture_output=True, text=True).stdout == ""
