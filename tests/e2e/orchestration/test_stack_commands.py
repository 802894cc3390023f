"""The everyday commands, in a project's directory on a manager, for a stack whose data is on a worker."""

import json

import pytest

from daemon import VERSION
from lab import swarm
from lab.lab import running
from lab.paths import NEWER, VENV_BIN, newer
from tests.e2e.client import Docker
from tests.e2e.conftest import RUN
from tests.support.waiting import DEADLINE_S, until

COMPOSE = """
x-quick: &quick {update_config: {monitor: 300ms}, rollback_config: {monitor: 300ms}}
services:
  web:
    build: .
    init: true
    command: sleep 1d
    restart: always
    secrets: [key]
    deploy: *quick
  db:
    image: busybox
    init: true
    command: sh -c "echo row >>/data/rows; echo started; sleep 1d"
    restart: always
    volumes: ["data:/data", "outside:/outside"]
    deploy: {<<: *quick, placement: {constraints: [node.role==worker]}}
  migrate:
    image: busybox
    command: "true"
    deploy: {mode: replicated-job}
volumes: {data: , outside: {external: true}}
secrets: {key: {file: key}}
"""


class Shop:
    def __init__(self, lab, directory):
        self.lab, self.directory = lab, directory / "shop"
        self.directory.mkdir()
        config = {"cliPluginsExtraDirs": [str(NEWER / "usr/libexec/docker/cli-plugins")]}
        (directory / "config.json").write_text(json.dumps(config))
        (self.directory / "compose.yaml").write_text(COMPOSE)
        (self.directory / "key").write_text("key")
        self._variables = [f"DOCKER_CONFIG={directory}", f"PATH={newer('docker').parent}:/usr/bin:/bin"]

    def build(self, version):
        (self.directory / "Dockerfile").write_text(f"FROM busybox\nENV VERSION={version}\n")
        self.shoal("deploy")

    def shoal(self, *words, status=0, directory=None):
        prefix = ["env", "-u", "DOCKER_API_VERSION", "-C", str(directory or self.directory), *self._variables]
        done = self.lab.run("m1", *prefix, str(VENV_BIN / "shoal"), *words, timeout_s=DEADLINE_S)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout if status == 0 else done.stdout + done.stderr

    def containers(self, name):
        found = (self.lab.docker(host, "ps", "-q", "--filter", f"name={name}") for host in ("m1", "w1"))
        return {container for text in found for container in text.split()}

    def volumes(self):
        return set(self.lab.docker("w1", "volume", "ls", "-q").split())


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    with running(f"{RUN}-stacks", managers=1, workers=1) as lab:
        swarm.form(lab)
        lab.docker("w1", "volume", "create", "outside")
        lab.docker("m1", "service", "create", "--name", "other", "--stop-grace-period=1ms", "busybox", "sleep", "1d")
        found = Shop(lab, tmp_path_factory.mktemp("project"))
        found.build(1)
        yield found


def test_commands_default_to_the_stack_of_the_current_directory(shop):
    assert shop.shoal("ls").splitlines()[1].split()[:3] == ["shop", "3", "2/2"]
    assert [line.split()[:3] for line in shop.shoal("ps", "db").splitlines()[1:]] == [["shop_db.1", "w1", "running"]]
    assert "shop_web" in shop.shoal("ps")
    assert "other" not in shop.shoal("ps")
    assert "other" in shop.shoal("ps", directory="/")
    assert "other" in shop.shoal("status"), "a program gets all services, in every directory"
    assert "other" in shop.shoal("status", "--all")
    assert "other" in shop.shoal("status", "--json")
    assert "started" in shop.shoal("logs")
    assert shop.shoal("exec", "db", "--", "cat", "/data/rows") == "row\n"
    assert "name a stack" in shop.shoal("logs", directory="/", status=1)
    assert [line.split()[:3] for line in shop.shoal("node", "ls").splitlines()[1:]] == [
        ["m1", "leader", "ready"],
        ["w1", "worker", "ready"],
    ]
    assert shop.shoal("version").splitlines()[1].startswith(f"daemon: {VERSION}")


def test_scale_and_restart_keep_the_build_of_a_rollback_and_run_no_job(shop):
    shop.build(2)
    assert "revision 1" in shop.shoal("history", "1")
    shop.shoal("rollback")
    (first,) = shop.containers("shop_web")
    shop.shoal("scale", "web=3")
    scaled = shop.containers("shop_web")
    assert len(scaled) == 3
    assert first in scaled
    shop.shoal("scale", "web=2")
    assert len(shop.containers("shop_web")) == 2
    jobs = shop.shoal("ps", "migrate", "--all", "--json")
    shop.shoal("restart")
    until(lambda: shop.containers("shop_web").isdisjoint(scaled), what="the old tasks to end")
    assert shop.shoal("exec", "web", "--", "sh", "-c", "echo $VERSION") == "1\n"
    assert shop.shoal("exec", "db", "--", "cat", "/data/rows") == "row\nrow\n"
    assert shop.shoal("ps", "migrate", "--all", "--json") == jobs
    assert "would run shop_migrate again" in shop.shoal("restart", "migrate", status=1)
    assert "not found" in shop.shoal("scale", "web=5", "wbe=1", status=1)
    assert len(shop.containers("shop_web")) == 2


def test_data_is_removed_only_on_request_and_with_consent(shop):
    web, rows = shop.containers("shop_web"), shop.shoal("exec", "db", "--", "cat", "/data/rows")
    shop.shoal("scale", "db=0")
    assert "shop_db uses volume shop_data" in shop.shoal("volume", "rm", "shop_data", "--yes", status=1)
    refused = shop.shoal("rm", "shop", "--volumes", status=1)
    assert "delete volume shop_data on w1" in refused
    assert "keep volume outside on w1" in refused
    assert shop.containers("shop_web") == web
    assert "Its volumes stay" in shop.shoal("rm", "shop", "--yes")
    for kind in ("services", "secrets", "networks"):
        assert b"shop" not in Docker(shop.lab.socket("m1")).http("GET", f"/v1.44/{kind}").body
    assert shop.volumes() == {"shop_data", "outside"}
    shop.build(3)
    assert shop.shoal("exec", "db", "--", "cat", "/data/rows") == rows + "row\n"
    shop.shoal("rm", "shop", "--volumes", "--yes")
    assert shop.volumes() == {"outside"}
    shop.build(4)
    assert shop.shoal("exec", "db", "--", "cat", "/data/rows") == "row\n"
    shop.lab.docker("w1", "volume", "create", "unused")
    assert "pass --yes" in shop.shoal("volume", "rm", "unused", status=1)
    shop.shoal("volume", "rm", "unused", "--yes")
    assert shop.volumes() == {"shop_data", "outside"}
