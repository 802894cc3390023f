"""`docker compose` 2, as people use it on one host, with the docker CLI of today."""

import json
from pathlib import Path

import pytest

from tests.integration.cli import Cli
from tests.integration.shoald import Api

pytestmark = [pytest.mark.root, pytest.mark.api_version("1.44")]

PROJECT = """
name: shop
services:
  web:
    image: busybox
    command: httpd -f -h /run/secrets
    healthcheck: {test: wget -qO- http://127.0.0.1/key, interval: 1s, start_period: 10s, start_interval: 100ms}
    networks: {front: {aliases: [shop]}, back: {}}
    volumes: ["data:/data", {type: tmpfs, target: /scratch, tmpfs: {size: 1m}}]
    configs: [{source: words, target: /etc/words}]
    secrets: [key]
  client:
    image: busybox
    depends_on: {web: {condition: service_healthy}}
    command: sh -c "wget -qO- http://shop/key && sleep 1000"
    stop_signal: KILL
    networks: [front]
  once:
    image: busybox
    profiles: [tools]
    command: echo from a profile
    networks: [back]
networks: {front: {}, back: {internal: true}}
volumes: {data: {}}
secrets: {key: {file: ./key}}
configs: {words: {file: ./words}}
"""


@pytest.fixture
def compose(api: Api, tmp_path: Path) -> Cli:
    api.clear()
    for name, text in {"compose.yaml": PROJECT, "key": "very secret\n", "words": "a few words\n"}.items():
        (tmp_path / name).write_text(text)
    return Cli(api, tmp_path, "compose", "--project-directory", str(tmp_path))


def test_compose_project_lifecycle(api: Api, compose: Cli) -> None:
    compose("up", "-d", "--quiet-pull")
    shown = [json.loads(line) for line in compose("ps", "--format", "json").splitlines()]
    assert {one["Service"]: (one["State"], one["Health"]) for one in shown} == {
        "web": ("running", "healthy"),
        "client": ("running", ""),
    }
    assert "very secret" in compose("logs", "--no-log-prefix", "client")
    assert compose("exec", "-T", "web", "cat", "/etc/words") == "a few words\n"
    assert len(api.inspect("shop-web-1")["NetworkSettings"]["Networks"]) == 2
    assert compose("run", "--rm", "-T", "client", "hostname", "-i").count(".") == 3
    assert "from a profile" in compose("--profile", "tools", "up", "once")


def test_compose_copies_files_and_scales_a_service(api: Api, compose: Cli, tmp_path: Path) -> None:
    compose("up", "-d", "--scale", "client=2")
    assert "shop-client-2" in compose("ps", "client")
    compose("cp", str(tmp_path / "words"), "web:/data/in")
    compose("cp", "web:/data/in", str(tmp_path / "out"))
    assert (tmp_path / "out").read_text() == "a few words\n"
    before = api.inspect("shop-web-1")["Id"]
    compose("up", "-d", "--force-recreate", "--no-deps", "web")
    assert api.inspect("shop-web-1")["Id"] != before
    assert compose("exec", "-T", "web", "cat", "/data/in") == "a few words\n", "volumes stay"
    compose("restart", "web")
    compose("down", "-v", "--timeout", "0")
    left = (api.ok("GET", "/containers/json", all=1), api.ok("GET", "/volumes")["Volumes"],
            api.ok("GET", "/networks", filters={"type": ["custom"]}))  # fmt: skip
    assert left == ([], [], [])
