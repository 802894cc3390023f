"""Secrets and configs by the API, and in the containers of services: where they are, and where they never are."""

import base64
import io
import json
import os
import tarfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.integration.shoald import Api
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.api_version("1.44")]

VALUE = b"SHOAL-SECRET-0f3a9c"
GOLANG = {"Name": "golang"}


@pytest.fixture
def swarm(api: Api) -> Iterator[Api]:
    api.ok("POST", "/swarm/init", {"ListenAddr": "127.0.0.1", "AdvertiseAddr": "127.0.0.1"})
    yield api
    api.ok("POST", "/swarm/leave", force=1)


def body(name: str, data: bytes = VALUE, **more: Any) -> dict[str, Any]:
    return {"Name": name, "Data": base64.b64encode(data).decode(), **more}


def read_events(api: Api, since: float, **filters: list[str]) -> list[tuple[str, str, str]]:
    """(kind, action, name) of the events."""
    lines = api("GET", "/events", since=f"{since:.9f}", until=f"{time.time():.9f}", filters=filters)
    found = [part for part in lines.body.decode().split("\n") if part.strip()]
    events = [json.loads(part) for part in found]
    return [(event["Type"], event["Action"], event["Actor"]["Attributes"]["name"]) for event in events]


@pytest.mark.promise(
    *(f"1.25/secrets.{key}" for key in ("list.get", "create.post", "inspect.get", "remove.delete", "update.post")),
    *(f"1.30/configs.{key}" for key in ("list.get", "create.post", "inspect.get", "remove.delete", "update.post")),
    "1.31/secrets.remove.status.404", "1.31/secrets.create.status.409", "1.31/secrets.update.status.400",
    *(f"1.30/misc.events.response.events.secret.{action}" for action in ("create", "update", "remove")),
    *(f"1.31/misc.events.response.events.config.{action}" for action in ("create", "update", "remove")),
    "1.33/misc.events.query.filters.secret", "1.33/misc.events.query.filters.config",
    "1.37/configs.create.body.Templating", "1.37/secrets.create.body.Templating",
)  # fmt: skip
@pytest.mark.parametrize("kind", ["secret", "config"])
def test_secret_lifecycle(swarm: Api, kind: str) -> None:
    began = time.time()
    pages = f"/{kind}s"
    answer = swarm("POST", f"{pages}/create", body("key", Labels={"a": "b"}))
    assert (answer.status, list(answer.value)) == (201, ["ID"])
    made = answer.value["ID"]
    answer = swarm("POST", f"{pages}/create", body("key"))
    assert (answer.status, answer.message) == (409, f"{kind} key already exists")
    shown = swarm.ok("GET", f"{pages}/key")
    assert {"ID", "Version", "CreatedAt", "UpdatedAt", "Spec"} == shown.keys()
    wanted = {"Name": "key", "Labels": {"a": "b"}}
    assert shown["Spec"] == (wanted if kind == "secret" else body("key", Labels={"a": "b"}))
    assert swarm.ok("GET", pages) == swarm.ok("GET", pages, filters={"name": ["k"], "label": ["a=b"]}) == [shown]
    assert swarm.ok("GET", pages, filters={"id": [made[:9]], "name": ["none"]}) == [shown]
    assert swarm.ok("GET", pages, filters={"label": ["c"]}) == []
    assert swarm("GET", pages, filters={"names": ["key"]}).status == (200 if kind == "secret" else 400)

    version = shown["Version"]["Index"]
    answer = swarm("POST", f"{pages}/{made}/update", body("key", b"other"), version=version)
    assert (answer.status, answer.message) == (400, "only updates to Labels are allowed")
    assert swarm("POST", f"{pages}/key/update", {"Name": "key"}).status == 400, "the version is missing"
    answer = swarm("POST", f"{pages}/key/update", {"Name": "key", "Labels": {"c": ""}}, version=version)
    assert (answer.status, answer.body) == (200, b"")
    assert swarm.ok("GET", f"{pages}/{made}")["Spec"]["Labels"] == {"c": ""}

    old = swarm.at("1.36")("POST", f"{pages}/create", body("t", Templating=GOLANG))
    words = f"{kind} templating is not supported on the specified API version: 1.36"
    assert (old.status, old.message) == (400, words)
    assert swarm("DELETE", f"{pages}/{made}").status == 204
    assert swarm("DELETE", f"{pages}/key").status == swarm("GET", f"{pages}/key").status == 404
    assert swarm.at("1.24").ok("GET", pages) == []
    wanted_events = [(kind, action, "key") for action in ("create", "update", "remove")]
    until(lambda: read_events(swarm, began, **{kind: ["key"]}) == wanted_events, what="the events")


