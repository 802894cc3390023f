"""`shoal import-docker`: a compose project moves from a real dockerd to shoald and goes on there."""

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.dockerd import load
from lab.image import archive, build
from lab.lab import Lab, running
from lab.paths import disk_dir
from tests.integration.cli import Cli
from tests.integration.shoald import Api
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.root
PROJECT = """
name: shop
services:
  db:
    build: {context: .}
    command: sleep 1000
    stop_signal: KILL
    hostname: keeper
    volumes: ["data:/data", /unnamed]
    networks: {back: {ipv4_address: 10.77.1.9, aliases: [store]}, default: {}}
  web:
    image: busybox:latest
    command: sleep 1000
    stop_signal: KILL
    depends_on: [db]
networks: {back: {ipam: {config: [{subnet: 10.77.1.0/24}]}, labels: {purpose: data}}}
volumes: {data: {labels: {purpose: data}}}
"""
DOCKERFILE = """
FROM busybox:latest
RUN echo built > /built && mkdir /old && touch /old/a
"""
WRITE = """
cd /data && echo rows > table && ln table again && chown 5:6 table && chmod 4751 table
truncate -s 64M holes && ln -s table link && mkfifo pipe
echo unnamed > /unnamed/file
echo written > /written && rm /built && rm -r /old && mkdir /old && touch /old/b
"""
LOOK = """
stat -c '%u:%g %a %h' /data/table; cat /data/again /data/link /unnamed/file /written
test -p /data/pipe && ls / /old | grep -c -e '^built$' -e '^a$' -e '^b$'; hostname
test $(du -k /data/holes | cut -f1) -lt 100 && echo holes
"""
SEEN = "5:6 4751 2\nrows\nrows\nunnamed\nwritten\n1\nkeeper\nholes\n"
SHOW = "test -e /a || { touch /v/a /a; chown 5:6 /v/a /a; }; stat -c '%u %g' /v /v/a /a"
KILLED = """
import os, signal, sys
from cli.host.dockerimport.report import Reporter
from cli.main import main

def count(self, size):
    if self.name == sys.argv[1]:
        os.kill(os.getpid(), signal.SIGKILL)

Reporter.count = count
main(sys.argv[2:])
"""
"""The command, killed as soon as it copies data of the thing that is named."""


@contextlib.contextmanager
def dockerd(name: str, home: Path, driver: str) -> Iterator[tuple[Lab, Cli]]:
    """One with busybox, and with a storage driver of our choice."""
    settings = home / "daemon.json"
    settings.write_text(json.dumps({"features": {"containerd-snapshotter": driver == "overlayfs"}}))
    with running(name, engine="dockerd-26", registry=False, daemon_args=("--config-file", str(settings))) as lab:
        load(lab.socket("m1"), archive(build(), "busybox:latest"))
        docker = Cli(Api(lab.socket("m1")), home)
        assert docker("info", "--format", "{{.Driver}}").strip() == driver
        yield lab, docker


def data_root(lab: Lab) -> Path:
    """As the machine sees it, once dockerd is stopped."""
    lab.stop("m1")
    return disk_dir(lab.name) / "m1/lib/docker"


def project(api: Api, home: Path) -> Cli:
    """`docker compose` for it."""
    (home / "compose.yaml").write_text(PROJECT)
    (home / "Dockerfile").write_text(DOCKERFILE)
    return Cli(api, home, "compose", "--project-directory", str(home))


def imported(api: Api, root: Path, *more: str, program: tuple[str, ...] = ("-m", "cli")) -> tuple[int, str]:
    """Exit status and output."""
    command = [sys.executable, *program, "import-docker", "--from", str(root), "-H", f"unix://{api.path}", *more]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S)
    return done.returncode, done.stdout + done.stderr


