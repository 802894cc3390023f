"""Secrets and configs of a stack, with the docker CLI of today, through crashes of the engines that have them."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from base import faultpoint
from lab.lab import Lab
from lab.state import alive
from tests.e2e.client import ModernDocker
from tests.e2e.services import Swarm
from tests.support.swarm_cli import containers
from tests.support.waiting import until

VALUE = "SHOAL-SECRET-77e1"
STACK = """
services:
  web:
    image: busybox
    command: sleep 1d
    stop_grace_period: 1s
    secrets: [key, {source: key, target: /etc/app.key, uid: "7", mode: 0400}]
    configs: [{source: conf, target: /conf}]
    deploy: {mode: global, placement: {constraints: [node.role == worker]}}
secrets: {key: {file: key}}
configs: {conf: {file: conf, template_driver: golang}}
"""


@pytest.fixture
def stack(swarm_lab: Lab, tmp_path: Path) -> Iterator[ModernDocker]:
    for name, text in (("stack.yaml", STACK), ("key", VALUE), ("conf", "on {{.Node.Hostname}}")):
        (tmp_path / name).write_text(text)
    modern_docker = ModernDocker(swarm_lab.socket("m2"))
    yield modern_docker
    modern_docker.ok("stack", "rm", "shop")


def seen(lab: Lab, host: str) -> str:
    """What the container there has, as its engine shows it."""
    (container,) = containers(lab, "shop_web", (host,))[host]
    script = "cat /run/secrets/key /etc/app.key; stat -c ' %u %a ' /etc/app.key; cat /conf"
    return ModernDocker(lab.socket(host)).ok("exec", container, "sh", "-c", script).replace("\n", "")


def test_secret_and_config_files_survive_crashes(stack: ModernDocker, swarm_lab: Lab, tmp_path: Path) -> None:
    others = {kind: stack.ok(kind, "ls", "-q").split() for kind in ("secret", "config")}  # the swarm is shared
    swarm_lab.kill("w2")
    swarm_lab.start("w2", env={faultpoint.VARIABLE: "files.handed"})
    stack.ok("stack", "deploy", "-c", str(tmp_path / "stack.yaml"), "shop")
    assert [row["Name"] for row in stack.rows("secret", "ls") if row["ID"] not in others["secret"]] == ["shop_key"]
    until(lambda: not alive(swarm_lab.host("w2").daemon), what="the crash while the files are laid out")
    # The container was made and never ran: it is started when a manager has sent its files again.
    swarm_lab.start("w2")
    api = Swarm(swarm_lab, "m2")
    api.running("shop_web", 2)
    assert swarm_lab.run("w2", "ls", "/run/shoal/handed").stdout == "", "the crash left nothing"
    before = containers(swarm_lab, "shop_web")
    swarm_lab.kill("w1")
    swarm_lab.start("w1")
    api.running("shop_web", 2)
    assert containers(swarm_lab, "shop_web") == before
    for host in ("w1", "w2"):
        assert seen(swarm_lab, host) == f"{VALUE}{VALUE} 7 400 on {host}"
    for host, found in before.items():
        for container in found:
            assert VALUE not in ModernDocker(swarm_lab.socket(host)).ok("inspect", container)
    assert "in use by the following service: shop_web" in stack.bad("secret", "rm", "shop_key").err
    stack.ok("stack", "rm", "shop")
    assert {kind: stack.ok(kind, "ls", "-q").split() for kind in others} == others
