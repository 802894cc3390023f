"""The README's installation, pasted on a new Debian, and a swarm that is joined by hand (docs/guides/installing.md)."""

import re
from pathlib import Path

import pytest

from lab.paths import ROOT
from tests.integration import fresh
from tests.integration.systemd import PROGRAM, Machine

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(not PROGRAM.exists(), reason="this machine has no systemd"),
]

PASTE_S = 1200.0
"""Packages are downloaded, and installed on a busy machine."""
SOCKET = "export DOCKER_HOST=unix:///run/shoal/shoal.sock; "
DEPLOY = "apt install -y docker-compose docker-buildx; shoal deploy -f examples/hello/compose.yaml"


def blocks(heading: str) -> list[str]:
    """The commands below a heading of the README, block by block."""
    (part,) = re.findall(rf"^## {heading}\n(.*?)(?=^## )", (ROOT / "README.md").read_text(), re.MULTILINE | re.DOTALL)
    return re.findall(r"^```\n(.*?)^```", part, re.MULTILINE | re.DOTALL)


def paste(machine: Machine, commands: str) -> str:
    """What a login shell in the clone says to them. Only the last command has to succeed, as for a person."""
    return machine.run("bash", "-lc", f"cd /opt/shoal; {commands}", timeout_s=PASTE_S)


def answers(machine: Machine) -> str:
    return paste(machine, "curl -sS http://127.0.0.1:8080/")


@pytest.mark.timeout(5400)
def test_the_readme_installs_a_swarm_of_two_machines_and_removes_it(tmp_path: Path) -> None:
    """One machine of each release. The second one installs Shoal as a package that it has built, and is the manager:
    only Debian 13 has Compose 2."""
    (run,) = blocks("Run it")
    with (
        fresh.machine(tmp_path / "12", "bookworm", "fresh12") as first,
        fresh.machine(tmp_path / "13", "trixie", "fresh13") as second,
    ):
        fresh.connect(first, second)
        told = paste(first, run)
        assert "\nhi\n" in told
        paste(second, "apt-get update; apt-get install -y curl docker-cli")
        paste(second, "script/package && apt-get install -y ./dist/shoal_*.deb")

        told = paste(second, SOCKET + "docker swarm init")
        (join,) = re.findall(r"docker swarm join --token \S+ \S+", told)
        assert "joined a swarm as a worker" in paste(first, SOCKET + join)
        assert "hello is deployed" in paste(second, SOCKET + DEPLOY)
        assert "hello_web" in paste(first, SOCKET + "docker ps"), "the worker runs the manager's build"
        assert answers(first) == answers(second) == (ROOT / "examples/hello/index.html").read_text()

        paste(second, SOCKET + "docker swarm leave --force; shoal uninstall")
        paste(first, SOCKET + "docker swarm leave --force; .venv/bin/shoal uninstall --purge --yes")
        for machine in (first, second):
            assert "shoal0" not in machine.run("ip", "link")
            assert machine.ask("sh", "-c", "ls /sys/fs/cgroup/*/shoal /sys/fs/cgroup/shoal").stdout == ""
        assert machine.run("ls", "/var/lib/shoal/volumes") == ""
        assert first.run("ls", "/var/lib/shoal") == ""
