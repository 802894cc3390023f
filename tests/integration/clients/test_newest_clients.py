"""The newest docker CLI, Compose and buildx of conda-forge, at the API version that they negotiate."""

import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from api.types.since import parse
from tests.integration.cli import Cli
from tests.integration.shoald import running
from tests.site.packages import has_micromamba
from tests.support import programs
from tests.support.waiting import until

pytestmark = [
    pytest.mark.root,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not has_micromamba(), reason="needs micromamba, to get the clients from conda-forge"),
]

DOCKERFILE = """
FROM busybox AS base
RUN --mount=type=secret,id=key --mount=type=cache,target=/cache cp /run/secrets/key /index.html
FROM scratch AS files
ARG TARGETARCH
COPY Dockerfile /$TARGETARCH
FROM base
CMD ["httpd", "-f", "-h", "/"]
"""
PROJECT = """
name: shop
services:
  web:
    image: shop-web
    build: {context: ., secrets: [key]}
    stop_signal: KILL
    healthcheck: {test: wget -qO- 127.0.0.1, interval: 1s}
    networks: {front: {interface_name: front0, gw_priority: 1}}
    volumes: ["data:/data"]
    post_start: [{command: mkdir -p /data/part}]
  client:
    image: busybox
    command: sh -c "wget -qO- web; exec sleep 1d"
    stop_signal: KILL
    depends_on: {web: {condition: service_healthy}}
    networks: [front]
    volumes: [{type: volume, source: data, target: /part, volume: {subpath: part}}]
networks: {front: {}}
volumes: {data: {}}
secrets: {key: {file: ./key}}
"""
STACK = """
services:
  web:
    image: busybox
    command: sh -c "cat /run/secrets/key; exec sleep 1d"
    stop_signal: SIGKILL
    secrets: [key]
    deploy: {replicas: 2}
networks:
  default: {ipam: {config: [{subnet: 10.45.0.0/24}, {subnet: "fd00:45::/64"}]}}
secrets: {key: {file: ./key}}
"""


def use_plugins(home: Path, *directories: Path) -> None:
    (home / ".docker/config.json").write_text(json.dumps({"cliPluginsExtraDirs": list(map(str, directories))}))


@pytest.fixture
def docker(tmp_path: Path) -> Iterator[Cli]:
    with running() as api:
        cli = Cli(api, tmp_path, program=programs.conda("docker-cli") / "bin/docker")
        use_plugins(tmp_path, programs.conda("docker-buildx") / "bin")
        yield cli


@pytest.fixture
def project(tmp_path: Path) -> Path:
    (tmp_path / "p").mkdir()
    for name, text in {"Dockerfile": DOCKERFILE, "compose.yaml": PROJECT, "stack.yaml": STACK, "key": "hi\n"}.items():
        (tmp_path / "p" / name).write_text(text)
    return tmp_path / "p"


def test_newest_cli_with_containers_images_and_the_system(docker: Cli, tmp_path: Path) -> None:
    assert parse(docker("version", "-f", "{{.Client.APIVersion}}").split()[0]) >= (1, 54)
    began = f"{time.time():.3f}"
    docker("network", "create", "--ipv6", "net")
    options = ("--name=web", "--network=net", "-p=8080:80", "-v=data:/data", "--health-cmd=true", "--stop-signal=KILL")
    docker("run", "-d", *options, "--health-interval=100ms", "busybox", "sh", "-c", "echo said; exec sleep 1d")
    until(lambda: "(healthy)" in docker("ps"), what="a health check")
    assert docker("exec", "-i", "web", "cat", stdin=b"in\n") == "in\n"
    assert docker("logs", "web") == "said\n"
    assert docker("inspect", "-f", "{{.Storage.RootFS.Snapshot.Name}}", "web") == "overlay2\n"
    assert "IPsInUse" in docker("network", "inspect", "net")
    assert "web" in docker("stats", "--no-stream")
    assert "data" in docker("system", "df", "-v")
    assert "Shoal" in docker("info")
    docker("update", "--pids-limit=50", "web")
    docker("commit", "web", "committed")
    docker("save", "-o", str(tmp_path / "saved"), "committed")
    docker("rmi", "committed")
    docker("load", "-i", str(tmp_path / "saved"))
    assert "committed" in docker("images", "--tree")
    docker("rm", "-f", "web")
    events = docker("events", "--since", began, "--until", f"{time.time():.3f}", "--format", "{{.Type}} {{.Action}}")
    assert {"container start", "container destroy", "image load"} <= set(events.splitlines())
    docker("system", "prune", "-f")
    assert "net" not in docker("network", "ls", "--format", "{{.Name}}").split()