def test_a_compose_project_keeps_working_after_the_import(images: Api, tmp_path: Path) -> None:
    with dockerd("moving", tmp_path, "overlay2") as (lab, docker):
        compose = project(Api(lab.socket("m1")), tmp_path)
        compose("up", "-d")
        compose("exec", "-T", "db", "sh", "-ec", WRITE)
        docker("create", "--name", "a-peer", "--network", "container:shop-db-1", "busybox", "hostname", "-i")
        # As it runs, asked where its data root is; that is another place outside of its host.
        command = [sys.executable, "-m", "cli", "import-docker", "--from", "unix:///run/docker.sock"]
        told = lab.run("m1", *command, "-H", f"unix://{images.path}", "--dry-run")
        assert "would import: container shop-db-1" in told.stdout, told.stderr
        compose("stop", "--timeout", "0")
        root = data_root(lab)
        before = sorted((path, path.lstat().st_mtime_ns) for path in root.rglob("*"))
        for name in ("shop_data", "shop-db-1"):  # killed twice, each time further on
            assert imported(images, root, program=("-c", KILLED, name))[0] == -9
        status, output = imported(images, root)
        assert status == 0, output
        assert "imported: nothing" in imported(images, root)[1]
        assert sorted((path, path.lstat().st_mtime_ns) for path in root.rglob("*")) == before, "only read"

    containers = images.ok("GET", "/containers/json", all=1)
    names = ["/a-peer", "/shop-db-1", "/shop-web-1"]
    assert sorted((container["Names"][0], container["State"]) for container in containers) == [
        (name, "created") for name in names
    ]
    compose = project(images, tmp_path)
    compose("up", "-d")
    ids = {container["Id"] for container in containers if container["Names"] != ["/a-peer"]}
    assert {container["Id"] for container in images.ok("GET", "/containers/json")} == ids, "the same, and not made anew"
    assert compose("exec", "-T", "db", "sh", "-c", LOOK) == SEEN
    assert "10.77.1.9" in Cli(images, tmp_path)("start", "-a", "a-peer")
    assert "10.77.1.9" in compose("exec", "-T", "db", "nslookup", "store")
    compose("down", "-v", "--timeout", "0")
    assert images.ok("GET", "/networks", filters={"type": ["custom"]}) == []


def test_images_in_containerds_store_are_imported(images: Api, tmp_path: Path) -> None:
    with dockerd("contained", tmp_path, "overlayfs") as (lab, docker):
        docker("tag", "busybox", "own:1")
        docker(
            "run", "--name", "one", "-v", "data:/data", "own:1", "sh", "-c", "cat /data/x /x; echo 1 | tee /x >/data/x"
        )
        status, told = imported(images, data_root(lab))
    assert status == 0, told
    assert Cli(images, tmp_path)("start", "-a", "one") == "1\n1\n"
    one = images.inspect("one")
    assert (one["Config"]["Image"], one["Image"]) == ("own:1", images.ok("GET", "/images/own:1/json")["Id"])


def test_owners_are_the_same_where_containers_had_a_user_namespace(images: Api, tmp_path: Path) -> None:
    ranges, settings = tmp_path / "ranges", tmp_path / "daemon.json"
    ranges.write_text("games:200000:65536\n")
    with dockerd("mapped", tmp_path, "overlay2") as (lab, docker):
        for file in ("/etc/subuid", "/etc/subgid"):  # the machine's, but for this host
            lab.run("m1", "mount", "--bind", str(ranges), file)
        root = data_root(lab) / "200000.200000"
        settings.write_text(json.dumps({"userns-remap": "games"}))
        lab.start("m1")
        load(lab.socket("m1"), archive(build(), "busybox:latest"))
        docker("run", "--name", "two", "-v", "of-two:/v", "busybox", "sh", "-c", SHOW)
        lab.stop("m1")
        status, told = imported(images, root)
    assert status == 0, told
    assert Cli(images, tmp_path)("start", "-a", "two") == "0 0\n5 6\n5 6\n"