def test_unsupported_secret_options_are_refused_by_name(api: Api) -> None:
    assert [api("GET", page).status for page in ("/secrets", "/configs")] == [503, 503]
    assert api("POST", "/configs/create", body("key")).status == 503
    api.ok("POST", "/swarm/init", {"ListenAddr": "127.0.0.1", "AdvertiseAddr": "127.0.0.1"})
    answer = api("POST", "/secrets/create", body("key", Driver={"Name": "vault"}))
    api.ok("POST", "/swarm/leave", force=1)
    assert answer.status == 501
    assert "Driver" in answer.message


def using(secret: str, configs: dict[str, str]) -> dict[str, Any]:
    def file(name: str, mode: int = 0o444, **more: str) -> dict[str, Any]:
        return {"File": {"Name": name, "UID": "0", "GID": "0", "Mode": mode} | more}

    container = {
        "Image": "busybox", "Args": ["sleep", "1000"], "Env": ["WHO={{.Service.Name}}.{{.Task.Slot}}"],
        "Hostname": "{{.Service.Name}}-{{.Task.Slot}}", "StopGracePeriod": 1,
        "Secrets": [file("key", 0o440, UID="7", GID="8") | {"SecretID": secret, "SecretName": "key"}],
        "Configs": [
            file(f"/conf/{name}", 0o555) | {"ConfigID": made, "ConfigName": name} for name, made in configs.items()
        ],
    }  # fmt: skip
    return {"Name": "web", "TaskTemplate": {"ContainerSpec": container}}


@pytest.mark.promise(
    "1.25/services.create.body.TaskTemplate.ContainerSpec.Secrets",
    "1.30/services.create.body.TaskTemplate.ContainerSpec.Configs",
)
def test_secret_files_exist_only_in_their_service(swarm: Api) -> None:
    secret = swarm.ok("POST", "/secrets/create", body("key"))["ID"]
    template = b'#!/bin/sh\necho {{env "WHO"}} {{ .Node.Hostname }} {{secret "key"}}\n'
    configs = {
        "run": swarm.ok("POST", "/configs/create", body("run", template, Templating=GOLANG))["ID"],
        "raw": swarm.ok("POST", "/configs/create", body("raw", template))["ID"],
    }
    swarm.ok("POST", "/services/create", using(secret, configs))

    def running() -> str | None:
        tasks = swarm.ok("GET", "/tasks", filters={"service": ["web"]})
        return next(
            (
                task["Status"]["ContainerStatus"]["ContainerID"]
                for task in tasks
                if task["Status"]["State"] == "running"
            ),
            None,
        )

    container = until(running, what="the service's task")
    see = "cat /run/secrets/key; stat -c ' %u %g %a' /run/secrets/key; /conf/run; hostname; grep /run/se /proc/mounts"
    code, seen = swarm.exec(container, "sh", "-c", see)
    first, second, third, mount = seen.splitlines()
    host = swarm.ok("GET", "/info")["Name"]
    assert (code, first) == (0, f"{VALUE.decode()} 7 8 440")
    assert (second, third) == (f"web.1 {host} {VALUE.decode()}", "web-1")
    assert mount.split()[2] == "ramfs", "which is never swapped out"
    assert mount.split()[3].startswith("ro")
    assert swarm.exec(container, "cat", "/conf/raw")[1].encode() == template
    assert swarm.exec(container, "sh", "-c", "echo x > /run/secrets/key")[0] != 0

    # What leaves the container leaves them there.
    refused = swarm("DELETE", "/secrets/key")
    assert (refused.status, refused.message) == (400, "secret 'key' is in use by the following service: web")
    archive = swarm("GET", f"/containers/{container}/archive", path="/run/secrets/key")
    with tarfile.open(fileobj=io.BytesIO(archive.body)) as tar:
        assert tar.getmember("key").size == 0
    exported = swarm("GET", f"/containers/{container}/export").body
    image = swarm.ok("POST", "/commit", container=container)["Id"]
    saved = swarm("GET", f"/images/{image}/get").body
    swarm.ok("DELETE", f"/images/{image}")
    inspected = swarm("GET", f"/containers/{container}/json").body
    assert len(exported) > 10_000
    for answer in (exported, saved, inspected):
        assert VALUE not in answer
        assert base64.b64encode(VALUE) not in answer
    directory = swarm.path.parent
    assert list((directory / "run" / "handed").iterdir()) == []
    assert [path for path in files(directory) if VALUE in path.read_bytes()] == []

    swarm.ok("DELETE", "/services/web")
    until(lambda: not swarm.ok("GET", "/containers/json", all=1), what="the container to be gone")
    assert swarm("DELETE", "/secrets/key").status == 204


def files(directory: Path) -> Iterator[Path]:
    """All that the daemon has written, but for the layers of images."""
    for top, below, names in os.walk(directory):
        if "layers" in below:
            below.remove("layers")
        yield from (path for name in names if (path := Path(top, name)).is_file() and not path.is_symlink())