def test_the_newest_buildx_works(docker: Cli, project: Path, tmp_path: Path) -> None:
    docker("build", f"--secret=id=key,src={project}/key", "-t", "built", str(project))
    assert docker("run", "--rm", "built", "cat", "/index.html") == "hi\n"
    docker("build", "--platform=linux/amd64,linux/arm64", "--target=files", "-o", str(tmp_path / "out"), str(project))
    assert (tmp_path / "out/linux_arm64/arm64").exists()
    (project / "docker-bake.hcl").write_text('target "default" {\n  target = "files"\n  tags = ["baked"]\n}\n')
    docker("buildx", "bake", "--allow=fs=*", "-f", f"{project}/docker-bake.hcl", f"--set=*.context={project}")
    assert docker("images", "-q", "baked")
    assert len(docker("buildx", "history", "ls", "--format=json").splitlines()) == 3
    docker("buildx", "prune", "-af")
    assert "exec.cachemount" not in docker("buildx", "du", "--verbose")


def test_the_newest_compose_works(docker: Cli, project: Path, tmp_path: Path) -> None:
    # conda-forge's buildx reports the version 0.0.0, which Compose refuses.
    buildx = programs.debian("sid", "docker-buildx") / "usr/libexec/docker/cli-plugins"
    use_plugins(tmp_path, programs.conda("docker-compose") / "bin", buildx)
    compose = ("compose", "--project-directory", str(project))
    docker(*compose, "up", "--build", "--wait")
    until(lambda: docker(*compose, "logs", "--no-log-prefix", "client") == "hi\n", what="the response")
    assert "dev front0" in docker(*compose, "exec", "-T", "web", "ip", "route")
    docker(*compose, "cp", str(project / "key"), "client:/part")
    assert docker(*compose, "run", "--rm", "-T", "--no-deps", "client", "cat", "/part/key") == "hi\n"
    before = docker(*compose, "ps", "-q")
    docker(*compose, "up", "-d")
    assert docker(*compose, "ps", "-q") == before, "an unchanged project keeps its containers"
    docker(*compose, "up", "-d", "--build")
    assert docker(*compose, "ps", "-q") == before, "so does a build from the cache"
    assert "shop-web" in docker(*compose, "images")
    docker(*compose, "down", "-v")
    assert docker("ps", "-aq") == docker("volume", "ls", "-q") == ""


def test_the_newest_cli_deploys_a_stack(docker: Cli, project: Path) -> None:
    docker("swarm", "init", "--advertise-addr=127.0.0.1")
    docker("stack", "deploy", "--detach=false", "--resolve-image=never", "-c", str(project / "stack.yaml"), "s")
    assert docker("service", "logs", "--raw", "s_web") == "hi\nhi\n"
    docker("service", "update", "-q", "--limit-memory=32m", "--update-monitor=1s", "s_web")
    assert docker("inspect", "-f", "{{.HostConfig.Memory}}", *docker("ps", "-q").split()) == f"{32 << 20}\n" * 2
    docker("stack", "rm", "s")
    until(lambda: not docker("ps", "-q"), what="the end of the tasks")
    swap = ("--limit-memory=32m", "--memory-swap=1m", "--update-monitor=1s")
    docker("service", "create", "-q", "--no-resolve-image", *swap, "busybox", "sleep", "1d")
    assert docker("inspect", "-f", "{{.HostConfig.MemorySwap}}", docker("ps", "-q").strip()) == f"{33 << 20}\n"
